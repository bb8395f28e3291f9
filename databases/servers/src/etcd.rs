//! etcd.

use std::fs;
use std::io::{self, Write};
use std::net::TcpStream;
use std::process::{Child, Command};

use tempfile::TempDir;

use crate::{Proxy, free_port, run, spawn, wait_until};

/// A running etcd cluster.
#[derive(Debug)]
pub struct EtcdCluster {
    directory: TempDir,
    /// The members' URLs for clients.
    pub endpoints: Vec<String>,
    peers: Vec<String>,
    processes: Vec<Option<Child>>,
    /// The option with which `etcdctl` logs in.
    login: Option<String>,
}

impl EtcdCluster {
    /// Starts an empty cluster, and waits until it answers.
    #[must_use]
    pub fn start(members: usize) -> Self {
        let urls = || (0..members).map(|_| format!("http://127.0.0.1:{}", free_port())).collect();
        let (directory, processes) =
            (tempfile::tempdir().unwrap(), (0..members).map(|_| None).collect());
        let mut cluster =
            Self { directory, endpoints: urls(), peers: urls(), processes, login: None };
        cluster.resume();
        cluster
    }

    /// Adds a member that does not vote, as when one is replaced. It is the last endpoint.
    pub fn add_learner(&mut self) {
        let [url, peer] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
        let (log, member) = (self.directory.path().join("log"), self.peers.len());
        let add = ["member", "add", &format!("m{member}"), "--learner", "--peer-urls", &peer];
        // etcd refuses this for some seconds after its start.
        wait_until(&log, || run(self.client().args(add)));
        self.endpoints.push(url.clone());
        self.peers.push(peer);
        let mut command = self.member(member);
        self.processes.push(Some(spawn(command.arg("--initial-cluster-state=existing"), &log)));
        let read = ["--endpoints", &url, "get", "--consistency=s", "a"];
        wait_until(&log, || run(self.command("etcdctl").args(read)));
    }

    /// Runs `etcdctl` against this cluster, in its directory, and returns the output.
    pub fn etcdctl(&self, args: &[&str]) -> String {
        run(self.client().args(args)).unwrap()
    }

    /// Starts a gRPC proxy with a namespace, and waits until it answers.
    #[must_use]
    pub fn proxy(&self) -> Proxy {
        let (mut command, address) = (self.command("etcd"), format!("127.0.0.1:{}", free_port()));
        command.args(["grpc-proxy", "start", "--namespace=app/", "--listen-addr", &address]);
        command.args([
            "--advertise-client-url",
            &address,
            "--endpoints",
            &self.endpoints.join(","),
        ]);
        let log = self.directory.path().join("proxy.log");
        let proxy = Proxy { url: format!("http://{address}"), process: spawn(&mut command, &log) };
        wait_until(&log, || {
            run(self.command("etcdctl").args(["--endpoints", &address, "get", "a"]))
        });
        proxy
    }

    /// Returns a metric of the first member.
    #[must_use]
    pub fn metric(&self, name: &str) -> f64 {
        let mut member =
            TcpStream::connect(self.endpoints[0].trim_start_matches("http://")).unwrap();
        member.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let metrics = io::read_to_string(member).unwrap();
        metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
    }

    /// Admits only the user `root`, with this password.
    pub fn require_password(&mut self, password: &str) {
        self.etcdctl(&["user", "add", &format!("root:{password}")]);
        self.etcdctl(&["auth", "enable"]);
        self.login = Some(format!("--user=root:{password}"));
    }

    /// Returns the leader's position among the endpoints. All members must be running.
    #[must_use]
    pub fn leader(&self) -> usize {
        let status = self.etcdctl(&["endpoint", "status"]);
        let leader = status.lines().find(|line| line.contains("true")).unwrap();
        self.endpoints.iter().position(|url| leader.starts_with(url)).unwrap()
    }

    /// Kills a member.
    pub fn kill(&mut self, member: usize) {
        if let Some(mut process) = self.processes[member].take() {
            _ = process.kill();
            _ = process.wait();
        }
    }

    /// Stops a member's process. Its connections stay open, and its port accepts new ones.
    pub fn freeze(&self, member: usize) {
        let id = self.processes[member].as_ref().unwrap().id().to_string();
        run(Command::new("sh").args(["-c", "kill -STOP $0", &id])).unwrap();
    }

    /// Replaces all members' data with a file that `snapshot save` wrote.
    pub fn restore(&mut self, file: &str) {
        // etcd 3.4 lacks the first, and since 3.6 the second cannot restore.
        let program = if self.command("etcdutl").output().is_ok() { "etcdutl" } else { "etcdctl" };
        for member in 0..self.peers.len() {
            self.kill(member);
            fs::remove_dir_all(self.directory.path().join(format!("m{member}"))).unwrap();
            let mut command = self.command(program);
            run(command.args(["snapshot", "restore", file]).args(self.identity(member))).unwrap();
        }
        self.resume();
    }

    /// Starts the members that are not running.
    pub fn resume(&mut self) {
        let log = self.directory.path().join("log");
        for member in 0..self.peers.len() {
            let mut command = self.member(member);
            self.processes[member].get_or_insert_with(|| spawn(&mut command, &log));
        }
        wait_until(&log, || run(self.client().args(["endpoint", "health"])));
    }

    fn member(&self, member: usize) -> Command {
        let (mut command, url) = (self.command("etcd"), &self.endpoints[member]);
        command.args(self.identity(member)).args(["--listen-peer-urls", &self.peers[member]]);
        command.args(["--listen-client-urls", url, "--advertise-client-urls", url]);
        command
    }

    fn identity(&self, member: usize) -> [String; 4] {
        let all: Vec<_> =
            self.peers.iter().enumerate().map(|(n, url)| format!("m{n}={url}")).collect();
        [
            format!("--name=m{member}"),
            format!("--data-dir=m{member}"),
            format!("--initial-cluster={}", all.join(",")),
            format!("--initial-advertise-peer-urls={}", self.peers[member]),
        ]
    }

    fn client(&self) -> Command {
        let mut command = self.command("etcdctl");
        command.args(["--command-timeout=60s", "--endpoints", &self.endpoints.join(",")]);
        command.args(&self.login);
        command
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.directory).env_clear();
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command
    }
}

impl Drop for EtcdCluster {
    fn drop(&mut self) {
        (0..self.peers.len()).for_each(|member| self.kill(member));
    }
}

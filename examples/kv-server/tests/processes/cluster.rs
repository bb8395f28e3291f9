//! A cluster of real processes, with its operator and a client that writes throughout.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use base64ct::{Base64UrlUnpadded, Encoding};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use nodeseal::UnlockKey;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;

use crate::caller::{Caller, Request};
use crate::link::Link;
use crate::until;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_kv-server");
/// Every value begins with it.
const PLANTED: &str = "planted-value-";

/// Returns a loopback address that no other test has.
pub(crate) fn new_host() -> String {
    static COUNT: AtomicU32 = AtomicU32::new(1);
    let [low, high, ..] = std::process::id().to_le_bytes();
    format!("127.{}.{high}.{}", COUNT.fetch_add(1, SeqCst), low | 1)
}

/// Returns the input of `create` as version 0.3.0 printed it.
pub(crate) fn in_binary(line: &[u8]) -> Vec<u8> {
    let (_, digits) = str::from_utf8(line).unwrap().trim_end().split_once(':').unwrap();
    let bytes = Base64UrlUnpadded::decode_vec(digits).unwrap();
    bytes[..bytes.len() - 32].to_vec()
}

pub(crate) fn http(address: &str, path: &str) -> io::Result<(u16, String)> {
    let mut tcp = TcpStream::connect(address)?;
    tcp.set_read_timeout(Some(Duration::from_secs(10)))?;
    write!(tcp, "GET {path} HTTP/1.0\r\n\r\n")?;
    let mut reply = String::new();
    tcp.read_to_string(&mut reply)?;
    let (head, body) = reply.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((head[9..12].parse().unwrap(), body.to_owned()))
}

/// The part that the writer's thread shares.
pub(crate) struct Client {
    host: String,
    identity: Vec<u8>,
    pub(crate) members: Mutex<Vec<u64>>,
    pub(crate) acknowledged: Mutex<BTreeMap<String, String>>,
    is_done: AtomicBool,
}

impl Client {
    pub(crate) fn connect(&self, id: u64) -> io::Result<Caller> {
        let address = format!("{}:{}", self.host, 7000 + id);
        Caller::connect(&address, id, &self.identity, Some(&self.identity))
    }

    /// Tries `leader` and then each member once, and keeps the one that has acknowledged the write.
    fn put(&self, leader: &mut Option<Caller>, name: String, len: usize) -> bool {
        let value = format!("{PLANTED}{name}{}", "x".repeat(len));
        let members = self.members.lock().unwrap().clone();
        let others = members.into_iter().filter_map(|id| self.connect(id).ok());
        *leader = leader.take().into_iter().chain(others).find_map(|mut to| {
            matches!(to.ask(&Request::Put(&name, &value)), Ok(Some(_))).then_some(to)
        });
        leader.is_some() && self.acknowledged.lock().unwrap().insert(name, value).is_none()
    }
}

pub(crate) struct Cluster {
    dir: tempfile::TempDir,
    pub(crate) host: String,
    pub(crate) client: Arc<Client>,
    writer: Option<JoinHandle<()>>,
    pub(crate) running: BTreeMap<u64, Child>,
    /// The other nodes reach each node through its link. Operators and clients do not.
    pub(crate) links: BTreeMap<u64, Arc<Link>>,
    /// Each node's first TLS key and certificate.
    pub(crate) identities: BTreeMap<u64, Vec<u8>>,
    /// The number of the current unlock key, whose file is `key.N`.
    pub(crate) key: u32,
    keys: u32,
    /// The limit of file descriptors for the nodes that start from now on.
    pub(crate) descriptors: Option<u32>,
    /// The directories of the nodes that have left `machines`.
    pub(crate) moved: BTreeMap<u64, String>,
    /// Further options of `create` and `run`, each after a space.
    pub(crate) options: String,
}

impl Cluster {
    /// Founds a cluster of the nodes from 1 to `nodes`.
    pub(crate) fn of(nodes: u64) -> Self {
        let (dir, host) = (tempfile::tempdir().unwrap(), new_host());
        for line in
            ["new-ca ca", "issue operator-alice alice", "issue client-web web", "new-key key.0"]
        {
            let mut command = Command::new(PROGRAM);
            assert!(
                command
                    .args(line.split(' '))
                    .current_dir(&dir)
                    .env("KV_CA", "ca")
                    .status()
                    .unwrap()
                    .success()
            );
        }
        fs::create_dir(dir.path().join("machines")).unwrap();
        let client = Arc::new(Client {
            host: host.clone(),
            identity: fs::read(dir.path().join("web")).unwrap(),
            members: Mutex::new(vec![1]),
            acknowledged: Mutex::default(),
            is_done: false.into(),
        });
        let shared = Arc::clone(&client);
        let writer = thread::spawn(move || {
            let mut leader = None;
            for count in (0..).take_while(|_| !shared.is_done.load(SeqCst)) {
                shared.put(&mut leader, format!("n{count}"), 0);
                thread::sleep(Duration::from_millis(20));
            }
        });
        let (running, links, identities) = Default::default();
        let mut cluster = Self {
            dir,
            host,
            client,
            writer: Some(writer),
            running,
            links,
            identities,
            key: 0,
            keys: 0,
            descriptors: None,
            moved: BTreeMap::new(),
            options: String::new(),
        };
        cluster.create(1, &format!("found {} key.0", cluster.front(1)));
        cluster.start(1);
        for id in 2..=nodes {
            cluster.invite(id);
            cluster.add(id);
        }
        cluster.await_writes();
        cluster
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap()
    }

    #[expect(clippy::disallowed_methods, reason = "a test's own files")]
    pub(crate) fn write(&self, name: &str, bytes: &[u8]) {
        fs::write(self.path(name), bytes).unwrap();
    }

    pub(crate) fn address(&self, id: u64) -> String {
        format!("{}:{}", self.host, 7000 + id)
    }

    pub(crate) fn probes(&self, id: u64) -> String {
        format!("{}:{}", self.host, 9000 + id)
    }

    /// Returns the node as the other nodes know it.
    pub(crate) fn front(&self, id: u64) -> String {
        format!("{id}@{}:{}", self.host, 8000 + id)
    }

    /// Returns the option that sends a command to one node.
    pub(crate) fn only(&self, id: u64) -> String {
        format!("--nodes {id}@{}", self.address(id))
    }

    pub(crate) fn members(&self) -> Vec<u64> {
        self.client.members.lock().unwrap().clone()
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let nodes = self.members().into_iter().map(|id| format!("{id}@{}", self.address(id)));
        let mut command = Command::new(PROGRAM);
        command.args(line.split(' ')).current_dir(&self.dir);
        command.envs([
            ("KV_CA", "ca"),
            ("KV_IDENTITY", "alice"),
            ("HOME", "."),
            ("KV_NODES", &Vec::from_iter(nodes).join(",")),
        ]);
        command
    }

    /// Runs the program. Its messages go into a log, which is searched like the nodes'.
    pub(crate) fn run_with(&self, line: &str, input: &[u8]) -> Output {
        let mut command = self.command(line);
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = piped.spawn().unwrap();
        // It may refuse the input before it has read all of it.
        let _ = child.stdin.take().unwrap().write_all(input);
        let output = child.wait_with_output().unwrap();
        writeln!(self.log("operator"), "$ {line}\n{}", String::from_utf8_lossy(&output.stderr))
            .unwrap();
        assert!(matches!(output.status.code(), Some(0..=2)), "{line}: {}", output.status);
        output
    }

    /// Returns the output of a command that succeeds.
    pub(crate) fn run(&self, line: &str) -> Option<String> {
        let output = self.run_with(line, b"");
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into())
    }

    /// Repeats a command until it succeeds, as an operator does after an election.
    #[track_caller]
    pub(crate) fn repeat(&self, line: &str) -> String {
        let mut output = None;
        until(|| {
            output = self.run(line);
            output.is_some()
        });
        output.unwrap()
    }

    fn log(&self, name: &str) -> File {
        File::options()
            .append(true)
            .create(true)
            .open(self.path(&format!("machines/{name}.log")))
            .unwrap()
    }

    /// Pipes the output of `line` into `create`.
    pub(crate) fn create(&mut self, id: u64, line: &str) {
        let mut invitation = Vec::new();
        until(|| {
            invitation = self.run_with(line, b"").stdout;
            !invitation.is_empty()
        });
        assert!(
            self.run_with(&format!("create machines/{id}{}", self.options), &invitation)
                .status
                .success()
        );
        let (_, identity): (u64, Vec<u8>) = postcard::from_bytes(&in_binary(&invitation)).unwrap();
        self.identities.insert(id, identity);
        self.links
            .insert(id, Link::new(self.front(id).split_once('@').unwrap().1, self.address(id)));
    }

    pub(crate) fn invite(&mut self, id: u64) {
        self.create(id, &format!("invite {id}"));
        self.start(id);
    }

    pub(crate) fn add(&self, id: u64) {
        self.repeat(&format!("add {}", self.front(id)));
        self.client.members.lock().unwrap().push(id);
    }

    pub(crate) fn spawn(&mut self, id: u64, key: impl Into<Stdio>) {
        self.spawn_with(id, key, self.log(&id.to_string()));
    }

    pub(crate) fn spawn_with(&mut self, id: u64, key: impl Into<Stdio>, errors: impl Into<Stdio>) {
        let limit = self.descriptors.map_or(String::new(), |it| format!("ulimit -n {it};"));
        let mut command = Command::new("sh");
        command.args([
            "-c",
            &format!(r#"{limit} exec "$0" "$@""#),
            PROGRAM,
            "run",
            self.moved.get(&id).unwrap_or(&format!("machines/{id}")),
            &id.to_string(),
            &self.address(id),
            &self.probes(id),
        ]);
        command.args(self.options.split_whitespace());
        let out = self.log(&id.to_string());
        let child = command.current_dir(&self.dir).stdin(key).stdout(out).stderr(errors).spawn();
        self.running.insert(id, child.unwrap());
    }

    pub(crate) fn start(&mut self, id: u64) {
        self.start_with(id, self.key);
    }

    pub(crate) fn start_with(&mut self, id: u64, key: u32) {
        self.spawn(id, File::open(self.path(&format!("key.{key}"))).unwrap());
        until(|| {
            assert!(
                self.running.get_mut(&id).unwrap().try_wait().unwrap().is_none(),
                "{id} has exited"
            );
            TcpStream::connect(self.address(id)).is_ok()
        });
    }

    pub(crate) fn kill(&mut self, id: u64) {
        let mut child = self.running.remove(&id).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    pub(crate) fn signal(&self, id: u64, signal: Signal) {
        kill(Pid::from_raw(self.running[&id].id().cast_signed()), signal).unwrap();
    }

    pub(crate) fn leader(&self) -> u64 {
        let leads = |id: &u64| {
            // A leader that has lost its majority still calls itself one, but serves no read.
            let said = self.run_with(&format!("status {}", self.only(*id)), b"").stdout;
            let read = || self.client.connect(*id).and_then(|mut to| to.ask(&Request::Get("")));
            said.starts_with(format!("node {id}: Leader").as_bytes())
                && matches!(read(), Ok(Some(_)))
        };
        let mut leader = None;
        until(|| {
            leader = self.members().into_iter().find(leads);
            leader.is_some()
        });
        leader.unwrap()
    }

    /// Returns the leader, and then the other two.
    pub(crate) fn by_role(&self) -> [u64; 3] {
        let (leader, mut all) = (self.leader(), self.members());
        all.sort_by_key(|id| *id != leader);
        all.try_into().unwrap()
    }

    /// Waits until the client has made further writes.
    pub(crate) fn await_writes(&self) {
        let count = || self.client.acknowledged.lock().unwrap().len();
        let before = count();
        until(|| count() >= before + 5);
    }

    /// Writes `count` values of `len` bytes.
    pub(crate) fn fill(&self, prefix: &str, count: usize, len: usize) {
        let mut leader = None;
        for n in 0..count {
            until(|| self.client.put(&mut leader, format!("{prefix}{n}"), len));
        }
    }

    /// Saves a new unlock key, which later starts use, and returns its file.
    pub(crate) fn new_key(&mut self) -> String {
        self.keys += 1;
        self.key = self.keys;
        self.run(&format!("new-key key.{}", self.key)).unwrap();
        format!("key.{}", self.key)
    }

    /// Checks that the program fails with a message of its own that has `part`.
    #[track_caller]
    pub(crate) fn assert_fails(&self, line: &str, input: &[u8], part: &str) {
        let output = self.run_with(line, input);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && said.contains(part), "{line}: {said}");
    }

    /// Runs the commands that `duties` names until it names none, and returns them. `before` sees each of them first.
    pub(crate) fn do_duties(&mut self, mut before: impl FnMut(&Self, &str)) -> Vec<String> {
        let mut done = Vec::new();
        until(|| {
            let duties = self.repeat("duties");
            let named = duties.lines().filter_map(|line| Some(line.rsplit_once("kv-server ")?.1));
            let Some(command) =
                named.min_by_key(|it| !it.starts_with("renew") && !it.starts_with("drop"))
            else {
                return duties.matches("nothing is pending").count() == self.members().len();
            };
            before(self, command);
            let file =
                if command == "rotate FILE" { self.new_key() } else { format!("key.{}", self.key) };
            self.repeat(&command.replace("FILE", &file));
            done.push(command.to_owned());
            false
        });
        done
    }

    /// Checks that every acknowledged write is on every node, and that no file or log has a value or a key.
    pub(crate) fn verify(mut self) {
        self.await_writes();
        self.client.is_done.store(true, SeqCst);
        self.writer.take().unwrap().join().unwrap();
        self.fill("last", 1, 0);
        for id in self.members() {
            assert!(
                self.running.get_mut(&id).unwrap().try_wait().unwrap().is_none(),
                "{id} has exited"
            );
            let mut to = self.client.connect(id).unwrap();
            let mut peek = |name: &str| to.ask(&Request::Peek(name)).unwrap().unwrap();
            until(|| peek("last0").is_some());
            for (name, value) in &*self.client.acknowledged.lock().unwrap() {
                assert!(peek(name).as_ref() == Some(value), "node {id} lacks {name}");
            }
            until(|| http(&self.probes(id), "/ready").unwrap().0 == 200);
        }
        Vec::from_iter(self.running.keys().copied()).into_iter().for_each(|id| self.kill(id));
        let secrets = self.secrets();
        let files = nodeseal_testkit::tmpfs::files(&self.path("machines"));
        assert!(files.keys().any(|path| path.extension().is_some_and(|it| it == "wal")));
        assert!(has_any(&self.read("key.0"), &secrets) && has_any(&self.identities[&1], &secrets));
        for (path, bytes) in files {
            assert!(!has_any(&bytes, &secrets), "{} has a secret", path.display());
        }
    }

    /// Returns eight bytes of each secret, and of what the TLS keys that the test has not seen begin with.
    fn secrets(&self) -> Vec<[u8; 8]> {
        let mut all = vec![PLANTED.as_bytes().to_vec(), b"PRIVATE KEY".to_vec()];
        for number in 0..=self.keys {
            let key = UnlockKey::from_saved(&self.read(&format!("key.{number}"))).unwrap();
            all.extend([key.secret().expose().to_vec(), key.to_text().as_bytes()[9..].to_vec()]);
        }
        for identity in self.identities.values() {
            let key = PrivateKeyDer::from_pem_slice(identity).unwrap();
            // The scalar of P-256 follows a header of 36 bytes.
            all.extend([key.secret_der().to_vec(), key.secret_der()[36..].to_vec()]);
        }
        all.iter().map(|it| *it.first_chunk().unwrap()).collect()
    }
}

fn has_any(bytes: &[u8], secrets: &[[u8; 8]]) -> bool {
    let mut begins = [false; 256];
    secrets.iter().for_each(|it| begins[usize::from(it[0])] = true);
    bytes.windows(8).any(|at| begins[usize::from(at[0])] && secrets.iter().any(|it| it == at))
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.client.is_done.store(true, SeqCst);
        self.running.values_mut().for_each(|child| drop(child.kill().and_then(|()| child.wait())));
        let logs = fs::read_dir(self.path("machines")).unwrap().flatten().map(|it| it.path());
        for path in
            logs.filter(|it| thread::panicking() && it.extension().is_some_and(|it| it == "log"))
        {
            let text = fs::read_to_string(&path).unwrap_or_default();
            let lines = Vec::from_iter(text.lines().filter(|it| !it.is_empty()));
            eprintln!(
                "== {}\n{}",
                path.display(),
                lines[lines.len().saturating_sub(20)..].join("\n")
            );
        }
    }
}

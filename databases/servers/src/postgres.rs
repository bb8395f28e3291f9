//! PostgreSQL.

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command};

use tempfile::TempDir;

use crate::{Proxy, free_port, run, spawn, wait_until};

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65534;

/// A running PostgreSQL.
#[derive(Debug)]
pub struct PostgresServer {
    directory: TempDir,
    port: u16,
    password: String,
    process: Option<Child>,
}

/// Debian keeps these programs outside a user's path.
fn find(program: &str) -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest = versions.map(|it| it.path().join("bin")).filter(|bin| bin.join("initdb").exists());
    let places = newest.max().into_iter().chain(["/usr/sbin".into()]);
    places.map(|bin| bin.join(program)).find(|path| path.exists()).unwrap_or(program.into())
}

impl PostgresServer {
    /// Starts an empty server, and waits until it answers.
    #[must_use]
    pub fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o700)).unwrap();
        let password = format!("{:x}", RandomState::new().hash_one(0));
        let file = directory.path().join("password");
        fs::write(&file, &password).unwrap();
        if fs::metadata(&file).unwrap().uid() == 0 {
            for path in [directory.path(), &file] {
                chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
            }
        }
        let mut server = Self { directory, port: free_port(), password, process: None };
        server.run(
            "initdb",
            &["--no-sync", "-Upostgres", "-EUTF8", "-Apassword", "--pwfile=password"],
        );
        server.resume();
        server
    }

    /// Returns the superuser's URL.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_at(self.port)
    }

    fn url_at(&self, port: u16) -> String {
        format!("postgres://postgres:{}@127.0.0.1:{port}/postgres", self.password)
    }

    /// Starts PgBouncer in transaction mode, with so many connections to this server, and waits until it answers.
    #[must_use]
    pub fn pgbouncer(&self, connections: usize) -> Proxy {
        let (directory, port) = (self.directory.path(), free_port());
        let settings = format!(
            "[databases]
            postgres = host=127.0.0.1 port={}
            [pgbouncer]
            listen_addr = 127.0.0.1
            listen_port = {port}
            unix_socket_dir =
            auth_type = plain
            auth_file = users
            pool_mode = transaction
            default_pool_size = {connections}
            ignore_startup_parameters = extra_float_digits\n",
            self.port
        );
        let users = format!("\"postgres\" \"{}\"\n", self.password);
        for (file, text) in [("pgbouncer.ini", settings), ("users", users)] {
            fs::write(directory.join(file), text).unwrap();
            chown(directory.join(file), Some(self.owner().0), None).unwrap();
        }
        let log = directory.join("pgbouncer.log");
        let process = spawn(self.command("pgbouncer").arg("pgbouncer.ini"), &log);
        let proxy = Proxy { url: self.url_at(port), process };
        let args = ["-p", &port.to_string(), "-c", "SELECT 1"];
        wait_until(&log, || run(self.command("psql").args(args)));
        proxy
    }

    /// Runs one of PostgreSQL's programs against this server, in its directory, and returns the output.
    pub fn run(&self, program: &str, args: &[&str]) -> String {
        run(self.command(program).args(args)).unwrap()
    }

    /// Kills all of its processes.
    pub fn kill(&mut self) {
        let mut process = self.process.take().unwrap();
        let script = "kill -STOP $0; pkill -KILL -P $0; kill -KILL $0";
        run(Command::new("sh").args(["-c", script, &process.id().to_string()])).unwrap();
        process.wait().unwrap();
    }

    /// Starts it again after a kill.
    pub fn resume(&mut self) {
        let log = self.directory.path().join("log");
        wait_until(&log, || {
            // It exits as long as a killed process still holds the shared memory.
            if self.process.as_mut().is_none_or(|process| process.try_wait().unwrap().is_some()) {
                let mut command = self.command("postgres");
                self.process = Some(spawn(command.args(["-h", "127.0.0.1", "-k", ""]), &log));
            }
            run(self.command("psql").args(["-c", "SELECT 1"]))
        });
    }

    /// Starts it again as a read-only standby.
    pub fn demote(&mut self) {
        self.stop("fast");
        fs::write(self.directory.path().join("data/standby.signal"), "").unwrap();
        chown(self.directory.path().join("data/standby.signal"), Some(self.owner().0), None)
            .unwrap();
        self.resume();
    }

    fn stop(&mut self, mode: &str) {
        if let Some(mut process) = self.process.take() {
            if run(self.command("pg_ctl").args(["stop", "--no-wait", "-m", mode])).is_err() {
                _ = process.kill();
            }
            _ = process.wait();
        }
    }

    fn owner(&self) -> (u32, u32) {
        fs::metadata(&self.directory).map(|it| (it.uid(), it.gid())).unwrap()
    }

    fn command(&self, program: &str) -> Command {
        let (mut command, (user, group)) = (Command::new(find(program)), self.owner());
        command.current_dir(&self.directory).uid(user).gid(group).env_clear();
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("PGPORT", self.port.to_string()).env("PGPASSWORD", &self.password);
        command.envs([("PGHOST", "127.0.0.1"), ("PGUSER", "postgres"), ("PGDATA", "data")]);
        // On macOS, the server does not start without a locale.
        command.env("LC_ALL", "C");
        command
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        self.stop("immediate");
    }
}

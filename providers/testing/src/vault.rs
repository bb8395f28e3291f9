//! A real Vault, in a network namespace that has loopback alone, because the program can look for a cloud's services.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

/// The variable that holds the network namespace which the test has left.
const LEFT: &str = "NODESEAL_LEFT_NAMESPACE";
const README: &str = include_str!("../../transit/README.md");

/// A development server with TLS, on which the commands of the provider's README have run.
#[derive(Debug)]
pub struct Vault {
    server: Child,
    dir: tempfile::TempDir,
}

impl Vault {
    /// The server's address.
    pub const ADDRESS: &str = "https://127.0.0.1:8200";

    /// Runs the current test again in a new network namespace, and there passes it a server.
    ///
    /// # Panics
    ///
    /// If the test fails, or a program is missing.
    pub fn with(test: impl FnOnce(&Self)) {
        let own = fs::read_link("/proc/self/ns/net").unwrap();
        if env::var_os(LEFT).is_some_and(|left| left != own) {
            return test(&Self::start());
        }
        let mut again = Command::new("unshare");
        again.args(["-rn", "sh", "-c", r#"ip link set lo up && exec "$@""#, "-"]);
        again.arg(env::current_exe().unwrap()).args(["--ignored", "--exact"]);
        let ran = again.arg(thread::current().name().unwrap()).env(LEFT, own).output().unwrap();
        let said = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
        assert!(ran.status.success() && said.contains(" 1 passed"), "{said}");
    }

    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log = File::create(dir.path().join("log")).unwrap();
        let mut server = Command::new("vault");
        server.args(["server", "-dev-tls", "-dev-root-token-id=root", "-dev-no-store-token"]);
        server.arg("-dev-tls-cert-dir").arg(dir.path()).stdout(log).stderr(Stdio::null());
        let server =
            server.spawn().unwrap_or_else(|error| panic!("this test needs vault: {error}"));
        let vault = Self { server, dir };
        let has_started = (0..2400).any(|_| {
            thread::sleep(Duration::from_millis(50));
            vault.read("log").contains("Root Token:")
        });
        assert!(has_started, "{}", vault.read("log"));
        vault.run(README.split("```sh").nth(1).unwrap().split("```").next().unwrap());
        vault
    }

    /// Runs shell commands in the server's directory, with its root token, and returns their output.
    ///
    /// # Panics
    ///
    /// If one fails.
    pub fn run(&self, script: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(&self.dir).env("VAULT_TOKEN", "root");
        let ran =
            shell.env("VAULT_ADDR", Self::ADDRESS).env("VAULT_CACERT", self.ca()).output().unwrap();
        assert!(ran.status.success(), "{script}: {}", String::from_utf8_lossy(&ran.stderr));
        String::from_utf8(ran.stdout).unwrap()
    }

    /// Unseals the server.
    pub fn unseal(&self) {
        self.run("vault operator unseal $(sed -n 's/^Unseal Key: //p' log)");
    }

    /// Returns the path of a file in the server's directory.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the text of a file in the server's directory.
    ///
    /// # Panics
    ///
    /// If it is missing.
    #[must_use]
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Returns the file of the server's CA.
    #[must_use]
    pub fn ca(&self) -> PathBuf {
        self.path("vault-ca.pem")
    }
}

impl Drop for Vault {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

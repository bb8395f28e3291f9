//! A real Vault, in a network namespace that has loopback alone, because the program can look for a cloud's services.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

/// The variable that holds the network namespace which the test has left.
const LEFT: &str = "NODESEAL_LEFT_NAMESPACE";
const README: &str = include_str!("../../transit/README.md");

/// Makes the certificates and the settings of the further listeners.
const LISTENERS: &str = r#"
new() { name=$1; shift; openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$name -keyout $name.key "$@"; }
listen() { printf 'listener "tcp" {\naddress = "127.0.0.1:%s"\ntls_cert_file = "%s.pem"\ntls_key_file = "%s.key"\n%b\n}\n' $1 $2 $2 "$3"; }
for name in own other client; do new $name -x509 -addext subjectAltName=IP:127.0.0.1,DNS:vault.test -out $name.pem; done
printf 'subjectAltName=IP:127.0.0.1\nbasicConstraints=CA:TRUE\n' >extensions
new expired -out request && openssl x509 -req -in request -signkey expired.key -days -1 -extfile extensions -out expired.pem
listen 8210 own '' >more.hcl
listen 8220 expired '' >>more.hcl
listen 8230 own 'tls_require_and_verify_client_cert = true\ntls_client_ca_file = "client.pem"' >>more.hcl
"#;

/// A development server with TLS, on which the commands of the provider's README have run.
#[derive(Debug)]
pub struct Vault {
    server: Child,
    dir: tempfile::TempDir,
}

impl Vault {
    /// The server's address.
    pub const ADDRESS: &str = "https://127.0.0.1:8200";
    /// A listener with the self-signed `own.pem`, which is also for `vault.test`. `other.pem` differs only in its name and key.
    pub const SELF_SIGNED: &str = "https://127.0.0.1:8210";
    /// A listener with the self-signed `expired.pem`.
    pub const EXPIRED: &str = "https://127.0.0.1:8220";
    /// A listener with `own.pem`, which demands `client.pem` and `client.key`.
    pub const MUTUAL: &str = "https://127.0.0.1:8230";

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
        let made = Command::new("sh").args(["-ec", LISTENERS]).current_dir(&dir).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let mut server = Command::new("vault");
        server.current_dir(&dir);
        server.args(["server", "-dev-tls", "-dev-root-token-id=root", "-dev-no-store-token"]);
        server
            .args(["-config=more.hcl", "-dev-tls-cert-dir"])
            .arg(dir.path())
            .stdout(log)
            .stderr(Stdio::null());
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

    /// Runs a Vault Proxy, which forces a token of its own on each request, and passes its address to `test`. That token is in the file
    /// `sink`.
    ///
    /// # Panics
    ///
    /// If the proxy does not start.
    pub fn with_agent(&self, test: impl FnOnce(&str)) {
        self.run(
            r#"vault token create -policy=nodeseal -field=token >agent-token
cat >agent.hcl <<END
auto_auth {
  method "token_file" { config = { token_file_path = "agent-token" } }
  sink "file" { config = { path = "sink" } }
}
api_proxy { use_auto_auth_token = "force" }
listener "tcp" {
  address = "127.0.0.1:8100"
  tls_disable = true
}
END
rm -f sink
env -u VAULT_TOKEN timeout 300 vault proxy -config agent.hcl >agent.log 2>&1 &
echo $! >agent.pid
timeout 120 sh -c 'until test -s sink; do sleep 0.1; done'"#,
        );
        test("http://127.0.0.1:8100");
        self.run("kill $(cat agent.pid)");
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

//! The command with swtpm, SoftHSM, Vault and the KMS provider's test plugin.
#![allow(clippy::unwrap_used, reason = "a test that cannot set itself up fails")]

mod kms;
mod pkcs11;
mod release;
mod tpm;
mod transit;

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::thread::sleep;
use std::time::Duration;

const KEY: &str = "--unlock-key-file key";

/// A working directory with a store in `data`, its devices' settings in `methods`, and its unlock key in `key`.
struct Place(tempfile::TempDir);

impl Place {
    fn new() -> Self {
        let place = Self(tempfile::tempdir().unwrap());
        fs::DirBuilder::new().mode(0o700).create(place.path("methods")).unwrap();
        place.ok(&format!("init {KEY}"));
        place
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn command(&self, program: &str, line: &str) -> Command {
        let mut command = Command::new(program);
        command.args(line.split(' ')).current_dir(&self.0).stdin(Stdio::null());
        command.env("NODESEAL_DATA_DIR", self.path("data")).env_remove("NODESEAL_UNLOCK_KEY_FILE");
        command.env("NODESEAL_METHODS_DIR", self.path("methods"));
        let is_default =
            |name: &String| name.starts_with("VAULT_") || name.to_uppercase().ends_with("_PROXY");
        for name in std::env::vars().map(|(name, _)| name).filter(is_default) {
            command.env_remove(name);
        }
        command.env("SOFTHSM2_CONF", self.path("softhsm.conf"));
        command
    }

    fn nodeseal(&self, line: &str) -> Command {
        self.command(env!("CARGO_BIN_EXE_nodeseal"), line)
    }

    fn code(&self, line: &str) -> i32 {
        self.nodeseal(line).output().unwrap().status.code().unwrap()
    }

    fn ok(&self, line: &str) -> String {
        let Output { status, stdout, stderr } = self.nodeseal(line).output().unwrap();
        assert!(status.success(), "{line}: {}", String::from_utf8_lossy(&stderr));
        String::from_utf8(stdout).unwrap().trim_end().to_owned()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        File::create(self.path(name)).unwrap().write_all(text.as_bytes()).unwrap();
    }
}

/// A server that is killed when it is dropped.
struct Server(Child);

impl Server {
    /// Waits until it `is_ready`. Returns `None` if it ends before.
    fn start(command: &mut Command, is_ready: impl Fn() -> bool) -> Option<Self> {
        let mut server = Self(command.spawn().unwrap());
        for _ in 0..6000 {
            if server.0.try_wait().unwrap().is_some() {
                break;
            }
            if is_ready() {
                return Some(server);
            }
            sleep(Duration::from_millis(10));
        }
        None
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

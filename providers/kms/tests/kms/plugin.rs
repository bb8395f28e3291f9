//! Starts the plugin of the tests, `plugin.py`, in a directory of its own.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use nodeseal::keyring::Provider;
use nodeseal_kms::KmsProvider;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kms/plugin.py");

/// A plugin with keys of its own. Stopped on drop.
pub(crate) struct Plugin {
    dir: tempfile::TempDir,
    original: Option<&'static str>,
    process: Child,
}

impl Plugin {
    pub(crate) fn start() -> Self {
        Self::with_keys(&new_key())
    }

    /// Starts a plugin with this text as its file `keys`.
    pub(crate) fn with_keys(keys: &str) -> Self {
        Self::new(None, keys)
    }

    /// Starts a plugin that behaves like one of `originals.py`.
    pub(crate) fn like(original: &'static str) -> Self {
        Self::new(Some(original), &new_key())
    }

    /// Starts a second plugin for the service's keys as they are now.
    pub(crate) fn another(&self) -> Self {
        Self::new(self.original, &fs::read_to_string(self.file("keys")).unwrap())
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn new(original: Option<&'static str>, keys: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        write(&dir.path().join("keys"), keys);
        let process = spawn(python(), dir.path(), original);
        let mut plugin = Self { dir, original, process };
        plugin.wait();
        plugin
    }

    /// Returns a new handle.
    pub(crate) fn provider(&self) -> Arc<dyn Provider> {
        self.provider_for(&["test/"])
    }

    pub(crate) fn provider_for(&self, keys: &[&str]) -> Arc<dyn Provider> {
        Arc::new(KmsProvider::new(self.dir.path().join("socket"), keys).waiting(Duration::ZERO))
    }

    pub(crate) fn stop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    /// Starts the plugin again, with the keys that it had.
    pub(crate) fn restart(&mut self) {
        self.process = spawn(python(), self.dir.path(), self.original);
        self.wait();
    }

    /// Waits until the plugin accepts connections.
    fn wait(&mut self) {
        let begun = Instant::now();
        while UnixStream::connect(self.dir.path().join("socket")).is_err() {
            let ended = self.process.try_wait().unwrap();
            assert!(ended.is_none() && begun.elapsed() < Duration::from_secs(30), "{ended:?}");
            thread::sleep(Duration::from_millis(20));
        }
    }

    pub(crate) fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.process.id());
        assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    }

    /// Adds a key, with which the plugin encrypts from now on.
    pub(crate) fn rotate(&self) {
        let keys = self.dir.path().join("keys");
        write(&keys, &(fs::read_to_string(&keys).unwrap() + &new_key()));
    }

    /// Retires all keys but the last one.
    pub(crate) fn forget(&self) {
        let keys = self.dir.path().join("keys");
        let all = fs::read_to_string(&keys).unwrap();
        write(&keys, &("-\n".repeat(all.lines().count() - 1) + all.lines().last().unwrap() + "\n"));
    }

    /// Injects a fault, `method what text`, as described in the script. An empty `fault` clears it.
    pub(crate) fn fault(&self, fault: &str) {
        write(&self.dir.path().join("fault"), fault);
    }
}

impl Drop for Plugin {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn new_key() -> String {
    format!("{:016x}{:016x}\n", getrandom::u64().unwrap(), getrandom::u64().unwrap())
}

fn write(path: &Path, text: &str) {
    File::create(path).unwrap().write_all(text.as_bytes()).unwrap();
}

fn spawn(python: &Path, dir: &Path, original: Option<&str>) -> Child {
    // Without -B, the import of `originals.py` leaves a cache among the sources.
    Command::new(python).args(["-B", SCRIPT]).arg(dir).args(original).spawn().unwrap()
}

fn python() -> &'static Path {
    nodeseal_provider_testing::python(env!("CARGO_TARGET_TMPDIR"))
}

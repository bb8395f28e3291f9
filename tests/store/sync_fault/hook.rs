//! The shared object, built with the system's C compiler, and processes that have it preloaded.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::sync_fault::appends;

pub(crate) struct Hook {
    object: PathBuf,
    _dir: TempDir,
}

/// Writes a line that is also shown when the test passes.
#[expect(clippy::explicit_write, reason = "the test runner keeps what `eprintln!` writes")]
pub(crate) fn say(line: &str) {
    writeln!(std::io::stderr(), "{line}").unwrap();
}

impl Hook {
    pub(crate) fn build() -> Self {
        nodeseal_testkit::needs::program("cc");
        let dir = tempfile::tempdir().unwrap();
        let object = dir.path().join("hook.so");
        let built = Command::new("cc")
            .args(["-shared", "-fPIC", "-O1", "-Wall", "-Werror", "-o"])
            .arg(&object)
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/store/sync_fault/hook.c"))
            .args(["-ldl", "-pthread"])
            .status()
            .unwrap();
        assert!(built.success(), "cc: {built}");
        Self { object, _dir: dir }
    }

    /// Runs `test` of this binary as the process under test, and returns what happened in it.
    pub(crate) fn run(
        &self,
        test: &str,
        dir: &Path,
        fault: &str,
        nth: u64,
        threads: u32,
    ) -> String {
        let log = dir.join("log");
        let out = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", test, "--nocapture"])
            .env(appends::DIR, dir)
            .env(appends::THREADS, threads.to_string())
            // A path would be split at its spaces.
            .env("LD_PRELOAD", self.object.file_name().unwrap())
            .env("LD_LIBRARY_PATH", self.object.parent().unwrap())
            .env("SYNC_HOOK_LOG", &log)
            .env("SYNC_HOOK_ARM", dir.join("armed"))
            .env("SYNC_HOOK_FAULT", fault)
            .env("SYNC_HOOK_NTH", nth.to_string())
            .stderr(Stdio::inherit())
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&out.stdout);
        // A name that matches no test runs nothing, and succeeds.
        assert!(out.status.success() && said.contains(" 1 passed"), "{}: {said}", out.status);
        std::fs::read_to_string(log).unwrap()
    }
}

//! An operator's slip costs no data, and changes nothing that was not meant.

mod answers;
mod backup;
mod causes;
#[cfg(target_os = "linux")]
mod cost;
mod diagnosis;
mod duties;
mod embedder;
mod faults;
mod interrupted;
mod key_spare;
#[cfg(target_os = "linux")]
mod leak_plan;
mod losses;
mod lost_history;
mod methods;
mod model;
mod new_key;
mod older_keys;
mod output;
mod own_key;
#[cfg(target_os = "linux")]
mod owners;
mod prefix;
mod receiver;
mod recovery_use;
mod remove_lock;
mod restore;
mod salvage;
#[cfg(target_os = "linux")]
mod salvage_check;
mod saved_keys;
mod selector;
mod swarm_keys;
mod unfinished;

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::support::{code, text};

/// A working directory with a store in `data`.
struct Place(tempfile::TempDir);

impl Place {
    fn open() -> Self {
        Self::with("init --no-lock")
    }

    /// The unlock key is in the file `key`.
    fn locked() -> Self {
        Self::with("init --unlock-key-file key")
    }

    fn with(init: &str) -> Self {
        let place = Self(tempfile::tempdir().unwrap());
        place.ok(init);
        place
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns the command with the arguments in `line`, which a shell reads.
    fn command(&self, line: &str) -> Command {
        self.command_under("", line)
    }

    /// Like [`Place::command`], run by the program in `wrapper`.
    fn command_under(&self, wrapper: &str, line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args([
            "-c",
            &format!("exec {wrapper} \"$0\" {line}"),
            env!("CARGO_BIN_EXE_nodeseal"),
        ]);
        command.env("NODESEAL_DATA_DIR", "data").env_remove("NODESEAL_UNLOCK_KEY_FILE");
        let methods = if self.path("methods").exists() { "methods" } else { "" };
        command.env("NODESEAL_METHODS_DIR", methods);
        command.current_dir(&self.0).stdin(Stdio::null());
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    fn code(&self, line: &str) -> i32 {
        code(&self.run(line))
    }

    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(code(&output), 0, "{line}: {}", text(&output.stderr));
        text(&output.stdout).trim_end().to_owned()
    }

    /// Returns the number of messages of a command that succeeds.
    fn messages(&self, line: &str) -> usize {
        let output = self.run(line);
        assert_eq!(code(&output), 0, "{line}: {}", text(&output.stderr));
        text(&output.stderr).lines().count()
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(line)).unwrap()
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap()
    }

    #[expect(clippy::disallowed_methods, reason = "a test's own files")]
    fn write(&self, name: &str, bytes: &[u8]) {
        fs::write(self.path(name), bytes).unwrap();
    }
}

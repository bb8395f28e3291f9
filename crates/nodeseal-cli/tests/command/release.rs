//! Tests against what the command of release 964e6d2f wrote and printed. The README beside the data describes it.

mod earlier_swarm;
#[cfg(target_os = "linux")]
mod stores;
mod transcript;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const DATA: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/releases/964e6d2f/command");

/// An archive of the release, unpacked into the directory in which commands run.
struct Unpacked(tempfile::TempDir);

impl Unpacked {
    fn new(archive: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut tar = Command::new("tar");
        tar.args(["--no-same-owner", "-xpmJf"]).arg(Path::new(DATA).join(archive));
        assert!(tar.current_dir(&dir).status().unwrap().success());
        Self(dir)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs the command with the words of `line`. As in a shell, variables may precede them.
    fn run(&self, line: &str) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_nodeseal"));
        command.env_remove("NODESEAL_DATA_DIR").env_remove("NODESEAL_UNLOCK_KEY_FILE");
        let variables: Vec<_> = line.split(' ').map_while(|word| word.split_once('=')).collect();
        command.args(line.split(' ').skip(variables.len())).envs(variables);
        command.current_dir(&self.0).output().unwrap()
    }
}

#[test]
fn the_released_stores_answer_queries_as_they_did() {
    transcript::replay(&Unpacked::new("stores.tar.xz"), "contents.txt");
}

#[test]
fn the_store_commands_keep_their_exit_codes_and_json_keys() {
    transcript::replay(&Unpacked::new("stores.tar.xz"), "stores.txt");
}

#[test]
fn the_swarm_commands_keep_their_exit_codes_and_json_keys() {
    transcript::replay(&Unpacked::new("swarm.tar.xz"), "swarm.txt");
}

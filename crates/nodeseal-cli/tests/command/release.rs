//! Tests against what the released commands wrote and printed. The READMEs beside the data describe it.

mod earlier_swarm;
#[cfg(target_os = "linux")]
mod stores;
mod transcript;

use std::path::PathBuf;
use std::process::{Command, Output};

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/releases");
const RELEASES: [&str; 2] = ["964e6d2f", "5043cca3"];

/// An archive of a release, unpacked into the directory in which commands run.
struct Unpacked(tempfile::TempDir);

impl Unpacked {
    fn new(release: &str, archive: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut tar = Command::new("tar");
        tar.args(["--no-same-owner", "-xpmJf"]).arg(format!("{DATA}/{release}/command/{archive}"));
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
        command.env_remove("NODESEAL_METHODS_DIR");
        let variables: Vec<_> = line.split(' ').map_while(|word| word.split_once('=')).collect();
        command.args(line.split(' ').skip(variables.len())).envs(variables);
        command.current_dir(&self.0).output().unwrap()
    }
}

#[test]
fn the_released_stores_answer_queries_as_they_did() {
    for release in RELEASES {
        let dir = Unpacked::new(release, "stores.tar.xz");
        transcript::replay(&dir, &format!("{release}/command/contents.txt"));
    }
}

#[test]
fn the_store_commands_keep_their_exit_codes_and_json_keys() {
    for release in RELEASES {
        let dir = Unpacked::new("964e6d2f", "stores.tar.xz");
        transcript::replay(&dir, &format!("{release}/command/stores.txt"));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn the_swarm_commands_keep_their_exit_codes_and_json_keys() {
    for release in RELEASES {
        let dir = Unpacked::new("964e6d2f", "swarm.tar.xz");
        transcript::replay(&dir, &format!("{release}/command/swarm.txt"));
    }
}

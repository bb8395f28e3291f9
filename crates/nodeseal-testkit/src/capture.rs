//! State captured from real Docker managers, read from `tests/data/swarm` in or above the working directory.

use std::path::PathBuf;
use std::process::Command;

use nodeseal::UnlockKey;
use serde_json::Value;
use tempfile::TempDir;

/// A capture, unpacked into a directory of its own.
#[derive(Debug)]
pub struct Capture {
    temp: TempDir,
    /// The contents of `expected.json`: the state that the daemon reported.
    pub expected: Value,
}

/// Returns the names of all captures.
pub fn all() -> Vec<String> {
    let dirs = std::fs::read_dir(data()).unwrap().map(Result::unwrap);
    let dirs = dirs.filter(|entry| entry.file_type().unwrap().is_dir());
    let names: Vec<_> = dirs.map(|one| one.file_name().into_string().unwrap()).collect();
    assert!(names.len() >= 10, "{names:?}");
    names
}

/// Finds the captures in or above the working directory, which cargo sets to the package under test.
fn data() -> PathBuf {
    let current = std::env::current_dir().unwrap();
    let above = current.ancestors();
    above.map(|dir| dir.join("tests/data/swarm")).find(|dir| dir.is_dir()).unwrap()
}

impl Capture {
    /// Unpacks the named capture.
    pub fn unpack(name: &str) -> Self {
        let data = data().join(name);
        let temp = tempfile::tempdir().unwrap();
        let status = Command::new("tar")
            .arg("-xJf")
            .arg(data.join("state.tar.xz"))
            .arg("-C")
            .arg(temp.path())
            .status()
            .unwrap();
        assert!(status.success());
        let expected = std::fs::read(data.join("expected.json")).unwrap();
        Self { temp, expected: serde_json::from_slice(&expected).unwrap() }
    }

    /// Returns the state directory.
    pub fn dir(&self) -> PathBuf {
        self.temp.path().join("swarm")
    }

    /// Returns the unlock key, or `None` if the capture is not locked.
    pub fn key(&self) -> Option<UnlockKey> {
        let text = self.expected["unlock_key"].as_str().filter(|text| !text.is_empty())?;
        Some(UnlockKey::from_text(text).unwrap())
    }
}

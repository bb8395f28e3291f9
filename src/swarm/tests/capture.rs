//! Genuine states of Docker managers, see `tests/data/swarm/README.md`.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::UnlockKey;
use serde_json::Value;
use tempfile::TempDir;

/// A capture, unpacked into a directory of its own.
pub(crate) struct Capture {
    temp: TempDir,
    expected: Value,
}

/// The names of all captures.
pub(crate) fn all() -> Vec<String> {
    let dirs = std::fs::read_dir(data()).unwrap().map(Result::unwrap);
    let dirs = dirs.filter(|entry| entry.file_type().unwrap().is_dir());
    let names: Vec<_> = dirs.map(|one| one.file_name().into_string().unwrap()).collect();
    assert!(names.len() >= 10, "{names:?}");
    names
}

fn data() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/swarm")
}

impl Capture {
    pub(crate) fn unpack(name: &str) -> Self {
        let data = data().join(name);
        let temp = tempfile::tempdir().unwrap();
        // The segments are nearly all holes: 64 MB each without --sparse.
        let status = Command::new("tar")
            .args(["--sparse", "-xJf"])
            .arg(data.join("state.tar.xz"))
            .arg("-C")
            .arg(temp.path())
            .status()
            .unwrap();
        assert!(status.success());
        let expected = std::fs::read(data.join("expected.json")).unwrap();
        Self { temp, expected: serde_json::from_slice(&expected).unwrap() }
    }

    pub(crate) fn dir(&self) -> PathBuf {
        self.temp.path().join("swarm")
    }

    /// The unlock key, also where the capture is not locked: `None` then.
    pub(crate) fn key(&self) -> Option<UnlockKey> {
        let text = self.expected["unlock_key"].as_str().filter(|text| !text.is_empty())?;
        Some(UnlockKey::from_text(text).unwrap())
    }
}

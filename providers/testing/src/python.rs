//! The interpreter for the KMS provider's test plugin.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The plugin's dependencies, for pip.
const PACKAGES: [&str; 3] = ["grpcio==1.86.1", "grpcio-tools==1.86.0", "cryptography==51.0.1"];

/// Returns the interpreter of a virtual environment with the packages, which stays in `dir` for later runs.
///
/// # Panics
///
/// If it cannot be made.
#[must_use]
pub fn python(dir: &str) -> &'static Path {
    static PYTHON: OnceLock<Option<PathBuf>> = OnceLock::new();
    let python = PYTHON.get_or_init(|| {
        let version = "import ensurepip, sys, venv; print(sys.version)";
        let version = Command::new("python3").args(["-c", version]).output().ok()?;
        version
            .status
            .success()
            .then(|| environment(dir, &String::from_utf8(version.stdout).unwrap()))
    });
    python.as_deref().unwrap_or_else(|| panic!("this test needs python3 with venv"))
}

fn environment(dir: &str, version: &str) -> PathBuf {
    let home = Path::new(dir).join("kms-plugin");
    let python = home.join("bin/python");
    let lock = File::create(home.with_extension("lock")).unwrap();
    lock.lock().unwrap();
    // Written last: an environment that was left half-made, or made for another Python, is made again.
    let (mark, made_for) = (home.join("made-for"), format!("{PACKAGES:?} {version}"));
    if fs::read_to_string(&mark).ok().as_ref() != Some(&made_for) {
        let _ = fs::remove_dir_all(&home);
        let run =
            |command: &mut Command| assert!(command.status().unwrap().success(), "{command:?}");
        run(Command::new("python3").args(["-m", "venv"]).arg(&home));
        run(Command::new(&python).args(["-m", "pip", "install", "--quiet"]).args(PACKAGES));
        File::create(&mark).unwrap().write_all(made_for.as_bytes()).unwrap();
    }
    python
}

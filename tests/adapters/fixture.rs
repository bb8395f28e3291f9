//! The nodes that releases stored, in the `tests/data` of the package under test.

use std::path::Path;

use nodeseal::fs::SimFs;

/// Unpacks a node's directory onto a simulated disk, on which it can be killed and started again.
pub fn unpack(release: &str, name: &str) -> SimFs {
    let archive = format!("{}/tests/data/{release}/{name}.tar.xz", env!("CARGO_MANIFEST_DIR"));
    let (dir, disk) = (tempfile::tempdir().unwrap(), SimFs::new());
    let mut tar = std::process::Command::new("tar");
    tar.args(["--no-same-owner", "-xJf", &archive, "-C"]).arg(dir.path());
    assert!(tar.status().unwrap().success(), "{name}");
    for (path, bytes) in nodeseal_testkit::tmpfs::files(dir.path()) {
        let path = Path::new("/").join(path.strip_prefix(dir.path()).unwrap());
        disk.write_file(&path, &bytes).unwrap();
    }
    disk
}

//! One bit in a snapshot costs nothing.

use std::path::PathBuf;

use super::store::on_log;
use super::*;

/// Returns the snapshot's file and its spare.
fn snapshot(data: &Data) -> [PathBuf; 2] {
    let files = fs::read_dir(data.dir.path().join("data/log")).unwrap();
    let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    files.retain(|path| path.file_name().unwrap().to_str().unwrap().contains(".snap"));
    files.sort();
    files.try_into().unwrap()
}

fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    write(path, &bytes);
}

#[test]
fn a_restored_store_survives_a_bit_in_its_snapshot_before_and_after_a_leak() {
    let old = Data::locked();
    old.ok_with(&["secret", "create", "password", "-"], PAYLOAD);
    let backup = old.dir.path().join("backup");
    let backup = backup.to_str().unwrap();
    old.ok(&["backup", backup]);
    let mut data = Data { dir: tempfile::tempdir().unwrap(), key: old.key.clone() };
    data.ok(&["restore", backup, "--keep-keys"]);

    let files = snapshot(&data);
    let intact = fs::read(&files[0]).unwrap();
    for file in &files {
        let name = file.to_str().unwrap();
        flip(file);
        let listed = data.run(&["secret", "ls"], "");
        assert!(out(&listed).contains("password") && err(&listed).contains(name), "{listed:?}");
        let planned = on_log(&data, &["repair", "--dry-run"], None);
        assert!(planned.status.success() && out(&planned).contains(name), "{planned:?}");
        assert!(fs::read(file).unwrap() != intact);
        assert!(on_log(&data, &["repair", "--accept"], None).status.success());
        assert!(files.iter().all(|file| fs::read(file).unwrap() == intact));
    }

    flip(&files[0]);
    let new = data.dir.path().join("new");
    data.ok(&["unlock-key", "rotate", "--leaked", "--to", new.to_str().unwrap()]);
    data.key = Some(fs::read_to_string(new).unwrap());
    assert!(files.iter().all(|file| !file.exists()));
    let [first, spare] = snapshot(&data);
    flip(&first);
    assert!(data.ok(&["secret", "ls"]).contains("password"));
    flip(&spare);
    let (code, said) = data.fails(&["secret", "ls"], "");
    assert!(code == 4 && said.contains(first.to_str().unwrap()), "{said}");
}

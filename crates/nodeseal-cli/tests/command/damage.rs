//! A flipped bit, a zeroed sector, a truncation and a deletion, in every file of a data directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Output;

use crate::support::{code, json, run, text};

const SECRETS: [&str; 5] = ["early-kept", "early-revoked", "late-one", "late-two", "late-three"];
const SECTOR: usize = 512;

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// A bit or a sector is given by its place, in hundredths of the file without its trailing zeros.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Bit(usize),
    Sector(usize),
    Truncation,
    Deletion,
}

impl Fault {
    /// Returns the damaged contents, or `None` for a deleted file.
    fn hit(self, bytes: &[u8]) -> Option<Vec<u8>> {
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(bytes.len(), |last| last + 1);
        let mut bytes = bytes.to_vec();
        match self {
            Self::Bit(at) => bytes.iter_mut().skip(used * at / 100).take(1).for_each(|it| *it ^= 4),
            Self::Sector(at) => {
                bytes
                    .chunks_mut(SECTOR)
                    .skip(used * at / 100 / SECTOR)
                    .take(1)
                    .for_each(|it| it.fill(0));
            }
            Self::Truncation => bytes.truncate(used / 2),
            Self::Deletion => return None,
        }
        Some(bytes)
    }
}

fn on(dir: &Path, words: &[&str]) -> Output {
    run(&[words, &["--data-dir", dir.to_str().unwrap()]].concat(), b"payload")
}

fn ok(dir: &Path, words: &[&str]) -> String {
    let output = on(dir, words);
    assert_eq!(code(&output), 0, "{words:?} in {}: {}", dir.display(), text(&output.stderr));
    text(&output.stdout)
}

fn read(top: &Path, dir: &Path) -> Files {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let files = |path: PathBuf| match path.is_dir() {
        true => read(top, &path),
        false => [(path.strip_prefix(top).unwrap().to_owned(), fs::read(&path).unwrap())].into(),
    };
    paths.flat_map(files).collect()
}

fn write(dir: &Path, files: &Files) {
    for (name, bytes) in files {
        let path = dir.join(name);
        DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap()).unwrap();
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        file.unwrap().write_all(bytes).unwrap();
    }
}

/// Returns the files of a store with a snapshot, which a restore writes, and a revocation among the later entries.
fn store(top: &Path) -> Files {
    let (first, dir, backup) = (top.join("first"), top.join("data"), top.join("backup"));
    let create = |dir, name| ok(dir, &["secret", "create", name, "-"]);
    ok(&first, &["init", "--no-lock"]);
    SECRETS[..2].iter().for_each(|name| drop(create(&first, name)));
    ok(&first, &["service", "create", "web", "--secret", SECRETS[0], "--secret", SECRETS[1]]);
    ok(&first, &["backup", backup.to_str().unwrap()]);
    ok(&dir, &["restore", backup.to_str().unwrap()]);
    create(&dir, SECRETS[2]);
    create(&dir, SECRETS[3]);
    ok(&dir, &["service", "update", "web", "--secret-rm", SECRETS[1]]);
    create(&dir, SECRETS[4]);
    read(&dir, &dir)
}

/// Returns the secrets of a store, once it is clear that the revoked grant has not come back.
fn secrets(dir: &Path) -> BTreeSet<String> {
    let service = on(dir, &["service", "inspect", "web"]);
    if code(&service) == 0 {
        assert!(!json(&service)[0]["Spec"].to_string().contains(SECRETS[1]), "{}", dir.display());
    }
    ok(dir, &["secret", "ls", "--format", "{{.Name}}"]).lines().map(str::to_owned).collect()
}

/// Checks one fault in one file. Returns `false` if the store was refused.
fn check(top: &Path, files: &Files, name: &Path, fault: Fault) -> bool {
    let case = format!("{} {fault:?}", name.display()).replace('/', " ");
    let (dir, mut damaged) = (top.join(&case).join("data"), files.clone());
    damaged.remove(name);
    damaged.extend(fault.hit(&files[name]).map(|bytes| (name.to_owned(), bytes)));
    write(&dir, &damaged);
    let all = BTreeSet::from(SECRETS.map(str::to_owned));
    let (name, file) = (name.to_str().unwrap(), name.file_name().unwrap().to_str().unwrap());

    let mut changed = on(&dir, &["node", "add", "probe"]);
    let said = text(&changed.stderr);
    if (file, fault) == ("node.keys", Fault::Deletion) {
        assert!(code(&changed) != 0 && said.contains(name), "{case}: {said}");
        let keys = dir.join("keys");
        assert_eq!(code(&run(&["keys", "restore", "--dir", keys.to_str().unwrap()], b"")), 0);
        changed = on(&dir, &["node", "add", "probe"]);
    }
    if code(&changed) == 0 {
        assert_eq!(secrets(&dir), all, "{case}");
        let main = name.trim_end_matches(".spare");
        if files.contains_key(Path::new(&format!("{main}.spare"))) {
            let [main, spare] =
                ["", ".spare"].map(|end| fs::read(dir.join(format!("{main}{end}"))).unwrap());
            assert!(main == spare, "{case}: not repaired");
            assert!(
                name.ends_with(".spare") || said.contains(file),
                "{case}: not reported: {said}"
            );
        }
        return true;
    }

    // The name of a segment is only on record in the last one.
    let is_all_gone = name.ends_with(".wal") && fault == Fault::Deletion;
    let named = if is_all_gone { "log" } else { name };
    assert_eq!(code(&changed), 4, "{case}: {said}");
    assert!(said.contains(dir.join(named).to_str().unwrap()), "{case}: {said}");
    let (backup, restored) = (dir.with_file_name("saved"), dir.with_file_name("restored"));
    let salvaged = on(&dir, &["backup", "--salvage", backup.to_str().unwrap()]);
    let said = text(&salvaged.stderr);
    assert_eq!(code(&salvaged), 4, "{case}: {said}");
    assert!(backup.exists(), "{case}: {said}");
    ok(&restored, &["restore", backup.to_str().unwrap()]);
    let saved = secrets(&restored);
    let lost: Vec<_> = all.difference(&saved).collect();
    assert!(lost.iter().all(|name| said.contains(name.as_str())), "{case}: {lost:?}: {said}");
    assert!(lost.iter().all(|name| name.starts_with("late")), "{case}: {lost:?}: {said}");
    let most = match fault {
        _ if !name.ends_with(".wal") => 0,
        Fault::Bit(_) => 1,
        Fault::Sector(_) => 2,
        Fault::Truncation | Fault::Deletion => 3,
    };
    assert!(lost.len() <= most, "{case}: {lost:?}: {said}");
    false
}

#[test]
fn every_fault_in_every_file_is_healed_or_named_and_salvaged() {
    use Fault::{Bit, Deletion, Sector, Truncation};
    let top = tempfile::tempdir().unwrap();
    let files = store(top.path());
    for end in [".keys", ".keys.spare", ".snap", ".snap.spare", ".wal", ".high-water", ".log"] {
        assert!(files.keys().any(|name| name.to_str().unwrap().ends_with(end)), "{end}");
    }
    for (name, bytes) in &files {
        let is = |end: &str| name.to_str().unwrap().ends_with(end);
        let mut faults = vec![Bit(50), Sector(0), Truncation, Deletion];
        if is(".wal") {
            // The segment begins with the snapshot's header, which fills about half of it.
            faults.extend([Bit(0), Bit(4), Bit(75), Bit(85), Sector(25), Sector(75), Sector(99)]);
        }
        for fault in faults.into_iter().filter(|fault| fault.hit(bytes).as_ref() != Some(bytes)) {
            // These have two halves, of which one is enough.
            let lacks_half = (is(".high-water") || is(".end")) && fault == Deletion;
            let may_be_refused = is(".wal") || is(".log") || lacks_half;
            let opens = check(top.path(), &files, name, fault);
            assert!(opens || may_be_refused, "{} {fault:?}", name.display());
        }
    }
}

//! The release's audit files: recognized, continued, and not vouched for once altered.
#![expect(clippy::disallowed_methods, reason = "a test's own files")]

use std::fs;
use std::path::Path;

use nodeseal::audit_file::{AuditKey, FileSink};
use nodeseal::cluster::Replica;
use nodeseal::upgrade::{
    DataDirUpgrade, KeyFileUpgrade, OldStore, UpgradeNote, convert_audit_file,
};
use nodeseal::{Error, ErrorKind, Identity};

use super::{files, store, unpack};

fn old_key(dir: &Path) -> AuditKey {
    let text = fs::read_to_string(dir.join("keys/node.keys")).unwrap();
    let field = |name| text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    let me = Identity::new(field("cluster "), field("node ")).unwrap();
    let keys = KeyFileUpgrade::new().read(dir.join("keys"), &me).unwrap();
    let old = OldStore::open(dir.join("log"), &keys, "cluster").unwrap();
    AuditKey::from_bytes(old.meta().find(|(name, _)| *name == "audit-key").unwrap().1).unwrap()
}

fn verified_lines(dir: &Path) -> nodeseal::Result<u64> {
    let (key, anchor) = Replica::audit_key(&store(|part| dir.join(part).into(), None)?)?;
    FileSink::verify(dir.join("audit.log"), &key, anchor.as_ref()).map(|found| found.lines)
}

#[test]
fn an_old_file_is_recognized_and_continued() {
    let root = unpack("unlocked/state.tar.xz");
    let (dir, new) = (root.path().join("data"), root.path().join("new.log"));
    let (key, old, before) = (old_key(&dir), dir.join("audit.log"), files(&dir));
    assert!(matches!(FileSink::verify(&old, &key, None), Err(Error::EarlierRelease { .. })));
    assert!(matches!(FileSink::open(&old, &key, None), Err(Error::EarlierRelease { .. })));

    let anchor = convert_audit_file(&old, &key, None, &new).unwrap();
    let (_, history) = FileSink::history(&new, &key, Some(&anchor)).unwrap();
    let text = fs::read_to_string(&old).unwrap();
    assert_eq!(history.len(), text.lines().count() + 1);
    assert!(text.lines().zip(&history).all(|(old, new)| old.starts_with(&new[..new.len() - 1])));
    assert!(matches!(convert_audit_file(&old, &key, None, &new), Err(Error::Exists(_))));
    assert!(files(&dir) == before);
}

#[test]
fn an_altered_history_is_not_vouched_for() {
    let changes: [fn(&str) -> Option<String>; 4] = [
        |text| Some(text.replacen("db_password", "db_passw0rd", 1)),
        |text| Some(text.split_once('\n').unwrap().1.to_owned()),
        |text| Some(text[..=text.trim_end().rfind('\n').unwrap()].to_owned()),
        |_| None,
    ];
    for change in changes {
        let root = unpack("unlocked/state.tar.xz");
        let (dir, file) = (root.path().join("data"), root.path().join("data/audit.log"));
        let text = fs::read_to_string(&file).unwrap();
        change(&text)
            .map_or_else(|| fs::remove_file(&file), |text| fs::write(&file, text))
            .unwrap();
        let before = files(&dir);
        let error = DataDirUpgrade::new(&dir).run(|_| ()).unwrap_err();
        assert!(matches!(error.kind(), ErrorKind::Corrupted | ErrorKind::Missing), "{error}");
        assert!(files(&dir) == before);

        let done = DataDirUpgrade::new(&dir).restart_audit().run(|_| ()).unwrap();
        assert_eq!((done.audit_lines, done.contents.unwrap().secrets), (0, 3));
        assert!(matches!(done.notes[..], [UpgradeNote::AuditRestarted]));
        let new = fs::read_to_string(&file).unwrap();
        assert_eq!(verified_lines(&dir).unwrap(), new.lines().count() as u64);
        assert_eq!(fs::read_to_string(dir.join("audit.log.1")).ok(), change(&text));
    }
}

#[test]
fn an_unfinished_write_is_dropped_and_a_later_change_is_found() {
    let root = unpack("unlocked/state.tar.xz");
    let (dir, file) = (root.path().join("data"), root.path().join("data/audit.log"));
    let text = fs::read_to_string(&file).unwrap();
    let last = text.lines().last().unwrap();
    fs::write(&file, format!("{text}{last}\n{{\"n\":")).unwrap();
    let done = DataDirUpgrade::new(&dir).run(|_| ()).unwrap();
    assert_eq!(fs::read_to_string(dir.join("audit.log.1")).unwrap(), text);
    assert_eq!(done.audit_lines, text.lines().count() as u64);
    assert!(verified_lines(&dir).unwrap() > done.audit_lines);

    fs::write(dir.join("audit.log.1"), text.replacen("db_password", "db_passw0rd", 1)).unwrap();
    assert!(matches!(verified_lines(&dir), Err(Error::Corrupted { .. })));
}

//! Tests of the files that the writer of etcd's logs leaves on the disk.

use super::super::etcd::{Draft, EtcdWriter};
use super::*;

const DIR: &str = "/wal";

#[test]
fn the_last_segment_is_preallocated_and_can_be_cut_off_durably() {
    let disk = SimFs::new();
    let mut writer = EtcdWriter::create(&disk, Path::new(DIR), b"node", 4096).unwrap();
    assert_eq!(format!("{writer:?}"), r#"EtcdWriter { dir: "/wal", .. }"#);
    writer.entry(1, &[1; 4096]).unwrap();
    writer.finish().unwrap();
    let (segments, _) = list(&disk, Path::new(DIR)).unwrap();
    let last = &segments[1].path;
    let file = disk.open_write(last).unwrap();
    assert_eq!(file.len().unwrap(), 4096);
    etcd::cut_off(&*file, last, 16).unwrap();
    let up = disk.after_power_cut(crate::fs::Loss::Dropped, 0);
    assert_eq!(up.read_file(last).unwrap().len(), 16);
}

#[test]
fn a_new_log_keeps_nothing_of_an_interrupted_one() {
    let disk = SimFs::new();
    let stale = SegmentName { sequence: 7, first_index: 9 }.to_string();
    disk.write_file(&Path::new("/wal.tmp").join(stale), b"stale").unwrap();
    EtcdWriter::create(&disk, Path::new(DIR), b"node", 4096).unwrap().finish().unwrap();
    assert_eq!(disk.list(Path::new(DIR)).unwrap().len(), 1);
}

#[test]
fn a_directory_that_cannot_be_created_is_reported() {
    let disk = SimFs::new();
    // The first operation looks for an existing log.
    disk.fail_at(1, io::ErrorKind::PermissionDenied);
    let error = EtcdWriter::create(&disk, Path::new(DIR), b"node", 4096).unwrap_err();
    assert!(matches!(error, crate::Error::Io { op: "create", .. }), "{error}");
}

#[test]
fn a_draft_gathers_small_records_and_writes_large_amounts_at_once() {
    let disk = SimFs::new();
    disk.create_dir(Path::new(DIR)).unwrap();
    let name = SegmentName { sequence: 0, first_index: 0 };
    let mut draft = Draft::begin(&disk, Path::new(DIR), name, 0, b"node", 4096).unwrap();
    assert_eq!(format!("{draft:?}"), format!("Draft {{ name: {name:?}, .. }}"));
    for (len, writes) in [(100, 0), (128 << 10, 1)] {
        let before = disk.operations();
        draft.put(RecordType::Entry, &[&vec![1; len]]).unwrap();
        assert_eq!(disk.operations() - before, writes, "{len}");
    }
}

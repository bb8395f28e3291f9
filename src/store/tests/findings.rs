//! Tests of the exact findings of opening, verifying and inspecting a corrupted store.

use super::super::format::{META, RECORD, TABLE};
use super::attacks::{Frame, forge, frames_of, last_segment, of_kind};
use super::fence::opens;
use super::rescue::{accepting, frames, overwrite};
use super::*;
use crate::length::wide;
use crate::wal::RecordType;

/// Returns a closed store of several segments, and the first of them.
fn closed() -> (SimFs, PathBuf) {
    let (disk, ..) = fence::store();
    let first = segments(&disk).remove(0);
    (disk.after_kill(), first)
}

fn edit_frames(disk: &SimFs, path: &Path, edit: impl FnOnce(&mut Vec<Frame>)) {
    let mut frames = frames_of(disk, path);
    edit(&mut frames);
    forge(disk, path, &frames);
}

fn edit_bytes(disk: &SimFs, path: &Path, edit: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = disk.read_file(path).unwrap();
    edit(&mut bytes);
    disk.write_file(path, &bytes).unwrap();
}

fn refusal(disk: &SimFs) -> (&'static str, PathBuf) {
    match reopen(disk).map(drop) {
        Err(Error::Corrupted { what, location, .. }) => (what, location.file.unwrap()),
        other => panic!("{other:?}"),
    }
}

/// Inspects without keys.
fn report(disk: &SimFs, path: &Path) -> FileReport {
    let inspection = Store::inspect(place(disk), None, &options(), |_| {}).unwrap();
    inspection.files.into_iter().find(|file| file.path == path).unwrap()
}

#[test]
fn a_segment_that_lacks_an_opening_frame_is_named() {
    let (disk, first) = closed();
    for (path, kind, what) in [
        (first, RecordType::Metadata, "a segment without a valid keyspace id"),
        (last_segment(&disk), TABLE, "a segment without its table"),
    ] {
        let disk = disk.after_kill();
        edit_frames(&disk, &path, |frames| frames.retain(|frame| frame.0 != kind));
        assert_eq!(refusal(&disk), (what, path));
    }
}

/// Neither the CRC nor the chain covers it.
#[test]
fn an_altered_length_word_is_corruption() {
    let (disk, first) = closed();
    edit_bytes(&disk, &first, |bytes| bytes[7] ^= 0x40);
    assert_eq!(refusal(&disk), ("an altered frame", first));
}

#[test]
fn an_unknown_frame_is_unsupported_unless_corruption_is_accepted() {
    let (disk, first) = closed();
    edit_frames(&disk, &first, |frames| frames.insert(2, (RecordType::Own(31), vec![1])));
    assert_eq!(reopen(&disk).map(drop).unwrap_err().kind(), ErrorKind::Unsupported);
    let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
    assert_eq!(store.corruptions()[0].what, "a frame of another version");
}

/// Settling keeps the first chain, so another one there would lock the segment out.
#[test]
fn the_chain_of_the_file_that_exists_comes_first() {
    for position in [0, 1] {
        let (disk, _) = closed();
        let mut real = [0; 32];
        edit_frames(&disk, &last_segment(&disk), |frames| {
            let row = of_kind(frames, TABLE)[0];
            let mut parts = table::decode(&frames[row].1).unwrap();
            real = parts[0].chains[0];
            parts[0].chains.insert(position, [9; 32]);
            frames[row].1 = table::encode(&parts).unwrap();
        });
        let options = options().read_only().accept(Accept::Corruption);
        let store = Store::open(place(&disk), &open_keyring(&disk).unwrap(), options).unwrap();
        assert_eq!(store.inner.index().segments[&0].chains, [real, [9; 32]]);
    }
}

#[test]
fn verification_refuses_an_altered_entry_or_lists_it() {
    let (disk, first) = closed();
    edit_frames(&disk, &first, |frames| {
        let row = of_kind(frames, RECORD)[0];
        *frames[row].1.last_mut().unwrap() ^= 1;
    });
    assert!(matches!(opens(&disk, &[]), Err(Error::Unauthentic)));
    let finding = || {
        let (_keyring, store) = opens(&disk, &[Accept::Corruption]).unwrap();
        let last = store.corruptions().last().unwrap();
        (last.what, last.location.index)
    };
    assert_eq!(finding(), ("an entry that does not open", Some(1)));
    edit_frames(&disk, &first, |frames| drop(frames.remove(of_kind(frames, RECORD)[0])));
    assert_eq!(finding(), ("the entry is lost", Some(1)));
}

/// A log may begin at index 0, which is also the commit index of a log without commits.
#[test]
fn only_committed_entries_survive_the_loss_of_their_possible_replacements() {
    for from in [0, 2] {
        let disk = SimFs::new();
        let keyring = new_keyring(&disk);
        let store = Store::create(place(&disk), &keyring, Options::new(NAME)).unwrap();
        let mut first = entries(0..=2, 1);
        if from != 0 {
            first.committed(id(from - 1, 1));
        }
        store.apply(first).unwrap();
        let mut second = entries(from..=5, 2);
        second.truncate(from);
        store.apply(second).unwrap();
        drop((store, keyring));
        let (path, frames) = frames(&disk);
        let offset = |wanted| frames.iter().rfind(|(index, _)| *index == wanted).unwrap().1;
        overwrite(&disk, &path, offset(from), offset(4));
        let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
        let left: Vec<_> = (0..=5).filter_map(|n| Some(store.entry(n).ok()??.0)).collect();
        assert_eq!(left, [ids(0..from, 1), ids(4..=5, 2)].concat());
    }
}

#[test]
fn stray_bytes_are_a_torn_write_only_in_the_last_segment() {
    let what = "bytes after the last frame";
    let (disk, first) = closed();
    for (path, condition) in
        [(first, Condition::Corrupted(what)), (last_segment(&disk), Condition::Torn(what))]
    {
        let frames = wide(frames_of(&disk, &path).len());
        assert_eq!(report(&disk, &path).frames, frames);
        edit_bytes(&disk, &path, |bytes| bytes.extend([0, 0, 0, 0, 0, 0, 0, 0, 1]));
        assert_eq!(report(&disk, &path).condition, condition);
    }
}

#[test]
fn an_inspection_reports_the_first_malformed_frame_of_a_file() {
    let (disk, first) = closed();
    for (kind, what) in [(META, "the frame is too short"), (TABLE, "malformed segment table")] {
        edit_frames(&disk, &first, |frames| frames.insert(2, (kind, vec![1])));
        assert_eq!(report(&disk, &first).condition, Condition::Corrupted(what));
    }
}

#[test]
fn an_inspection_of_a_directory_without_a_log_lists_only_its_files() {
    let disk = SimFs::new();
    for path in ["/raft/notes", "/raft/store.lock"] {
        disk.write_file(Path::new(path), b"").unwrap();
    }
    let files = Store::inspect(place(&disk), None, &options(), |_| {}).unwrap().files;
    let kinds: Vec<_> = files.iter().map(|file| file.kind).collect();
    assert_eq!(kinds, [StoreFileKind::Foreign, StoreFileKind::Temporary]);
}

#[test]
fn options_show_their_overrides() {
    let shown = format!("{:?}", options().accept(Accept::Fence).accept(Accept::Snapshot));
    assert!(shown.contains("accept: {Snapshot, Fence}"), "{shown}");
}

//! The `Debug` output of the store's types.

use std::io::Write;

use super::*;

#[test]
fn debug_output_names_the_value_and_shows_no_plaintext() {
    let (_disk, _keyring, store) = fresh();
    let mut change = Change::new();
    change.push(id(1, 1), |out| out.extend_from_slice(b"hunter2")).unwrap();
    change.put_meta("name", b"hunter2");
    let mut writer = store.write_snapshot().unwrap();
    writer.write_all(b"hunter2").unwrap();
    let shown = [
        (format!("{change:?}"), "entries: 1"),
        (format!("{writer:?}"), ".tmp"),
        (format!("{:?}", writer.finish(id(1, 1), b"").unwrap()), "Snapshot"),
        (format!("{:?}", store.queue(change)), "Completion"),
        (format!("{store:?}"), "/raft"),
        (format!("{:?}", store.rotation()), "Rotation"),
        (format!("{:?}", options()), "segment_size: 2048"),
    ];
    for (text, part) in shown {
        assert!(text.contains(part), "{text}");
        assert!(!text.contains("hunter2") && !text.contains("104, 117, 110"), "{text}");
    }
}

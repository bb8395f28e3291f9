//! The kernel's list of mounts, in which a user chooses paths and sources.
//!
//! The input is read as such a list, and then as the fields of one: flags, root, mount point and source of each mount,
//! separated by the one byte that no path contains.
#![no_main]

use libfuzzer_sys::fuzz_target;
use nodeseal::fuzzing::mount;

const SOURCE: &str = "nodeseal";

/// Appends a field as the kernel does, after `before`.
fn put(list: &mut Vec<u8>, before: &str, field: &[u8]) {
    list.extend(before.bytes());
    for &byte in field {
        match byte {
            b' ' | b'\t' | b'\n' | b'\\' => list.extend(format!("\\{byte:03o}").bytes()),
            _ => list.push(byte),
        }
    }
}

fuzz_target!(|data: &[u8]| {
    if let Some(found) = mount(data, 1, SOURCE) {
        let text = String::from_utf8_lossy(data);
        for (claimed, evidence) in found.into_iter().zip([" shared:", " nodeseal ", " - tmpfs "]) {
            assert!(!claimed || text.contains(evidence), "{evidence}");
        }
    }

    let fields: Vec<&[u8]> = data.split(|byte| *byte == 0).take(16).collect();
    let (mut list, mut expected) = (Vec::new(), Vec::new());
    for (id, fields) in fields.chunks_exact(4).enumerate() {
        let flags = fields[0].first().copied().unwrap_or(0);
        let (root, point, source) = (fields[1], fields[2], fields[3]);
        let kind = ["tmpfs", "ramfs", "fuse.tmpfs", "ext4"][usize::from(flags % 4)];
        let flag = |bit: u8, text: &'static str| if flags & bit == 0 { "" } else { text };
        let (shared, master) = (flag(4, " shared:7"), flag(8, " master:1"));
        let (noswap, decoy) = (flag(16, ",noswap"), flag(32, ",x=noswap"));
        put(&mut list, &format!("{id} {} 0:39 /", id + 1), root);
        put(&mut list, " /", point);
        put(&mut list, &format!(" ro,nodev{shared}{master} - {kind} "), source);
        list.extend(format!(" rw{noswap}{decoy}\n").bytes());
        let whole = kind == "tmpfs" && root.is_empty() && source == SOURCE.as_bytes();
        expected.push([!shared.is_empty(), whole, kind == "tmpfs" && noswap.is_empty()]);
    }
    for id in 0..=expected.len() {
        assert_eq!(mount(&list, id as u64, SOURCE), expected.get(id).copied());
    }
});

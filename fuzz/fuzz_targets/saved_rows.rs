//! Saved rows load if, and only if, a second parser reads them, and are saved again as the same rows.
#![no_main]

use std::io;
use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use nodeseal::Keyring;
use nodeseal_fuzz::fixed::keyring;

static KEYRING: LazyLock<Keyring> = LazyLock::new(keyring);

/// A table, a name and a value.
type Row = (String, Vec<u8>, Vec<u8>);

fn field<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?);
    rest.split_off(..usize::try_from(len).ok()?)
}

/// Returns the rows, and the bytes after them.
fn parse(data: &[u8]) -> Option<(Vec<Row>, &[u8])> {
    let mut rest = data.strip_prefix(b"\xffnodeseal-rows\0\x01")?;
    let (mut rows, mut table) = (Vec::new(), "");
    loop {
        match rest.split_off_first()? {
            0 => return Some((rows, rest)),
            1 => table = str::from_utf8(field(&mut rest)?).ok()?,
            2 => rows.push((table.into(), field(&mut rest)?.into(), field(&mut rest)?.into())),
            _ => return None,
        }
    }
}

fuzz_target!(|data: &[u8]| {
    KEYRING.manage_rows();
    let (keys, mut from, mut stored) = (KEYRING.row_keys(None), data, Vec::<Row>::new());
    let loaded = keys.load_rows(&mut from, |table, name, sealed| {
        stored.push((table.into(), name.into(), sealed.into()));
        io::Result::Ok(())
    });
    let expected = parse(data);
    assert_eq!(loaded.is_ok(), expected.is_some());
    let Some((rows, rest)) = expected else { return };
    assert_eq!(from, rest);
    let mut saved = Vec::new();
    keys.save_rows(&mut saved, |put| stored.iter().try_for_each(|it| put(&it.0, &it.1, &it.2)))
        .expect("this node has sealed them");
    assert_eq!(parse(&saved), Some((rows, &[][..])));
});

//! The output of `DataKeys` opens only unmodified, and keys with forged contents are refused or work.
//!
//! The input is a mode and an edit of valid bytes: an offset (2 bytes), a length to remove, and bytes to insert.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use nodeseal::data_keys::{DekState, KeyChange};
use nodeseal::fuzzing::forge_data_keys;
use nodeseal::{DataKeys, Error};
use nodeseal_fuzz::fixed::unlock_key;
use nodeseal_fuzz::{split_mode, take};
use sha2::{Digest, Sha256};

struct Valid {
    keys: DataKeys,
    /// Stored keys, a tenant, a value, an entry, a stream, and a census without its checksum.
    bytes: [Vec<u8>; 6],
}

fn valid() -> nodeseal::Result<Valid> {
    let mut stored = DataKeys::create("prod", &["tenants", "log@a"], &unlock_key())?;
    let mut keys = DataKeys::unlock(&stored, "prod", &unlock_key())?;
    for change in [KeyChange::Rotate, KeyChange::Stage] {
        stored = keys.change(&stored, change)?;
        keys.reload(&stored, &unlock_key())?;
    }
    let tenant = keys.create_tenant(&stored, "tenants", "acme")?;
    let tenant = keys.change_tenant(&stored, "tenants", "acme", &tenant, KeyChange::Rotate)?;
    let (value, entry) = (keys.seal("tenants", "r", b"v")?, keys.seal_entry("log@a", 1, b"e")?);
    let mut stream = Vec::new();
    keys.seal_stream("log@a", &mut stream, |out| out.write_all(b"s"))?;
    let mut census = keys.census(&stored)?;
    census.scan("tenants", |tally| {
        tally.see(&value);
        Ok::<_, Error>(())
    })?;
    let mut census = census.to_bytes();
    census.truncate(census.len() - 32);
    Ok(Valid { keys, bytes: [stored, tenant, value, entry, stream, census] })
}

static VALID: LazyLock<Valid> = LazyLock::new(|| valid().unwrap());

/// Uses forged keys. They need not allow a call, but what they seal must open.
fn exercise(keys: &DataKeys, change: impl Fn(KeyChange<'_>) -> nodeseal::Result<Vec<u8>>) {
    assert_eq!(keys.status().deks.iter().filter(|dek| dek.state == DekState::Active).count(), 1);
    if let Ok(sealed) = keys.seal("tenants", "r", b"v") {
        assert_eq!(keys.open("tenants", "r", &sealed).unwrap().expose(), b"v");
    }
    drop(change(KeyChange::Rotate));
    drop(change(KeyChange::DestroyUnchecked(&keys.deks(DekState::Disabled))));
}

fuzz_target!(|data: &[u8]| {
    let (mode, mut insert) = split_mode(data);
    let [low, high, remove] = take(&mut insert);
    let edit = |valid: &[u8]| {
        let (before, after) =
            valid.split_at(usize::from(u16::from_le_bytes([low, high])) % valid.len());
        [before, insert, after.get(usize::from(remove)..).unwrap_or_default()].concat()
    };
    let Valid { keys, bytes } = &*VALID;
    let mode = usize::from(mode % 8);
    let edited = edit(&bytes[mode % 6]);
    let opens = match mode {
        0 => DataKeys::unlock(&edited, "prod", &unlock_key()).is_ok(),
        1 => keys.tenant("tenants", "acme", &edited).is_ok(),
        2 => keys.open("tenants", "r", &edited).is_ok(),
        3 => keys.open_entry("log@a", 1, &edited).is_ok(),
        4 => keys.open_stream("log@a", &edited[..], |_| Ok(())).is_ok(),
        5 => {
            let record = [&[1][..], &keys.stamp(), &[1], &[7; 8], &[2, 3, 4]].concat();
            nodeseal::fuzzing::disabled_record(&edit(&record));
            let mut census = keys.census(&bytes[0]).unwrap();
            let sent = [&edited[..], &Sha256::digest(&edited)].concat();
            if census.merge(&sent).is_ok() {
                assert_eq!(census.to_bytes(), sent);
            }
            return;
        }
        6 => {
            let stored = forge_data_keys(keys, None, edit).unwrap();
            if let Ok(forged) = DataKeys::unlock(&stored, "prod", &unlock_key()) {
                exercise(&forged, |change| forged.change(&stored, change));
            }
            return;
        }
        _ => {
            let row = forge_data_keys(keys, Some(&bytes[1]), edit).unwrap();
            if let Ok(forged) = keys.tenant("tenants", "acme", &row) {
                exercise(&forged, |change| {
                    keys.change_tenant(&bytes[0], "tenants", "acme", &row, change)
                });
            }
            return;
        }
    };
    assert_eq!(opens, edited == bytes[mode]);
    assert_eq!(keys.check(&edited).is_ok(), edited.starts_with(&keys.stamp()));
});

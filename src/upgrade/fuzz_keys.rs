//! Feeds arbitrary bytes to the readers of old keys and sealed data, also to those behind authentication.

use std::io::Cursor;

use super::key_file::{OldKeyFile, OldKeySet, secret_key};
use super::keys::KeyFileUpgrade;
use super::lock::lock_record;
use super::records::EarlierKeys;
use crate::key::{Dek, EarlierDeks, UnlockKey};
use crate::keyring::format::check;
use crate::seal::{CELL, Era, LogId, LogState, RECORD, STREAM};
use crate::secret::SecretBytes;

impl EarlierKeys {
    /// Returns the keys of `prod/m1` with one DEK, whose bytes are all 1.
    pub(super) fn fixed() -> Self {
        let deks = vec![Dek::from_key(secret_key(&[1; 32]))];
        Self(EarlierDeks { epoch: u64::MAX, cluster: b"prod".into(), node: b"m1".into(), deks })
    }
}

pub(super) fn fuzz(data: &[u8]) {
    let key = UnlockKey::from_key(secret_key(&[1; 32]));
    let checked = [data, format!("check {}\n", check(data)).as_bytes()].concat();
    for text in [data, &checked] {
        if let Ok(file) = OldKeyFile::parse(SecretBytes::from(text)) {
            let upgrade = KeyFileUpgrade::new();
            let upgrade = if file.is_locked() { upgrade.unlock_key(&key) } else { upgrade };
            drop(upgrade.open(&file));
        }
    }
    drop((OldKeySet::decode(data), LogState::decode(data), lock_record(data, Some(&key))));
    if let Ok(held) = EarlierDeks::decode(data) {
        assert!(held.encode().is_ok_and(|again| again.expose() == data));
    }
    let keys = EarlierKeys::fixed();
    let id = keys.0.deks.iter().flat_map(|dek| dek.id().to_bytes());
    let named = |format| [format].into_iter().chain(id.clone()).chain(data.to_vec()).collect();
    let [mut record, cell, stream]: [Vec<u8>; 3] = [RECORD, CELL, STREAM].map(named);
    assert!(keys.open_record("fuzz", LogId::START, Era::NONE, &mut record).is_err());
    assert!(keys.open_state("fuzz", &cell).is_err());
    assert!(keys.open_stream("fuzz", Cursor::new(stream)).is_err());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_set_decodes_only_whole_and_no_part_of_it_panics() {
        let field = |tag, value: &[u8]| {
            [&[tag][..], &u32::try_from(value.len()).unwrap().to_le_bytes(), value].concat()
        };
        let set = [vec![1], field(5, b"\0\x01ab"), field(1, &[1; 49]), field(3, &[0; 11])].concat();
        for len in 0..=set.len() {
            assert_eq!(OldKeySet::decode(&set[..len]).is_ok(), len == set.len(), "{len}");
            fuzz(&set[..len]);
        }
        assert!(OldKeySet::decode(&[set, field(6, b"")].concat()).is_err());
    }
}

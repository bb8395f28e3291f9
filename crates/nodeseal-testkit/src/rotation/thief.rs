//! A thief who copies the key file before every change of keys, and the disk after the rotation.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use nodeseal::fs::{Loss, SimFs};
use nodeseal::{DekId, Keyring};

use super::{Result, Storage, keys};

#[derive(Clone, Default)]
pub(super) struct Thief {
    /// The DEKs of all copies.
    deks: BTreeSet<DekId>,
    /// The latest copy, and the number of its unlock key.
    latest: Option<(Vec<u8>, u8)>,
}

impl Thief {
    pub(super) fn steal(&mut self, disk: &SimFs, keyring: &Keyring, key: u8) {
        self.deks.extend(keyring.status().deks.iter().map(|dek| dek.id));
        self.latest = Some((disk.read_file(Path::new(keys::FILE)).unwrap(), key));
    }

    pub(super) fn has(&self, dek: DekId) -> bool {
        self.deks.contains(&dek)
    }

    /// Fails if the thief learns anything from the files, or by running the storage with an old key file.
    pub(super) fn opens_nothing<S: Storage>(&self, disk: &SimFs, values: &[Vec<u8>]) -> Result<()> {
        self.search(disk, values)?;
        // A power cut brings back the files whose removal was not synced.
        let disk = disk.after_power_cut(Loss::Dropped, 0);
        self.search(&disk, values)?;

        let Some((file, key)) = &self.latest else { return Ok(()) };
        disk.write_file(Path::new(keys::FILE), file)?;
        let keyring = keys::unlock(&disk, *key)?;
        let read = S::open(Arc::new(disk), &keyring).and_then(|storage| storage.read());
        if read.is_ok_and(|found| found.iter().any(|value| values.contains(value))) {
            return Err("a thief reads values with an old key file".into());
        }
        Ok(())
    }

    /// Searches every file, because the storage neither reads nor shows what it has forgotten.
    fn search(&self, disk: &SimFs, values: &[Vec<u8>]) -> Result<()> {
        for path in disk.paths().iter().filter(|path| !path.starts_with(keys::DIR)) {
            let bytes = disk.read_file(path).unwrap_or_default();
            let holds = |part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
            let path = path.display();
            // Every sealed format has the id of its DEK in plaintext.
            if let Some(dek) = self.deks.iter().find(|dek| holds(dek.to_bytes().as_slice())) {
                return Err(format!("a thief opens {path} with the old DEK {dek}").into());
            }
            if values.iter().any(|value| holds(value.as_slice())) {
                return Err(format!("a thief reads {path} in plaintext").into());
            }
        }
        Ok(())
    }
}

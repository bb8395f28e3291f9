//! Tries the keys on the files themselves, without the command.

use std::path::Path;
use std::sync::Arc;

use nodeseal::audit::{Event, Sink};
use nodeseal::cluster::{Backup, Cluster, Filter, Replica};
use nodeseal::fs::SimFs;
use nodeseal::key::{Credential, DekId};
use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal::{Keyring, Passphrase, RecoveryKey, Store, UnlockKey};

use super::*;

const KEY_FILE: &str = "data/keys/node.keys";

struct Unaudited;

impl Sink for Unaudited {
    fn record(&self, _: &Event) -> nodeseal::Result<()> {
        Ok(())
    }
}

pub(super) fn holds(state: &Cluster, name: &str) -> bool {
    let secret = state.secrets(&Filter::all()).into_iter().find(|secret| secret.name == name);
    secret.is_some_and(|it| {
        state.has_payload(&it.id, name.as_bytes(), Time::now(), "", &Unaudited).unwrap()
    })
}

fn is_passphrase(name: &str) -> bool {
    name.starts_with("passphrase")
}

impl Operator {
    fn credential(&self, name: &str) -> Option<Box<dyn Credential>> {
        let bytes = fs::read(self.place.path(name)).ok()?;
        Some(if is_passphrase(name) {
            Box::new(Passphrase::new(nodeseal::secret::SecretBytes::from(&*bytes)).ok()?)
        } else if name.starts_with("recovery") {
            Box::new(RecoveryKey::from_saved(&bytes).ok()?)
        } else {
            Box::new(UnlockKey::from_saved(&bytes).ok()?)
        })
    }

    /// Unlocks a copy of one key file.
    fn unlock(&self, file: &str, key: &str) -> Option<Keyring> {
        let disk = SimFs::new();
        disk.write_file(Path::new("/node.keys"), &self.place.read(file)).unwrap();
        let at = || Location::on(Arc::new(disk.clone()), "/");
        Keyring::unlock(at(), &Keyring::inspect(at()).ok()?.identity, &*self.credential(key)?).ok()
    }

    fn keyring(&self) -> Keyring {
        let keyring = self.unlock(KEY_FILE, &self.belief.key);
        keyring.unwrap_or_else(|| panic!("no kept key opens the store"))
    }

    pub(super) fn state(&self) -> Cluster {
        let options = Options::new("cluster").read_only();
        Replica::read(&Store::open(self.place.path("data/log"), &self.keyring(), options).unwrap())
            .unwrap()
    }

    pub(super) fn deks(&self) -> Vec<DekId> {
        self.keyring().status().deks.iter().map(|dek| dek.id).collect()
    }

    /// Checks that a revoked key and an old copy of the key file open nothing new.
    pub(super) fn check_renewed(&self, stolen: &[DekId]) {
        let deks = self.keyring().status().deks;
        assert!(
            !deks.iter().any(|dek| dek.active && stolen.contains(&dek.id)),
            "a stolen DEK seals"
        );
    }

    fn check_key_files(&self, kept: Option<&String>, is_tried: fn(&str) -> bool) {
        assert!(
            kept.is_none_or(|key| self.unlock(KEY_FILE, key).is_some()),
            "{kept:?} opens nothing"
        );
        let mut files = self.place.files("data/keys", "");
        files.retain(|file| file == KEY_FILE || self.place.read(file) != self.place.read(KEY_FILE));
        for key in self.belief.revoked.iter().filter(|key| is_tried(key)) {
            for file in &files {
                assert!(self.unlock(file, key).is_none(), "the revoked {key} opens {file}");
            }
        }
    }

    /// This is apart from [`Operator::check`], because each attempt derives a key.
    pub(super) fn check_passphrases(&self) {
        self.check_key_files(self.belief.passphrase.as_ref(), is_passphrase);
    }

    pub(super) fn check(&mut self) {
        self.check_key_files(self.belief.recovery.as_ref(), |key| !is_passphrase(key));
        let state = self.state();
        assert!(self.belief.secrets.iter().all(|name| holds(&state, name)), "a secret is missing");
        self.check_backups();
    }

    fn open_backup(&self, file: &str, key: &str) -> Option<Cluster> {
        let backup = Backup::open(self.place.path(file)).ok()?;
        if key.is_empty() { backup.read_unlocked() } else { backup.unlock(&*self.credential(key)?) }
            .ok()
    }

    /// Checks the new backups, and that those that are gone held nothing that the others lack.
    pub(super) fn check_backups(&mut self) {
        let mut found = BTreeMap::new();
        for file in self.place.files("out", "").iter().filter(|file| !file.ends_with(".tmp")) {
            let bytes = self.place.read(file);
            let is_lock = file.ends_with(".turn.lock") && bytes.is_empty();
            if !is_lock && !self.damaged.contains(&bytes) {
                let then = self.backups.get(&bytes).cloned();
                found.insert(bytes, then.unwrap_or_else(|| self.check_new_backup(file)));
            }
        }
        for secret in self.backups.values().flat_map(|then| &then.secrets) {
            let is_kept = found.values().any(|then| then.secrets.contains(secret));
            assert!(is_kept, "the last copy of a secret was replaced");
        }
        self.backups = found;
    }

    fn check_new_backup(&self, file: &str) -> Belief {
        let Belief { key, next, revoked, secrets, .. } = &self.belief;
        let state = next.iter().chain([key]).find_map(|key| self.open_backup(file, key));
        let state = state.unwrap_or_else(|| panic!("no kept key opens {file}"));
        assert!(secrets.iter().all(|name| holds(&state, name)), "{file} lacks a secret");
        for key in revoked {
            assert!(self.open_backup(file, key).is_none(), "the revoked {key} opens {file}");
        }
        self.belief.clone()
    }
}

//! A thief with an unlock key and a recovery key, who keeps all that they ever open.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use nodeseal::audit::{Event, Sink};
use nodeseal::cluster::{Backup, Cluster, Command, NewSecret, Request};
use nodeseal::fs::SimFs;
use nodeseal::grant::NodeProgress;
use nodeseal::id::{NodeId, SecretId};
use nodeseal::key::RecoveryKey;
use nodeseal::time::Time;
use nodeseal::{Keyring, UnlockKey};

use super::{Home, disks};

pub(super) struct Thief {
    pub(super) unlock_key: Arc<UnlockKey>,
    recovery: Arc<RecoveryKey>,
    /// The disks at the time of the theft.
    disks: BTreeMap<u64, SimFs>,
    /// The ids of the DEKs, which every sealed record names.
    deks: BTreeSet<[u8; 8]>,
    audit_keys: BTreeSet<Vec<u8>>,
    /// The states that were in the logs and backups, with their payload keys and node cards.
    states: Vec<Cluster>,
}

impl Thief {
    pub(super) fn new(unlock_key: &Arc<UnlockKey>, recovery: &Arc<RecoveryKey>) -> Self {
        Self {
            unlock_key: Arc::clone(unlock_key),
            recovery: Arc::clone(recovery),
            disks: BTreeMap::new(),
            deks: BTreeSet::new(),
            audit_keys: BTreeSet::new(),
            states: Vec::new(),
        }
    }

    /// Copies the disks, and checks that the attempts that must fail in the end succeed now.
    pub(super) fn break_in(&mut self, disks: &BTreeMap<u64, SimFs>, state: &Cluster) {
        for (&id, disk) in disks {
            self.disks.insert(id, disk.after_kill());
            self.visit(id, disk, Some(state));
            assert!(disks::opens(disk, id, &self.recovery).is_some());
            assert!(self.has_dek_of(disk) && self.opens_log(id, disk), "manager {id}");
        }
        assert!(self.has_key_of(state) && self.has_card_of(state));
    }

    /// Takes what is in a manager's key file if it opens, and then also the `state` in its log.
    pub(super) fn visit(&mut self, id: u64, disk: &SimFs, state: Option<&Cluster>) {
        let opened = disks::opens(disk, id, &self.recovery);
        if let Some(keyring) = opened.or_else(|| disks::opens(disk, id, &self.unlock_key)) {
            self.deks.extend(keyring.status().deks.iter().map(|dek| dek.id.to_bytes()));
            self.audit_keys.insert(audit_key(&keyring));
            self.states.extend(state.cloned());
        }
    }

    pub(super) fn opens_backup(&self, backup: Backup) -> bool {
        backup.unlock(&self.recovery).is_ok()
    }

    /// Returns `true` if a stolen payload key opens the secret that `request` creates.
    pub(super) fn reads(&self, request: &Request, name: &str) -> bool {
        self.states.iter().any(|state| has_secret(&after(state, request.clone()), name))
    }

    /// Checks that nothing stolen is of use against a manager and its state.
    pub(super) fn finds_nothing(&self, home: &Home, state: &Cluster) {
        let Home { id, store, disk, .. } = home;
        assert!(!self.has_dek_of(disk), "manager {id} has data under a stolen DEK");
        assert!(!self.opens_log(*id, disk), "the stolen key file opens the log of manager {id}");
        let audit_key = audit_key(store.keyring());
        assert!(!self.audit_keys.contains(&audit_key), "manager {id} has a stolen audit key");
        assert!(!self.has_key_of(state), "manager {id} has a stolen payload key");
        assert!(!self.has_card_of(state), "manager {id} seals to a stolen card");
    }

    fn has_dek_of(&self, disk: &SimFs) -> bool {
        let is_stolen = |id: &[u8]| id != [0; 8] && self.deks.contains(id);
        let log = disk.paths().into_iter().filter(|path| path.starts_with(disks::LOG));
        log.filter_map(|path| disk.read_file(&path)).any(|file| file.windows(8).any(is_stolen))
    }

    /// Puts the stolen key file beside the log on `disk`.
    fn opens_log(&self, id: u64, disk: &SimFs) -> bool {
        let (Some(stolen), copy) = (self.disks.get(&id), disk.after_kill()) else { return false };
        for path in stolen.paths().iter().filter(|path| path.starts_with(disks::KEYS)) {
            copy.write_file(path, &stolen.read_file(path).unwrap()).unwrap();
        }
        disks::open(copy, id, core::slice::from_ref(&self.unlock_key)).is_ok()
    }

    /// Returns `true` if `state` opens what a stolen payload key seals.
    fn has_key_of(&self, state: &Cluster) -> bool {
        self.states.iter().any(|stolen| {
            let new = NewSecret::new(SecretId::new("planted").unwrap(), "planted");
            let request = stolen.payload_key().unwrap().create_secret(new, b"planted").unwrap();
            has_secret(&after(state, request), "planted")
        })
    }

    fn has_card_of(&self, state: &Cluster) -> bool {
        let card = |state: &Cluster| {
            let dispatch = state.dispatch(&NodeId::new("w1").unwrap(), &NodeProgress::default());
            dispatch.unwrap().card().unwrap().to_bytes()
        };
        self.states.iter().any(|stolen| card(stolen).expose() == card(state).expose())
    }
}

fn audit_key(keyring: &Keyring) -> Vec<u8> {
    keyring.attachment("audit-key").unwrap().expose().to_vec()
}

fn after(state: &Cluster, request: Request) -> Cluster {
    let mut state = state.clone();
    state.apply(state.applied() + 1, Command::new(Time::now(), "thief", request));
    state
}

/// Returns `true` if the secret `name` opens, and has its name as its payload.
pub(super) fn has_secret(state: &Cluster, name: &str) -> bool {
    struct Unrecorded;
    impl Sink for Unrecorded {
        fn record(&self, _: &Event) -> nodeseal::Result<()> {
            Ok(())
        }
    }
    let secret = SecretId::new(name).unwrap();
    state.has_payload(&secret, name.as_bytes(), Time::now(), "", &Unrecorded).unwrap()
}

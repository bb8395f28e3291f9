//! Changes, repairs and copies of a real Swarm manager's directory, on a disk with faults.
//!
//! After every step it opens with a key that the operator expects, and has the secrets that its daemon listed.
#![no_main]

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use nodeseal::fs::SimFs;
use nodeseal::swarm::{
    Directory, FindingKind, Health, KeyFile, ManagerChange, ManagerState, NodeKeys, Plan,
};
use nodeseal::time::Time;
use nodeseal::{Error, Rekey, Result};
use nodeseal_fuzz::manager::{self, LISTED, REPAIRABLE, secrets};
use nodeseal_fuzz::step::Step;
use nodeseal_fuzz::swarm::{DIR, put};
use nodeseal_fuzz::unlock::{NO_KEY, at, key};

const STEPS: u8 = 8;
const COPY: &str = "/copy";

static DISK: LazyLock<SimFs> = LazyLock::new(manager::disk);

fn key_file(disk: &SimFs, dir: &str) -> Option<KeyFile> {
    let text = disk.read_file(&Path::new(dir).join("certificates/swarm-node.key"))?;
    Some(KeyFile::parse(&text).expect("a key file is never torn"))
}

fn open(disk: &SimFs, dir: &str, number: u8) -> Directory {
    let key = (number != NO_KEY).then(|| key(number));
    Directory::open(at(disk, dir), key.as_ref()).expect("a manager's directory")
}

struct Manager {
    disk: SimFs,
    /// The acknowledged unlock key, and those of later changes that failed.
    possible: Vec<u8>,
}

impl Manager {
    /// Returns the number of the key that opens the key file, and the keys in it.
    fn unlock(&self) -> (u8, NodeKeys) {
        let file = key_file(&self.disk, DIR).expect("a key file");
        let mut fitting = self.possible.iter().filter(|n| file.locked() == (**n != NO_KEY));
        let found = fitting.find_map(|&n| Some((n, file.unlock(Some(&key(n))).ok()?)));
        found.unwrap_or_else(|| panic!("none of {:?} opens the key file", self.possible))
    }

    fn directory(&self) -> Directory {
        open(&self.disk, DIR, self.unlock().0)
    }

    /// Returns a copy for a step whose effects the history does not keep.
    fn scratch(&self) -> Self {
        Self { disk: self.disk.after_kill(), possible: self.possible.clone() }
    }

    /// Applies a plan under the step's fault, and checks the directory. Returns its state if the plan succeeded.
    fn apply<T>(&mut self, step: Step, plan: Result<Plan<'_, T>>) -> Option<ManagerState> {
        let plan = plan.unwrap_or_else(|error| panic!("{step:?}: {error:?}"));
        step.inject(&self.disk, 320);
        let acknowledged = step.acknowledged(plan.apply());
        self.disk = step.survivor(&self.disk);
        let state = self.directory().state().expect("the directory opens");
        let lost = state.losses().find(|finding| finding.kind != FindingKind::TornTail);
        assert!(lost.is_none(), "{step:?}: {lost:?}");
        assert_eq!(secrets(&state), *LISTED, "{step:?}");
        acknowledged.then_some(state)
    }

    /// Takes a step. `fresh` is the number of an unused key.
    fn act(&mut self, step: Step, fresh: u8) {
        let (number, new) = (self.unlock().0, &key(fresh));
        let directory = open(&self.disk, DIR, number);
        match step.action % 11 {
            0 => self.rekey(step, ManagerChange::RotateDek, None),
            1 | 2 if number == NO_KEY => self.rekey(step, ManagerChange::Lock { new }, Some(fresh)),
            1 => {
                let rekey = [Rekey::NewDek, Rekey::KeepDek, Rekey::Leaked];
                let rekey = rekey[usize::from(step.argument % 3)];
                self.rekey(step, ManagerChange::RotateUnlockKey { new, rekey }, Some(fresh));
            }
            2 => self.rekey(step, ManagerChange::AutolockOff, Some(NO_KEY)),
            3 => {
                let done = self.apply(step, directory.change(ManagerChange::FinishRotation));
                assert!(done.is_none() || self.unlock().1.pending.is_none());
            }
            4 => {
                let address = SocketAddr::from(([10, 0, 0, step.argument], 2377));
                let change = ManagerChange::ForceNewCluster { address: Some(address) };
                if let Some(state) = self.apply(step, directory.change(change)) {
                    let members = state.objects.members.values().map(|one| one.address.clone());
                    assert_eq!(members.collect::<Vec<_>>(), [address.to_string()]);
                }
            }
            5 => {
                // On both sides of 2050, when the form of a date changes.
                let now = Time::from_seconds((1 + u64::from(step.argument)) << 24);
                self.apply(step, directory.renew_certificate(now));
                assert!(!self.is_corrupted(REPAIRABLE[0].0), "the certificate is unfit");
            }
            6 => drop(self.apply(step, directory.clean())),
            7 => self.scratch().repair(step),
            8 => self.scratch().copy(step, false),
            9 => self.scratch().copy(step, true),
            _ => self.scratch().salvage_flipped(step),
        }
    }

    /// Changes the DEK, the unlock key or both.
    fn rekey(&mut self, step: Step, change: ManagerChange<'_>, to: Option<u8>) {
        let (number, before) = self.unlock();
        let plan = open(&self.disk, DIR, number).change(change);
        self.possible.extend(to);
        let Some(state) = self.apply(step, plan) else { return };
        self.possible = vec![to.unwrap_or(number)];
        let after = self.unlock().1;
        assert!(after.pending.is_none(), "the rotation is not finished");
        let dek = after.current.expect("a DEK");
        let kept =
            before.current.iter().chain(&before.pending).any(|old| old.expose() == dek.expose());
        let may_keep =
            matches!(change, ManagerChange::RotateUnlockKey { rekey: Rekey::KeepDek, .. });
        assert!(may_keep || !kept, "{step:?}: the DEK is the old one");
        if let Some(to) = to {
            // Otherwise dockerd would return to the old key.
            let known = state.objects.clusters.values().flat_map(|cluster| &cluster.unlock_keys);
            let known = known.map(|entry| *entry.key.secret().expose());
            assert!(known.eq((to != NO_KEY).then_some([to; 32])), "the cluster has another key");
        }
    }

    /// Returns `true` if the doctor reports the file as corrupted or missing. Expiry depends on the clock.
    fn is_corrupted(&self, name: &str) -> bool {
        let files = self.directory().diagnose().expect("a diagnosis").files;
        files.iter().any(|file| file.path.ends_with(name) && file.status >= Health::Corrupted)
    }

    /// Tears a file that dockerd needs, and repairs it.
    fn repair(mut self, step: Step) {
        let (name, text) = REPAIRABLE[usize::from(step.argument % 4)];
        put(&self.disk, name, &text.as_bytes()[..text.len() * usize::from(step.argument) / 300]);
        assert!(self.is_corrupted(name), "{name} is not reported");
        let plan = self.directory().change(ManagerChange::Repair);
        if self.apply(step, plan).is_none() {
            let again = self.directory().change(ManagerChange::Repair);
            again.and_then(Plan::apply).expect("a second run finishes");
        }
        assert!(!self.is_corrupted(name), "{name} is not repaired");
    }

    /// Salvages or redacts the directory. The copy is complete if it exists at all.
    fn copy(mut self, step: Step, redacts: bool) {
        let number = self.unlock().0;
        let directory = open(&self.disk, DIR, number);
        let done = if redacts {
            self.apply(step, directory.redact(COPY))
        } else {
            self.apply(step, directory.salvage(COPY, &[]))
        };
        if done.is_none() && !self.disk.paths().iter().any(|path| path.starts_with(COPY)) {
            return;
        }
        let locked = key_file(&self.disk, COPY).expect("the copy's key file").locked();
        assert_eq!(locked, !redacts && number != NO_KEY);
        let found = secrets(&open(&self.disk, COPY, number).state().expect("the copy opens"));
        assert!(found.keys().eq(LISTED.keys()), "{step:?}: {found:?}");
        assert!(found.iter().all(|(id, hash)| (LISTED[id] != *hash) == redacts), "{step:?}");
    }

    /// Flips a bit of a segment or snapshot. Salvage then invents nothing, and loses nothing silently.
    fn salvage_flipped(self, step: Step) {
        let sealed =
            |path: &PathBuf| path.extension().is_some_and(|end| end == "wal" || end == "snap");
        let paths: Vec<PathBuf> = self.disk.paths().into_iter().filter(sealed).collect();
        let path = &paths[usize::from(step.argument / 8) % paths.len()];
        let mut bytes = self.disk.read_file(path).expect("it is listed");
        let offset = usize::from(step.at) % bytes.len();
        bytes[offset] ^= 1 << (step.argument % 8);
        self.disk.write_file(path, &bytes).expect("a plain file");
        let directory = self.directory();
        let report = match directory.salvage(COPY, &[]).and_then(Plan::apply) {
            Err(Error::Corrupted { .. }) => return,
            report => report.expect("no fault is injected"),
        };
        let copy = open(&self.disk, COPY, self.unlock().0);
        let found = secrets(&copy.state().expect("the copy opens"));
        assert!(found.iter().all(|(id, hash)| LISTED.get(id) == Some(hash)), "{found:?}");
        assert!(found == *LISTED || report.losses().count() > 0, "{report:?}");
    }
}

fuzz_target!(|data: &[u8]| {
    let mut manager = Manager { disk: DISK.after_kill(), possible: vec![NO_KEY] };
    for (fresh, step) in (1..=STEPS).zip(Step::all(data)) {
        manager.act(step, fresh);
    }
});

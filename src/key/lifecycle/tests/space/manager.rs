//! A manager: a [`KeyFile`], the driver that writes it, and a store.
//!
//! The real machine decides what is written, and whether a fence is needed. The order of the writes is a model of
//! `keyring::shared::drive` and `keyring::expose`, and the check at a start is one of `store::fence`. Each write is a
//! step of its own, so that a crash can come between any two.

use super::cluster::Fault;
use super::operator::{Record, Report, UnlockKeys};
use super::*;

/// A set of DEKs, one bit each. A newer DEK has a higher bit.
type Deks = u8;

fn each(deks: Deks) -> impl Iterator<Item = Deks> {
    (0..=MAX).map(|at| 1 << at).filter(move |dek| deks & dek != 0)
}

/// One version of the key file. Its DEKs and unlock keys follow the machine's effects, not its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Written {
    pub(super) file: u32,
    pub(super) keys: UnlockKeys,
    /// The number of declared leaks that the manager has heard of.
    pub(super) leaks: u8,
    deks: Deks,
    /// The fence, and whether the store still matches it.
    fence: Option<bool>,
}

impl Written {
    const fn active(self) -> Deks {
        1 << self.deks.ilog2()
    }

    /// Returns the DEKs whose flag is set. The flags are in the machine's order.
    fn select(self, flags: impl Iterator<Item = bool>) -> Deks {
        let deks = [self.active()].into_iter().chain(each(self.deks));
        deks.zip(flags).filter_map(|(dek, flag)| flag.then_some(dek)).sum()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    Down,
    Idle,
    /// The store is paused, and the first write is made.
    Fenced,
    /// The store has a new segment, and the second write is due.
    Rolled,
    /// The store has yet to record the key file's epoch.
    Unrecorded,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Move {
    /// The first write of the key file, up to the rename, for a record, a request or a sweep.
    Reconcile(Record),
    Rotate(Reason),
    Sweep,
    SyncDirectory,
    Roll,
    /// The second write, and its failure on a full disk.
    RemoveFence,
    KeepFence,
    Append,
    Reseal(Deks),
    Crash,
    /// A rename that was not synced is lost.
    PowerCut,
    Start,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Manager {
    phase: Phase,
    pub(super) written: Written,
    /// The version that a power cut may bring back.
    previous: Option<Written>,
    /// The DEK of the store's last state, all that the store names, and those whose data is covered by a hash.
    last: Deks,
    named: Deks,
    hashed: Deks,
}

impl Manager {
    pub(super) const fn first(file: u32, keys: UnlockKeys) -> Self {
        let written = Written { file, keys, leaks: 0, deks: 1, fence: None };
        Self { phase: Phase::Idle, written, previous: None, last: 1, named: 1, hashed: 0 }
    }

    /// Returns the versions of the key file that a start may find.
    pub(super) fn on_disk(self) -> impl Iterator<Item = Written> {
        [self.written].into_iter().chain(self.previous)
    }

    pub(super) fn is_idle(self) -> bool {
        self.phase == Phase::Idle
    }

    fn append(&mut self, dek: Deks) {
        self.last = dek;
        self.named |= dek;
        self.hashed &= !dek;
        for written in [&mut self.written].into_iter().chain(&mut self.previous) {
            written.fence = written.fence.map(|_| false);
        }
    }

    /// Makes `written` the only version, and closes the gaps that dropped DEKs leave among the bits.
    fn settle(&mut self, written: Written) {
        (self.written, self.previous) = (written, None);
        for set in [&mut self.written.deks, &mut self.last, &mut self.named, &mut self.hashed] {
            let kept = each(written.deks).enumerate().filter(|(_, dek)| *set & dek != 0);
            *set = kept.map(|(at, _)| 1 << at).sum();
        }
    }
}

/// The rules by which managers move.
pub(super) struct Driver {
    pub(super) files: Table<KeyFile>,
    pub(super) fault: Option<Fault>,
}

impl Driver {
    pub(super) fn has(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    /// Returns the moves that need no message and no request.
    pub(super) fn moves(&self, manager: Manager) -> Vec<Move> {
        let mut moves = match manager.phase {
            Phase::Down => return vec![Move::Start, Move::PowerCut],
            // Also after a start, which rewrites the file before anything relies on it.
            _ if manager.previous.is_some() => vec![Move::SyncDirectory],
            Phase::Fenced if self.has(Fault::NoPause) => vec![Move::Append],
            Phase::Fenced if self.has(Fault::SecondWriteBeforeRoll) => vec![Move::RemoveFence],
            Phase::Fenced => vec![Move::Roll],
            Phase::Rolled => vec![Move::RemoveFence, Move::KeepFence],
            Phase::Unrecorded => vec![Move::Append],
            Phase::Idle => {
                let old = each(manager.named & !manager.last);
                old.map(Move::Reseal).chain([Move::Sweep]).collect()
            }
        };
        moves.push(Move::Crash);
        moves
    }

    /// Returns the manager after `step`, unless that is refused or does nothing.
    pub(super) fn after(&mut self, mut manager: Manager, step: Move) -> Option<Manager> {
        let written = manager.written;
        match step {
            Move::Reconcile(record) => {
                return self.drive(manager, self.compare(written, record), Some(record));
            }
            Move::Rotate(reason) => return self.drive(manager, Action::Rotate(reason), None),
            Move::Sweep => {
                let seen = if self.has(Fault::BlindSweep) { manager.last } else { manager.named };
                let unseen = Some(written.deks & !seen).filter(|deks| *deks != 0)?;
                return self.drive(manager, Action::Unreferenced(unseen), None);
            }
            Move::SyncDirectory => manager.settle(written),
            Move::PowerCut => manager.settle(manager.previous?),
            Move::Roll => {
                (manager.phase, manager.hashed) = (Phase::Rolled, manager.named);
                manager.append(written.active());
            }
            Move::RemoveFence => {
                (manager.previous, manager.written.fence) = (Some(written), None);
                manager.phase = Phase::Unrecorded;
            }
            Move::KeepFence => manager.phase = Phase::Unrecorded,
            Move::Append => {
                manager.append(written.active());
                manager.phase = Phase::Idle;
            }
            Move::Reseal(dek) => {
                manager.named &= !dek;
                manager.hashed &= !dek;
            }
            Move::Crash => manager.phase = Phase::Down,
            Move::Start => manager.phase = self.open(manager, written)?,
        }
        Some(manager)
    }

    fn compare(&self, written: Written, record: Record) -> Action {
        let role = |key| written.keys.iter().position(|held| *held == Some(key));
        let [current, pending] =
            record.keys.map(|key| Some(role(key?).map_or(Key::New, Key::Held)));
        Action::Record {
            newer: record.versions.0.cmp(&self.files[written.file].oracle.applied) as i8,
            keys: current.map(|current| Keys { current, pending }),
            rekey: Rekey::NewDek,
            declares: record.leaks > written.leaks,
        }
    }

    fn drive(
        &mut self,
        manager: Manager,
        action: Action,
        record: Option<Record>,
    ) -> Option<Manager> {
        let mut written = manager.written;
        let file = &self.files[written.file];
        let (version, mut leaked) = record.map_or((0, 0), |record| record.versions);
        if self.has(Fault::MissedLeakIgnored) && leaked != version {
            leaked = file.state.leak;
        }
        let (next, effects) = file.apply(action, (version, leaked))?;
        for effect in effects {
            match effect {
                Effect::NewDek(_) => written.deks |= manager.written.active() << 1,
                Effect::DropDek(id) => {
                    written.deks &=
                        !manager.written.select(file.state.deks().map(|dek| dek.id == id));
                }
                Effect::WrapForRecord => written.keys = record.map_or(written.keys, |new| new.keys),
                Effect::StandInClear => written.keys = [None; 2],
            }
        }
        let fenced = next.state.exposes_since(&file.state) && !self.has(Fault::NoFence);
        written.fence = fenced.then_some(true);
        written.leaks = record.map_or(written.leaks, |record| record.leaks);
        written.file = self.files.id(next.named());
        let phase = if fenced { Phase::Fenced } else { Phase::Unrecorded };
        Some(Manager { phase, written, previous: Some(manager.written), ..manager })
    }

    /// Returns the phase in which a start continues, or `None` if it refuses the store.
    fn open(&self, manager: Manager, written: Written) -> Option<Phase> {
        let state = &self.files[written.file].state;
        let doubted = written.select(state.deks().map(|dek| dek.exposed && !state.active.exposed));
        if manager.last & doubted != 0 {
            return (written.fence? || self.has(Fault::FenceNotCompared)).then_some(Phase::Fenced);
        }
        let phase = if written.fence.is_some() { Phase::Rolled } else { Phase::Unrecorded };
        (manager.named & doubted & !manager.hashed == 0).then_some(phase)
    }

    /// Returns the manager's status. Another thread can read it as soon as a write is durable.
    pub(super) fn report(&self, manager: Manager) -> Option<Report> {
        let state = &self.files[manager.written.file].state;
        let early = self.has(Fault::UnlockingReportedAsDone);
        let kek_version = if early { state.applied_version() } else { state.kek_version };
        let durable = manager.previous.is_none() || self.has(Fault::ReportBeforeSync);
        let report = Report { kek_version, exposed: state.any_exposed() };
        (durable && manager.phase != Phase::Down).then_some(report)
    }

    /// Checks everything that a crash could leave on the disk now.
    pub(super) fn check(&self, manager: Manager) {
        for written in manager.on_disk() {
            assert!(manager.named & !written.deks == 0, "the store names a dropped DEK");
            assert!(self.open(manager, written).is_some(), "the genuine store is refused");
            if written.keys[CURRENT].is_none() {
                continue;
            }
            let known = self.files[written.file].oracle.deks.iter();
            let exposed = written.select(known.map(|dek| dek.exposed));
            assert!(exposed & written.active() == 0, "an exposed DEK seals");
            for dek in each(exposed) {
                let mut appended = Manager { written, ..manager };
                appended.append(dek);
                for forged in [appended, Manager { last: manager.last, ..appended }] {
                    assert!(self.open(forged, forged.written).is_none(), "a forgery is accepted");
                }
            }
        }
    }

    pub(super) fn check_rest(&self, manager: Manager, last: Record) {
        let Written { file, keys, deks, .. } = manager.written;
        let oracle = &self.files[file].oracle;
        assert!(manager.is_idle() && deks == 1 && !oracle.waiting, "a rotation is unfinished");
        assert!(keys == last.keys && oracle.applied == last.versions.0, "a record is not applied");
    }
}

//! Managers that follow one lock record, and an operator who throws old unlock keys away once nobody lags.
//!
//! A record reaches a manager at any later time, any number of times or never, and so does a delayed report. Managers
//! crash any number of times. Only the requests are limited ([`Bounds`]).
//!
//! - **Safety.** Whatever a crash leaves opens with a key that the operator still has, and passes [`Driver::check`].
//!   Once nobody lags, no other key opens it, and every declared leak was acted on. Before that, a manager that has not
//!   applied the record still seals under a leaked DEK.
//! - **Liveness.** Once failures and requests stop, every manager ends with the last record and one DEK. The operator
//!   is then told that nobody lags, unless something is still exposed.

use std::rc::Rc;

use nodeseal_testkit::sample::{is_full, is_long};

use super::manager::{Driver, Manager, Move};
use super::operator::{CHANGES, Change, Log, Report};
use super::*;
use crate::key::testing::{Memo, search};

#[derive(Debug, Clone, Copy)]
struct Bounds<const N: usize> {
    /// The number of changes of the lock record.
    changes: usize,
    /// The number of rotations and leaks that an operator requests on each manager directly.
    rotations: [u8; N],
    /// The managers of which one report at a time can be overtaken and repeated. Any report can be lost.
    delays: [bool; N],
}

/// A mistake that is planted to show that the search finds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    NoFence,
    NoPause,
    SecondWriteBeforeRoll,
    FenceNotCompared,
    BlindSweep,
    MissedLeakIgnored,
    ReportBeforeSync,
    UnlockingReportedAsDone,
    OnlyVersionsReported,
    OnlyFirstManagerAsked,
    OldKeysDiscardedAtOnce,
}

/// A manager with its reports and its share of the bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Member {
    manager: Manager,
    reported: Report,
    delayed: Option<Report>,
    rotations: u8,
    delays: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State<const N: usize> {
    log: u16,
    /// The operator's unlock keys, one bit each. A pending key is not among them until it is confirmed.
    kept: u8,
    members: [u32; N],
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Move(Move),
    Report,
    DelayReport,
    DeliverDelayed,
}

#[derive(Debug, Clone, Copy)]
#[expect(dead_code, reason = "a trace prints the fields")]
enum Step {
    Change(Change),
    DiscardOldKeys,
    Manager(usize, Event),
}

type Events = Rc<[(Event, u32)]>;

struct World<const N: usize> {
    bounds: Bounds<N>,
    driver: Driver,
    /// Every possible log, with the changes that lead to others.
    logs: Vec<(Log, Vec<(Change, u16)>)>,
    members: Table<Member>,
    events: Memo<(u16, u32), Events>,
    answers: Memo<(u16, [Report; N]), bool>,
}

impl<const N: usize> World<N> {
    fn new(bounds: Bounds<N>, fault: Option<Fault>) -> Self {
        let driver = Driver { files: Table::default(), fault };
        let (logs, members, events, answers) = Default::default();
        Self { bounds, driver, logs, members, events, answers }
    }

    /// Adds a log and all that continue it.
    fn add(&mut self, log: Log) -> u16 {
        let changes = CHANGES.iter().filter(|_| log.records.len() <= self.bounds.changes);
        let next: Vec<_> =
            changes.filter_map(|&change| Some((change, log.after(change)?))).collect();
        let next = next.into_iter().map(|(change, log)| (change, self.add(log))).collect();
        self.logs.push((log, next));
        u16::try_from(self.logs.len() - 1).unwrap()
    }

    fn log(&self, log: u16) -> &Log {
        &self.logs[usize::from(log)].0
    }

    fn current_key(&self, log: u16) -> u8 {
        self.log(log).last().keys[CURRENT].map_or(0, |key| 1 << key)
    }

    fn nobody_lags(&mut self, state: State<N>) -> bool {
        let reports = state.members.map(|id| self.members[id].reported);
        let asked = if self.driver.has(Fault::OnlyFirstManagerAsked) { 1 } else { N };
        let ask = || self.logs[usize::from(state.log)].0.nobody_lags(&reports[..asked]);
        *self.answers.entry((state.log, reports)).or_insert_with(ask)
    }

    /// Checks a member, and returns what can happen to it.
    fn events(&mut self, log: u16, id: u32) -> Events {
        if let Some(events) = self.events.get(&(log, id)) {
            return Rc::clone(events);
        }
        let member = self.members[id];
        self.driver.check(member.manager);
        let mut moves = self.driver.moves(member.manager);
        if member.manager.is_idle() {
            moves.extend(self.log(log).records.iter().copied().map(Move::Reconcile));
            if member.rotations != 0 {
                moves.extend([Reason::Requested, Reason::Leaked].map(Move::Rotate));
            }
        }
        let mut next = Vec::new();
        for step in moves {
            let Some(manager) = self.driver.after(member.manager, step) else { continue };
            let rotations = member.rotations - u8::from(matches!(step, Move::Rotate(_)));
            next.push((Event::Move(step), Member { manager, rotations, ..member }));
        }
        let is_due = |report: &Report| {
            report.kek_version != member.reported.kek_version
                || *report != member.reported && !self.driver.has(Fault::OnlyVersionsReported)
        };
        if let Some(reported) = self.driver.report(member.manager).filter(is_due) {
            next.push((Event::Report, Member { reported, ..member }));
            if member.delays {
                next.push((Event::DelayReport, Member { delayed: Some(reported), ..member }));
            }
        }
        if let Some(reported) = member.delayed {
            next.push((Event::DeliverDelayed, Member { reported, ..member }));
        }
        let events = next.into_iter().map(|(event, to)| (event, self.members.id(to))).collect();
        Rc::clone(self.events.entry((log, id)).or_insert(events))
    }
}

impl<const N: usize> Space for World<N> {
    type State = State<N>;
    type Step = Step;

    fn firsts(&mut self) -> Vec<State<N>> {
        let first = |mode| {
            let log = self.add(Log::first(mode));
            let file = self.driver.files.id(KeyFile::first(mode));
            let manager = Manager::first(file, self.log(log).last().keys);
            let reported = self.driver.report(manager).unwrap();
            let members = core::array::from_fn(|n| {
                let (rotations, delays) = (self.bounds.rotations[n], self.bounds.delays[n]);
                self.members.id(Member { manager, reported, delayed: None, rotations, delays })
            });
            State { log, kept: self.current_key(log), members }
        };
        [Mode::Clear, Mode::Locked].map(first).into()
    }

    fn steps(&mut self, state: State<N>, steps: &mut Vec<(Step, State<N>)>) {
        let (nobody_lags, last) = (self.nobody_lags(state), self.log(state.log).last());
        for (n, &id) in state.members.iter().enumerate() {
            for written in self.members[id].manager.on_disk() {
                let opens = written.keys[CURRENT].is_none_or(|key| state.kept >> key & 1 == 1);
                assert!(opens, "the operator is locked out");
                let follows = (written.keys, written.leaks) == (last.keys, last.leaks);
                assert!(follows || !nobody_lags, "a lagging manager is not listed");
            }
            for &(event, to) in &*self.events(state.log, id) {
                let mut next = state;
                next.members[n] = to;
                steps.push((Step::Manager(n, event), next));
            }
        }
        for &(change, log) in &self.logs[usize::from(state.log)].1 {
            let kept = state.kept | self.current_key(log);
            steps.push((Step::Change(change), State { log, kept, ..state }));
        }
        if nobody_lags || self.driver.has(Fault::OldKeysDiscardedAtOnce) {
            steps
                .push((Step::DiscardOldKeys, State { kept: self.current_key(state.log), ..state }));
        }
    }

    fn is_work(step: Step) -> bool {
        match step {
            Step::Manager(_, Event::Move(step)) => {
                !matches!(step, Move::Rotate(_) | Move::KeepFence | Move::Crash | Move::PowerCut)
            }
            Step::Manager(_, Event::Report) | Step::DiscardOldKeys => true,
            _ => false,
        }
    }

    fn check_rest(&mut self, state: State<N>) {
        let mut exposed = false;
        for manager in state.members.map(|id| self.members[id].manager) {
            self.driver.check_rest(manager, self.log(state.log).last());
            exposed |= self.driver.files[manager.written.file].oracle.any_exposed();
        }
        assert!(self.nobody_lags(state) != exposed, "the operator never learns the outcome");
    }

    fn describe(&self, state: State<N>) -> String {
        let members = state.members.map(|id| {
            let member = self.members[id];
            format!(
                "\n    {member:?}\n    {:?}",
                self.driver.files[member.manager.written.file].state
            )
        });
        format!("{:?}, kept {:#b}{}", self.log(state.log).last(), state.kept, members.concat())
    }
}

fn check<const N: usize>(bounds: Bounds<N>, at_least: usize) {
    let size = close(World::new(bounds, None));
    println!("{bounds:?}: {size}");
    assert!(size.states >= at_least, "{size}");
}

#[test]
fn two_managers_keep_the_rules_through_crashes_and_lost_messages() {
    check(Bounds { changes: 1, rotations: [1, 0], delays: [true; 2] }, 500_000);
    if is_full() {
        let (changes, at_least) = if is_long() { (3, 100_000_000) } else { (2, 1_000_000) };
        check(Bounds { changes, rotations: [0; 2], delays: [false; 2] }, at_least);
    }
}

#[test]
fn one_manager_keeps_them_through_more_requests() {
    let more = usize::from(is_long());
    check(Bounds { changes: 3 + more, rotations: [0], delays: [false] }, 100_000);
    check(Bounds { changes: 2 + more, rotations: [1], delays: [true] }, 100_000);
    // Enough to fill the key file, so that a record has to wait for a sweep.
    check(Bounds { changes: 1 + more, rotations: [4], delays: [false] }, 50_000);
}

#[test]
fn planted_faults_are_found() {
    for (fault, violation) in [
        (Fault::NoFence, "the genuine store is refused"),
        (Fault::NoPause, "the genuine store is refused"),
        (Fault::SecondWriteBeforeRoll, "the genuine store is refused"),
        (Fault::FenceNotCompared, "a forgery is accepted"),
        (Fault::BlindSweep, "the store names a dropped DEK"),
        (Fault::MissedLeakIgnored, "stores are held"),
        (Fault::ReportBeforeSync, "a lagging manager is not listed"),
        (Fault::UnlockingReportedAsDone, "a lagging manager is not listed"),
        (Fault::OnlyFirstManagerAsked, "a lagging manager is not listed"),
        (Fault::OldKeysDiscardedAtOnce, "the operator is locked out"),
        (Fault::OnlyVersionsReported, "the operator never learns the outcome"),
    ] {
        let changes = if fault == Fault::MissedLeakIgnored { 2 } else { 1 };
        let bounds = Bounds { changes, rotations: [0; 2], delays: [false; 2] };
        let trace = search(World::new(bounds, Some(fault))).unwrap_err();
        assert!(trace.contains(violation), "{fault:?}: {trace}");
    }
}

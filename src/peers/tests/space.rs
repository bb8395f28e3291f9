//! Every state that a manager and its holders can reach: messages are lost, late and repeated, and the manager crashes
//! between any two of its steps, any number of times.
//!
//! The holders, the messages and the cryptography are real ([`Holders`]). The order of the manager's steps is a model
//! of [`maintain`].
//!
//! - **Safety.** Every holder in the slot returns its share, and no fewer than the threshold open it. An older disk and
//!   a removed node get nothing. Each start is counted once, the second raises an alarm, and the fourth needs approval.
//! - **Liveness.** Once failures stop, the manager runs again, and no holder answers for an earlier slot.

use std::collections::BTreeSet;
use std::rc::Rc;

use nodeseal_testkit::sample::{is_full, is_long};

use super::*;
use crate::key::testing::{Memo, Space, Table, close, search};

mod holders;

use holders::Holders;

/// The most holders in a search.
const MOST: usize = 3;

type Set = [bool; MOST];

#[derive(Debug, Clone, Copy)]
struct Bounds {
    holders: usize,
    threshold: u8,
    generations: u8,
    /// The number of different questions for a generation. Further starts repeat the last one.
    starts: u8,
}

/// A mistake that is planted to show that the search finds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    ConfirmBeforeWrite,
    OfferWithoutCurrent,
    TooFewShares,
    NoConfirm,
    ConfirmForgotten,
    AnswerForgotten,
}

/// A start of the manager. Those with the same slot are numbered from 1.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Start {
    generation: u8,
    number: u8,
}

/// A message that was sent. It comes at any time later, any number of times or never.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Sent {
    Offer { current: u8, generation: u8 },
    Confirm(u8),
    Ask(Start),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Manager {
    /// The last epoch of its key file.
    epoch: u8,
    /// The generation in its key file, or 0, with the number of starts since.
    slot: Start,
    /// The holders that the slot lists.
    holders: Set,
    /// The offer or the question whose replies it waits for, and the holders that have replied.
    waits: Option<Sent>,
    replied: Set,
    sent: BTreeSet<Sent>,
}

impl Manager {
    fn waiting_for(&self, waits: Option<Sent>) -> Self {
        let sent = self.sent.iter().copied().chain(waits).collect();
        Self { waits, replied: Set::default(), sent, ..*self }
    }
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Offer,
    GiveUp,
    WriteSlot,
    Confirm,
    Restart,
    Unlock,
    /// A holder gets a message, and its reply is lost or nobody waits for it.
    Deliver(usize, Sent),
    /// A holder gets a message, and its consent reaches the manager.
    Exchange(usize, Sent),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    manager: u32,
    holders: [u32; MOST],
}

struct World {
    bounds: Bounds,
    fault: Option<Fault>,
    holders: Holders,
    managers: Table<Manager>,
    moves: Memo<u32, Rc<[(Step, u32)]>>,
}

impl World {
    fn new(bounds: Bounds, fault: Option<Fault>) -> Self {
        let holders = Holders::new(bounds, fault);
        Self { bounds, fault, holders, managers: Table::default(), moves: Memo::default() }
    }

    /// Returns the steps from a state of the manager, and what they make of it.
    fn moves(&mut self, id: u32) -> Rc<[(Step, u32)]> {
        if let Some(moves) = self.moves.get(&id) {
            return Rc::clone(moves);
        }
        let now = self.managers[id].clone();
        let mut next = self.own_moves(&now);
        for to in 0..self.bounds.holders {
            next.extend(now.sent.iter().map(|sent| (Step::Deliver(to, *sent), now.clone())));
            let asked = now.waits.filter(|sent| now.holders[to] || !matches!(sent, Sent::Ask(_)));
            let mut heard = now.clone();
            heard.replied[to] = true;
            next.extend(asked.map(|sent| (Step::Exchange(to, sent), heard)));
        }
        let moves = next.into_iter().map(|(step, to)| (step, self.managers.id(to))).collect();
        Rc::clone(self.moves.entry(id).or_insert(moves))
    }

    fn own_moves(&mut self, now: &Manager) -> Vec<(Step, Manager)> {
        let has = |fault| self.fault == Some(fault);
        let enough = now.replied.map(u8::from).iter().sum::<u8>() >= self.bounds.threshold;
        let (idle, current) = (now.waiting_for(None), now.slot.generation);
        let confirm = |generation| {
            let mut next = now.clone();
            next.sent.insert(Sent::Confirm(generation));
            (Step::Confirm, next)
        };
        let mut next = Vec::new();
        match now.waits {
            Some(Sent::Offer { generation, .. }) => {
                if enough || has(Fault::TooFewShares) {
                    let slot = Start { generation, number: 0 };
                    next.push((
                        Step::WriteSlot,
                        Manager { slot, holders: now.replied, ..idle.clone() },
                    ));
                }
                next.extend(
                    (enough && has(Fault::ConfirmBeforeWrite)).then(|| confirm(generation)),
                );
                next.push((Step::GiveUp, idle));
            }
            Some(_) => {
                let opens = self.holders.opens(now.slot, now.replied);
                assert!(opens == enough, "the threshold does not decide whether the slot opens");
                next.extend(opens.then_some((Step::Unlock, idle)));
            }
            None => {
                // After a start the slot is replaced instead.
                if current != 0 && now.slot.number == 0 && !has(Fault::NoConfirm) {
                    next.push(confirm(current));
                }
                if now.epoch < self.bounds.generations {
                    let current = if has(Fault::OfferWithoutCurrent) { 0 } else { current };
                    let epoch = now.epoch + 1;
                    let offer = Sent::Offer { current, generation: epoch };
                    next.push((Step::Offer, Manager { epoch, ..now.waiting_for(Some(offer)) }));
                }
            }
        }
        if current != 0 {
            let slot = self.next_start(now.slot);
            next.push((Step::Restart, Manager { slot, ..now.waiting_for(Some(Sent::Ask(slot))) }));
        }
        next
    }

    fn next_start(&self, last: Start) -> Start {
        Start { number: self.bounds.starts.min(last.number + 1), ..last }
    }
}

impl Space for World {
    type State = State;
    type Step = Step;

    fn firsts(&mut self) -> Vec<State> {
        let holders = core::array::from_fn(|holder| self.holders.first(holder));
        vec![State { manager: self.managers.id(Manager::default()), holders }]
    }

    fn steps(&mut self, state: State, steps: &mut Vec<(Step, State)>) {
        let Manager { slot, holders, .. } = self.managers[state.manager];
        let ask = Sent::Ask(self.next_start(slot));
        for holder in (0..MOST).filter(|holder| holders[*holder]) {
            assert!(
                self.holders.deliver(state.holders[holder], ask).1,
                "a share of the slot is lost"
            );
        }
        for &(step, manager) in &*self.moves(state.manager) {
            let (mut holders, mut accepted) = (state.holders, true);
            if let Step::Deliver(to, sent) | Step::Exchange(to, sent) = step {
                (holders[to], accepted) = self.holders.deliver(holders[to], sent);
            }
            if accepted || matches!(step, Step::Deliver(..)) {
                steps.push((step, State { manager, holders }));
            }
        }
    }

    fn is_work(step: Step) -> bool {
        match step {
            Step::Deliver(_, sent) => matches!(sent, Sent::Confirm(_)),
            _ => !matches!(step, Step::Offer | Step::GiveUp | Step::Restart),
        }
    }

    fn check_rest(&mut self, state: State) {
        let Manager { slot, waits, .. } = self.managers[state.manager];
        assert!(waits.is_none(), "the manager waits forever");
        // After a start, only the next generation is confirmed.
        for generation in (1..slot.generation).filter(|_| slot.number == 0) {
            for holder in &state.holders[..self.bounds.holders] {
                let ask = Sent::Ask(Start { generation, number: 1 });
                assert!(!self.holders.deliver(*holder, ask).1, "an earlier slot stays usable");
            }
        }
    }

    fn describe(&self, state: State) -> String {
        format!("{:?}", self.managers[state.manager])
    }
}

fn check(bounds: Bounds, at_least: usize) {
    let size = close(World::new(bounds, None));
    println!("{bounds:?}: {size}");
    assert!(size.states >= at_least, "{size}");
}

#[test]
fn no_crash_and_no_lost_message_locks_a_manager_out() {
    check(Bounds { holders: 1, threshold: 1, generations: 1, starts: 4 }, 500);
    check(Bounds { holders: 2, threshold: 1, generations: 2, starts: 2 }, 100_000);
    if is_full() {
        check(Bounds { holders: 3, threshold: 2, generations: 3, starts: 1 }, 1_000_000);
        let generations = if is_long() { 3 } else { 2 };
        check(Bounds { holders: 3, threshold: 1, generations, starts: 1 }, 100_000);
    }
    if is_long() {
        check(Bounds { holders: 3, threshold: 2, generations: 4, starts: 1 }, 10_000_000);
        check(Bounds { holders: 2, threshold: 1, generations: 4, starts: 2 }, 100_000_000);
    }
}

#[test]
fn planted_faults_are_found() {
    for (fault, violation) in [
        (Fault::ConfirmBeforeWrite, "a share of the slot is lost"),
        (Fault::OfferWithoutCurrent, "a share of the slot is lost"),
        (Fault::TooFewShares, "the manager waits forever"),
        (Fault::NoConfirm, "an earlier slot stays usable"),
        (Fault::ConfirmForgotten, "an older disk gets a share"),
        (Fault::AnswerForgotten, "is miscounted"),
    ] {
        let bounds = Bounds { holders: 2, threshold: 1, generations: 2, starts: 1 };
        let trace = search(World::new(bounds, Some(fault))).unwrap_err();
        assert!(trace.contains(violation), "{fault:?}: {trace}");
    }
}

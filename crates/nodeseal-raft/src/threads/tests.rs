//! The budget, the shortages and their signals, without an engine.
#![allow(clippy::unwrap_used, reason = "a test says that it failed by panicking")]

use std::io;
use std::sync::Arc;

use futures_util::FutureExt;
use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, Protector, Store};

use super::{Budget, Shortages, Signals};

const MIB: usize = 1 << 20;

/// Returns the signals of a manager whose pauses end at the next poll.
fn managed() -> Arc<Signals> {
    let signals = Arc::<Signals>::default();
    signals.begin(|_| Box::pin(tokio::task::yield_now()));
    signals
}

fn was_poked(signals: &Signals) -> bool {
    signals.poked().now_or_never().is_some()
}

/// Returns the number of pauses for which an append waits, up to ten.
fn pauses(budget: &Budget, bytes: usize) -> usize {
    let mut append = Box::pin(budget.spend(bytes));
    (0..10).take_while(|_| (&mut append).now_or_never().is_none()).count()
}

fn store() -> Store {
    let disk = Arc::new(SimFs::new());
    let (at, me) = (|path| Location::on(disk.clone(), path), Identity::new("prod", "m1").unwrap());
    let keyring = Keyring::create(at("/keys"), &me, Protector::none(), &[]).unwrap();
    Store::create(at("/raft"), &keyring, Options::new("raft").prepare_ahead(false)).unwrap()
}

#[test]
fn proposals_are_admitted_until_those_under_way_use_the_budget_up() {
    let signals = managed();
    let budget = Budget::new(Arc::clone(&signals));
    budget.set(100);
    let under_way = [budget.admit(60), budget.admit(40)];
    assert!(under_way.iter().all(Option::is_some) && budget.admit(1).is_none());
    drop(under_way);
    assert!(budget.admit(1).is_some());
    budget.set(0);
    assert!(budget.admit(1).is_none());
    signals.end();
    assert!(budget.admit(1).is_some(), "a stop ends the wait");
}

#[test]
fn an_append_far_beyond_the_budget_waits_for_the_work_that_can_make_room() {
    let signals = managed();
    let budget = Budget::new(Arc::clone(&signals));
    budget.set(MIB as u64 + 100);
    assert_eq!((pauses(&budget, 10), was_poked(&signals)), (0, false));
    assert_eq!((pauses(&budget, 2 * MIB), was_poked(&signals)), (0, true));
    // This forgives nothing.
    budget.set(0);
    assert_eq!(pauses(&budget, MIB + MIB / 2), 1);
    let work = budget.work();
    assert_eq!(pauses(&budget, 1), 10);
    drop(work);
    assert_eq!(pauses(&budget, 1), 1);
    let _work = budget.work();
    signals.end();
    assert_eq!(pauses(&budget, 1), 0);
}

#[test]
fn what_is_given_up_stays_given_up() {
    let budget = Budget::new(managed());
    [7, 3].into_iter().for_each(|index| budget.give_up(index));
    assert_eq!(budget.given_up(), 7);
}

#[test]
fn a_call_waits_for_space_only_under_a_manager_that_bounds_the_log() {
    let (store, full) = (store(), || io::Error::from(io::ErrorKind::StorageFull));
    let [bare, signals] = [Arc::default(), managed()];
    let [bare, shortages] = [bare, Arc::clone(&signals)].map(Shortages::new);
    assert!(!shortages.repeats(&store, &full()));
    [&bare, &shortages].into_iter().for_each(Shortages::note_bounded);
    assert!(shortages.repeats(&store, &full()) && !bare.repeats(&store, &full()));
    assert!(!shortages.repeats(&store, &io::Error::other("broken")));
    signals.end();
    assert!(!shortages.repeats(&store, &full()));
}

#[tokio::test]
async fn a_shortage_lasts_for_as_long_as_any_call_waits() {
    let (store, signals) = (store(), managed());
    let shortages = Shortages::new(Arc::clone(&signals));
    shortages.note_bounded();
    let [mut first, mut second] = [(); 2].map(|()| shortages.patience(&store));
    for _ in 0..2 {
        first.after(io::ErrorKind::StorageFull.into()).await.unwrap();
    }
    second.after(io::ErrorKind::StorageFull.into()).await.unwrap();
    drop(first);
    assert!(shortages.cause().is_some() && was_poked(&signals));
    drop(second);
    assert!(shortages.cause().is_none() && was_poked(&signals));

    let mut errors = [io::ErrorKind::StorageFull, io::ErrorKind::Other].into_iter();
    let step = || errors.next().map_or(Ok(()), |kind| Err(nodeseal::Error::Stream(kind.into())));
    assert!(shortages.patience(&store).blocking(step).is_err() && errors.next().is_none());
}

#[test]
fn a_snapshot_that_did_not_fit_puts_the_next_off() {
    let shortages = Shortages::new(managed());
    assert!(!shortages.puts_off_snapshots());
    shortages.put_off_snapshots();
    assert!(shortages.puts_off_snapshots());
}

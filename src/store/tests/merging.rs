//! Changes that wait in the queue together have the results that they would have one by one.

use std::sync::mpsc::channel;

use super::faulty::{BROKEN, Faulty, io_kind};
use super::gate::returns;
use super::rescue::accepting;
use super::*;

/// Queues `changes` while the writing thread is busy, so that it finds them all at once.
fn together(store: &Store, changes: impl IntoIterator<Item = Change>) -> Vec<Result<()>> {
    let ((enter, entered), (leave, left)) = (channel(), channel());
    let busy = store.queue_with(move |_| {
        enter.send(()).unwrap();
        left.recv().unwrap();
        Err(Misuse::State("nothing to write").into())
    });
    entered.recv().unwrap();
    let queued: Vec<_> = changes.into_iter().map(|change| store.queue(change)).collect();
    leave.send(()).unwrap();
    busy.wait().unwrap_err();
    queued.into_iter().map(Queued::wait).collect()
}

fn committing(index: u64, committed: LogId) -> Change {
    let mut change = entries(index..=index, 1);
    change.committed(committed);
    change
}

fn vote(vote: &[u8]) -> Change {
    change(|c| c.vote(vote))
}

#[test]
fn two_changes_have_the_same_results_together_as_in_order() {
    let (base, _keyring, store) = fresh();
    store.apply(entries(1..=3, 1)).unwrap();
    store.apply(committing(4, id(2, 1))).unwrap();
    // An override, so that there is one to clear.
    let base = base.after_kill();
    base.remove(Path::new("/raft/store.high-water")).unwrap();
    drop(accepting(&base, &[Accept::HighWater]).unwrap());

    let pairs: &[fn() -> [Change; 2]] = &[
        || [entries(5..=5, 1), entries(7..=7, 1)],
        || [entries(5..=5, 1), entries(5..=5, 2)],
        || [entries(5..=5, 1), change(|c| c.truncate(4))],
        || [change(|c| c.truncate(4)), entries(5..=5, 1)],
        || [entries(5..=5, 1), change(|c| c.purge(id(2, 1)))],
        || [entries(5..=5, 1), change(|c| c.restart_after(id(20, 1)))],
        || [entries(5..=5, 1), change(Change::clear_accepted)],
        || [entries(5..=5, 1), change(|c| c.put_meta("name", b"value"))],
        || [change(|c| c.put_meta("name", b"value")), entries(5..=5, 1)],
        || [entries(5..=5, 1), change(|c| c.committed(id(9, 1)))],
        || [change(|c| c.committed(id(5, 1))), entries(5..=5, 1)],
        || [committing(5, id(5, 9)), committing(6, id(6, 1))],
        || [committing(5, id(5, 1)), committing(6, id(6, 1))],
        || [committing(5, id(5, 1)), committing(6, id(3, 1))],
        || [committing(5, id(5, 1)), entries(6..=6, 1)],
        || [vote(&[7; 4001]), vote(b"second")],
        || [vote(b"first"), vote(&[7; 4001])],
        || [vote(b"first"), vote(b"second")],
    ];
    for (n, pair) in pairs.iter().enumerate() {
        let [merged, in_order] = [true, false].map(|queued| {
            let (_keyring, store) = reopen(&base.after_kill()).unwrap();
            let results = if queued {
                together(&store, pair())
            } else {
                pair().map(|change| store.apply(change)).into()
            };
            let meta = store.meta("name").map(|value| value.expose().to_vec());
            let state = LogState { sequence: 0, ..store.state() };
            (format!("{results:?}"), state, all(&store).unwrap(), meta, store.accepted())
        });
        assert_eq!(merged, in_order, "pair {n}");
    }
}

#[test]
fn commits_and_votes_share_a_write_with_up_to_1_mib_of_entries() {
    let large = |index| {
        let mut change = Change::new();
        change.push(id(index, 1), |out| out.extend_from_slice(&vec![7; 600_000])).unwrap();
        change
    };
    for (changes, writes) in [
        (vec![committing(1, id(1, 1)), vote(&[7; 4000]), committing(2, id(2, 1))], 1),
        // The second commit has no effect, because it does not advance.
        (vec![committing(1, id(1, 1)), committing(2, id(1, 9))], 1),
        (vec![large(1), entries(2..=2, 1), large(3)], 2),
    ] {
        let (_disk, _keyring, store) = fresh();
        let before = store.stats().changes;
        together(&store, changes).into_iter().for_each(Result::unwrap);
        assert_eq!(store.stats().changes - before, writes);
    }
}

#[test]
fn the_first_change_of_a_failed_write_gets_the_cause() {
    let (fs, _keyring, store) = Faulty::fresh();
    fs.fail("write", ".wal", 0, BROKEN);
    let mut results = together(&store, [entries(1..=1, 1), entries(2..=2, 1)]);
    assert!(matches!(results.pop(), Some(Err(Error::Poisoned))));
    assert_eq!(io_kind(results.pop().unwrap()), Some(BROKEN));
}

#[test]
fn a_change_that_is_lost_to_a_panic_fails() {
    let (fs, _keyring, store) = Faulty::fresh();
    fs.before("write", ".wal", || panic!("as a test does"));
    let queued = store.queue(entries(1..=1, 1));
    assert!(matches!(returns("the wait", || queued.wait()), Err(Error::Poisoned)));
}

#[test]
fn a_job_runs_with_a_handle_to_the_store() {
    let (_disk, _keyring, store) = fresh();
    let (tell, told) = channel();
    store.run(move |store| tell.send(store.apply(entries(1..=2, 1))).unwrap());
    told.recv().unwrap().unwrap();
    assert_eq!(all(&store).unwrap(), ids(1..=2, 1));
}

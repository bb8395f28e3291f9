//! A log that begins with entry 0 behaves like one that begins with entry 1, although [`LogId::START`] has index 0 too.

use nodeseal_testkit::sample::extent;
use proptest::prelude::*;

use super::*;

/// An entry, as its distance from the log's first index and its term.
type Entry = (u64, u64);

/// A change that may well be invalid.
#[derive(Debug, Clone)]
struct Step {
    truncate: Option<u64>,
    append: Option<(Entry, u64)>,
    commit: Option<Entry>,
    purge: Option<Entry>,
    restart: Option<Entry>,
    /// The inner `None` is a snapshot that covers nothing.
    snapshot: Option<Option<Entry>>,
    reopen: bool,
}

fn step() -> impl Strategy<Value = Step> {
    use prop::option::weighted;
    let entry = || (prop_oneof![2 => Just(0), 1 => 0..3_u64], 1..3_u64);
    let parts = (
        weighted(0.15, 0..3_u64),
        weighted(0.4, (entry(), 1..3_u64)),
        weighted(0.2, entry()),
        weighted(0.2, entry()),
        weighted(0.1, entry()),
        weighted(0.3, weighted(0.9, entry())),
        prop::bool::weighted(0.2),
    );
    parts.prop_map(|(truncate, append, commit, purge, restart, snapshot, reopen)| Step {
        truncate,
        append,
        commit,
        purge,
        restart,
        snapshot,
        reopen,
    })
}

/// Returns the result of each step and the log after it, with indexes relative to `first`. Unless `may_skip`
/// is set, an empty log begins at `first` or after its snapshot.
fn run(first: u64, steps: &[Step], may_skip: bool) -> Vec<String> {
    let (disk, keyring, mut store) = fresh();
    let absolute = |(distance, term): Entry| id(first + distance, term);
    let relative = |id: LogId| (id != LogId::START).then(|| (id.index - first, id.era.get()));
    let mut seen = Vec::new();
    for step in steps {
        let mut change = Change::new();
        if let Some(((distance, term), count)) = step.append {
            let from = first + distance;
            let covered = step.snapshot.or(store.snapshot_at().map(relative)).flatten();
            let follows = covered.is_some_and(|(last, _)| last + 1 == distance);
            let is_empty = store.state().last == LogId::START || step.truncate == Some(0);
            if may_skip || distance == 0 || follows || !is_empty {
                change = entries(from..from + count, term);
            }
        }
        change.truncate = step.truncate.map(|distance| first + distance);
        change.committed = step.commit.map(absolute);
        change.purge = step.purge.map(absolute);
        change.restart = step.restart.map(absolute);
        let before = all(&store).unwrap();
        let done = match step.snapshot.map(|at| at.map_or(LogId::START, absolute)) {
            Some(at) => store.install(take_snapshot(&store, at, b""), change),
            None => store.apply(change),
        };
        let (state, held) = (store.state(), all(&store).unwrap());
        if step.truncate.is_none() && before.first().is_some_and(|id| id.index > state.purged.index)
        {
            assert!(held.starts_with(&before), "{before:?} became {held:?}");
        }
        if step.reopen {
            drop(store);
            store = Store::open(place(&disk), &keyring, options()).unwrap();
            assert_eq!((store.state().last, &all(&store).unwrap()), (state.last, &held));
        }
        let marks = [state.purged, state.committed, state.last].map(relative);
        let held: Vec<_> = held.into_iter().map(relative).collect();
        let snapshot = store.snapshot_at().map(relative);
        seen.push(format!("{:?} {marks:?} {held:?} {snapshot:?}", done.map_err(|e| e.kind())));
    }
    seen
}

proptest! {
    #![proptest_config(ProptestConfig { cases: extent(100, 1000), ..ProptestConfig::default() })]

    #[test]
    fn the_first_index_makes_no_difference(steps in prop::collection::vec(step(), 1..7)) {
        prop_assert_eq!(run(0, &steps, false), run(1, &steps, false));
    }

    #[test]
    fn a_log_keeps_its_entries_wherever_it_begins(steps in prop::collection::vec(step(), 1..7)) {
        run(0, &steps, true);
    }
}

#[test]
fn a_purge_just_before_the_first_entry_removes_nothing() {
    for first in [1, 7] {
        let (_disk, _keyring, store) = fresh();
        store.apply(entries(first..first + 3, 1)).unwrap();
        let at = id(first - 1, 1);
        store.install(take_snapshot(&store, at, b""), change(|c| c.purge(at))).unwrap();
        assert_eq!(all(&store).unwrap(), ids(first..first + 3, 1));
    }
}

/// The store would not open again.
#[test]
fn a_snapshot_that_covers_nothing_allows_no_purge() {
    for first in [0, 1] {
        let (_disk, _keyring, store) = fresh();
        store.install(take_snapshot(&store, LogId::START, b""), entries([first], 1)).unwrap();
        store.apply(change(|c| c.committed(id(first, 1)).purge(id(first, 1)))).unwrap_err();
    }
}

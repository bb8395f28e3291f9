//! Tests a store with few file descriptors.

use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::path::Path;
use std::process::Command;

use nodeseal::store::Options;
use nodeseal::{Keyring, Reason, Store};
use nodeseal_testkit::sample::extent;

use crate::small_disk::log::{Node, holds, id, payload};

const DIR: &str = "NODESEAL_DESCRIPTORS_DIR";

fn entries() -> u64 {
    extent(1000, 3000)
}

fn options<'a>() -> Options<'a> {
    Options::new("raft").segment_size(4 << 10)
}

/// Appends everything, and waits now and then.
fn fill(store: &Store) {
    let mut pending = None;
    for index in 1..=entries() {
        let mut change = store.change();
        change.push(id(index), |out| out.extend_from_slice(&payload(index))).unwrap();
        if index > 1 {
            change.committed(id(index - 1));
        }
        pending = Some(store.write(change).unwrap());
    }
    pending.unwrap().wait().unwrap();
}

fn rotate(keyring: &Keyring, store: &Store) {
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    let mut rotation = store.rotation().rate(u64::MAX);
    assert!(rotation.run(|_| ControlFlow::Continue(())).unwrap());
    assert_eq!(keyring.status().deks.len(), 1);
}

/// The process that may have 64 files open.
fn with_few(dir: &Path) {
    let (keyring, store) = Node::on(dir).create(options());
    fill(&store);
    holds(&store, 1, entries());
    rotate(&keyring, &store);
    drop((keyring, store));
    let threads = NonZeroUsize::new(4).unwrap();
    let (_keyring, store) = Node::on(dir).open(options().verify(|_| {}).threads(threads));
    holds(&store, 1, entries());
    for index in [1, entries() / 2, entries()] {
        assert_eq!(store.entry(index).unwrap().unwrap().1.expose(), payload(index));
    }
}

/// Runs a test again, in a process that may have 64 files open, and returns its directory.
fn in_child(test: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let out = Command::new("sh")
        .args(["-c", "ulimit -n 64 && exec \"$0\" \"$@\""])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", &format!("small_disk::descriptors::{test}"), "--nocapture"])
        .env(DIR, dir.path())
        .output()
        .unwrap();
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    assert!(String::from_utf8_lossy(&out.stdout).contains(" 1 passed"), "{out:?}");
    dir
}

#[test]
fn a_long_log_needs_few_open_files() {
    if let Some(dir) = std::env::var_os(DIR) {
        return with_few(Path::new(&dir));
    }
    let dir = in_child("a_long_log_needs_few_open_files");
    let names = std::fs::read_dir(dir.path().join("raft")).unwrap();
    let segments = names
        .filter(|name| name.as_ref().unwrap().path().extension().is_some_and(|ext| ext == "wal"));
    assert!(segments.count() > extent(64, 200), "more segments than files that may be open");
}

#[test]
#[cfg(feature = "cluster")]
fn a_passing_lack_of_descriptors_poisons_nothing() {
    use nodeseal::audit::{Action, Event, Sink};
    use nodeseal::audit_file::{AuditKey, FileSink};
    use nodeseal::time::Time;

    use crate::small_disk::log::append;

    let Some(dir) = std::env::var_os(DIR) else {
        return drop(in_child("a_passing_lack_of_descriptors_poisons_nothing"));
    };
    for (free, prepares) in (0..4).flat_map(|free| [(free, false), (free, true)]) {
        let dir = Path::new(&dir).join(format!("{free}-{prepares}"));
        let (keyring, store) = Node::on(&dir).create(options().prepare_ahead(prepares));
        let audit = FileSink::create(dir.join("audit"), &AuditKey::generate().unwrap())
            .unwrap()
            .rotate_at(1);
        let steps: [&dyn Fn() -> nodeseal::Result<()>; 5] = [
            &|| (0..12).try_for_each(|_| append(&store).map(drop)),
            &|| {
                store.install(
                    store.write_snapshot()?.finish(store.state().last, &[])?,
                    store.change(),
                )
            },
            &|| keyring.rotate_dek(Reason::Leaked).map(drop),
            &|| store.rotation().rate(u64::MAX).run(|_| ControlFlow::Continue(())).map(drop),
            &|| {
                (0..2)
                    .try_for_each(|_| audit.record(&Event::new(Action::PayloadOpened, Time::now())))
            },
        ];
        for (n, step) in steps.iter().enumerate() {
            let mut taken =
                Vec::from_iter(std::iter::from_fn(|| std::fs::File::open("/dev/null").ok()));
            taken.truncate(taken.len() - free);
            let starved = step();
            drop(taken);
            step()
                .unwrap_or_else(|error| panic!("{free} free, step {n}: {error} after {starved:?}"));
        }
        let last = store.state().last.index;
        drop((store, keyring));
        holds(&Node::on(&dir).open(options()).1, 1, last);
    }
}

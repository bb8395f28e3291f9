//! Backups during appends, truncations, snapshots and rotations, against a model.

use core::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread;

use super::*;
use crate::key::Reason;

impl Held {
    /// Makes change number `step` to the model, and to the store if there is one.
    fn step(&mut self, step: u64, store: Option<&Store>) {
        let (mut change, tag) = (Change::new(), step.to_le_bytes());
        change.vote(&tag).put_meta("a", &tag);
        (self.vote, self.meta) = (tag.to_vec(), [("a", tag.to_vec())].into());
        if step.is_multiple_of(7) {
            let (at, contents) = (self.last, tag.repeat(9000));
            change.purge(at);
            store
                .into_iter()
                .zip([change])
                .for_each(|(store, it)| install(store, at, &contents, it));
            (self.purged, self.committed, self.entries) = (at, at, Vec::new());
            self.snapshot = Some((at, b"members".to_vec(), contents));
            return;
        }
        if step.is_multiple_of(3) && self.entries.pop().is_some() {
            // The same ids come back with other contents.
            change.truncate(self.last.index);
            self.last.index -= 1;
        }
        for _ in 0..3 {
            self.last = id(self.last.index + 1, step / 7 + 1);
            change.push(self.last, |out| out.extend_from_slice(&tag.repeat(200))).unwrap();
            self.entries.push((self.last, tag.repeat(200)));
        }
        self.committed = id(self.last.index - 2, step / 7 + 1);
        change.committed(self.committed);
        store.into_iter().zip([change]).for_each(|(store, it)| store.apply(it).unwrap());
    }
}

/// Ends the other threads, even if this one panics.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

#[test]
fn a_backup_is_of_one_moment_during_the_call() {
    let disk = SimFs::new();
    let store = create(&disk, Protector::none());
    let (done, rotations, stop) = (AtomicU64::new(1), AtomicU64::new(0), AtomicBool::new(false));
    let mut model = Held::default();
    model.step(1, Some(&store));
    let mut written = model.clone();
    thread::scope(|scope| {
        scope.spawn(|| {
            let _stop = Stop(&stop);
            for step in (2..).take_while(|_| !stop.load(SeqCst)) {
                written.step(step, Some(&store));
                done.store(step, SeqCst);
            }
        });
        scope.spawn(|| {
            let _stop = Stop(&stop);
            while !stop.load(SeqCst) {
                let _ = store.keyring().rotate_dek(Reason::Requested).unwrap();
                store.rotation().rate(u64::MAX).run(|_| ControlFlow::Continue(())).unwrap();
                rotations.fetch_add(1, SeqCst);
            }
        });
        let (_stop, mut step) = (Stop(&stop), 1);
        for round in 0.. {
            let is_enough = round >= 30 && step >= 100 && rotations.load(SeqCst) >= 5;
            if is_enough || stop.load(SeqCst) {
                break;
            }
            let before = done.load(SeqCst);
            // The attempt of last resort is otherwise rare.
            let made = if round % 3 == 0 {
                store
                    .write_backup(Path::new(PATH), Default::default(), true, |_| {
                        Ok(Previous::Replaced)
                    })
                    .map(|(info, _)| info)
            } else {
                store.backup(PATH)
            };
            made.unwrap();
            let (after, found) = (done.load(SeqCst), restored(&disk));
            let at = u64::from_le_bytes(found.vote.clone().try_into().unwrap());
            assert!((before..=after + 1).contains(&at), "{before} {at} {after}");
            (step + 1..=at).for_each(|step| model.step(step, None));
            step = at;
            assert!(found == model, "step {step}");
        }
    });
}

/// Writes a moment after `change`, and returns `true` if it restores the store from before.
fn overtaken_by(change: fn(&Store)) -> Result<bool> {
    let disk = SimFs::new();
    let store = filled(&disk, Protector::none());
    let (held, moment) = (Held::by(&store), Moment::of(&store, false)?);
    change(&store);
    let keys = store.keyring().for_backup(None, file::KEYSPACE, false)?.ok_or(Error::WrongKey)?;
    let facts = format!("{MAGIC} 1\nname a\nstore {:032}\nsequence 1\nindex 6\ntime 0\n", 0);
    file::write(
        (&disk, Path::new(PATH)),
        None,
        &facts,
        keys,
        |out| moment.write(out),
        || Ok(Previous::Replaced),
    )?;
    Ok(restored(&disk) == held)
}

#[test]
fn a_moment_outlasts_a_change_or_fails() {
    let outlasted = overtaken_by(|store| {
        append(store, [id(7, 3)], 8);
        install(store, id(5, 2), b"later", Change::new());
        let _ = store.keyring().rotate_dek(Reason::Requested).unwrap();
        assert!(store.rotation().rate(u64::MAX).run(|_| ControlFlow::Continue(())).unwrap());
    });
    assert!(outlasted.unwrap());
    let purged = overtaken_by(|store| apply(store, |it| it.purge(id(3, 2))));
    assert!(matches!(purged, Err(Error::Compacted { .. })));
    let rewritten = overtaken_by(|store| {
        apply(store, |it| it.truncate(6));
        append(store, [id(6, 3)], 8);
    });
    assert!(matches!(rewritten, Err(Error::Truncated { .. })));
}

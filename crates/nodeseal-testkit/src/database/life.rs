//! The rules that show only while nodes work side by side.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak, mpsc};
use std::thread;
use std::time::Duration;

use nodeseal::data_keys::{
    DataKeysError, Database, DatabaseDuty, KEYS, KeyChange, Permit, SharedKeys, StartOptions,
};
use nodeseal::secret::SecretKey;
use nodeseal::{DataKeys, Error, UnlockKey};

use super::{SECRETS, Subject, TENANTS};

const PAUSE: Duration = Duration::from_millis(20);
const WRITERS: u16 = 4;

/// For each row, its last acknowledged value and the later ones.
type Written = BTreeMap<Vec<u8>, Vec<[u8; 8]>>;

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|key| key.fill(byte)))
}

fn node<S: Subject>(subject: &S) -> SharedKeys<S::Database> {
    let options = StartOptions::new("prod").key(key(3)).key(key(2)).key(key(1));
    let options = options.tenants(TENANTS).max_age(PAUSE * 5);
    subject.block_on(SharedKeys::start(subject.connect(), options)).unwrap()
}

pub(super) fn transactions(subject: &impl Subject) {
    let (writer, changer, id) = (node(subject), node(subject), subject.id(1));
    subject.block_on(writer.create_tenant(&id)).unwrap();
    let (tenant, its_changer) = (writer.tenant(&id), changer.tenant(&id));
    for (writer, changer) in [(&writer, &changer), (&tenant, &changer), (&tenant, &its_changer)] {
        let ((sender, changed), mut is_overtaken) = (mpsc::channel(), false);
        let rotate = || {
            sender.send(subject.block_on(changer.change(KeyChange::Rotate)).map(|()| true).unwrap())
        };
        let is_committed = thread::scope(|scope| {
            subject.put_in_transaction(writer, &id, b"late", &mut || {
                scope.spawn(rotate);
                // With locks, the change waits for this commit.
                is_overtaken = changed.recv_timeout(Duration::from_secs(1)).is_ok();
            })
        });
        assert!(!(is_committed && is_overtaken), "a transaction committed after a key change");
        assert!(subject.put_in_transaction(writer, &id, b"value", &mut || {}));
        assert_eq!(subject.block_on(writer.get(SECRETS, &id)).unwrap().unwrap().expose(), b"value");
    }
    subject.block_on(changer.create_tenant(subject.id(2))).unwrap();
    let put = subject.block_on(changer.tenant(subject.id(2)).put(SECRETS, &id, b"other"));
    assert!(matches!(put, Err(Error::DataKeys(DataKeysError::Foreign))), "{put:?}");
}

pub(super) fn without_faults(subject: &impl Subject) {
    life_cycle(subject, 0, || {});
}

/// Takes an empty database through rotations, a new unlock key, a leak and destructions beside four writers, for as
/// long as `faults` runs. That may kill and restart servers: a step is repeated after an error of the database. It
/// panics unless every acknowledged row opens at the end.
pub fn check_under_faults(subject: &impl Subject, faults: impl FnOnce() + Send) {
    assert!(super::rows::is_empty(subject), "the database under test must be empty");
    life_cycle(subject, 3000, faults);
}

fn life_cycle<S: Subject>(subject: &S, repeats: u32, faults: impl FnOnce() + Send) {
    let first_starts = thread::scope(|scope| {
        let starts: Vec<_> = (0..WRITERS).map(|_| scope.spawn(|| node(subject))).collect();
        starts.into_iter().map(|start| start.join().unwrap()).collect::<Vec<_>>()
    });
    let (operator, tenant) = (Operator { subject, keys: node(subject), repeats }, subject.id(0));
    subject.block_on(operator.keys.create_tenant(&tenant)).unwrap();
    let acknowledged = [const { AtomicU64::new(0) }; WRITERS as usize];
    let written = thread::scope(|scope| {
        // The writers also end if this thread panics.
        let running = Arc::new(());
        let writers = (0..).zip(first_starts).zip(&acknowledged).map(|((n, keys), count)| {
            let (keys, running) =
                (if n < 2 { keys } else { keys.tenant(&tenant) }, Arc::downgrade(&running));
            scope.spawn(move || write(subject, &keys, n, count, &running))
        });
        let (writers, faults) = (writers.collect::<Vec<_>>(), scope.spawn(faults));
        for round in (0..).take_while(|round| *round < 4 || !faults.is_finished()) {
            for count in &acknowledged {
                let before = count.load(Relaxed);
                let waits = (0..6000).take_while(|_| count.load(Relaxed) == before);
                assert!(
                    waits.inspect(|_| thread::sleep(PAUSE)).count() < 6000,
                    "a writer is stuck"
                );
            }
            operator.renew(round);
        }
        drop(running);
        writers.into_iter().map(|writer| writer.join().unwrap()).collect::<Vec<_>>()
    });

    let db = subject.connect();
    let get = |label, id: &[u8]| {
        operator.repeat(async || db.get(label, id).await.map_err(Error::Database)).unwrap()
    };
    let parent = DataKeys::unlock(&get(KEYS, &[]), "prod", &key(3)).unwrap();
    let tenant = parent.tenant(TENANTS, &tenant, &get(TENANTS, &tenant)).unwrap();
    for (keys, written) in [&parent, &parent, &tenant, &tenant].into_iter().zip(written) {
        assert_eq!(keys.status().deks.len(), 1, "old DEKs were not destroyed");
        for (id, values) in written {
            let value = keys.open(SECRETS, &id, &get(SECRETS, &id)).unwrap();
            assert!(
                values.iter().any(|it| it == value.expose()),
                "a row went back to an old value"
            );
        }
    }
}

fn write<S: Subject>(
    subject: &S,
    keys: &SharedKeys<S::Database>,
    writer: u16,
    count: &AtomicU64,
    running: &Weak<()>,
) -> Written {
    let mut written = Written::new();
    for step in (0u64..).take_while(|_| running.strong_count() > 0) {
        // Each row is overwritten for a while, and must then last.
        let row = u16::try_from(step.isqrt() % 10_000).unwrap();
        let (id, value) = (subject.id(row * WRITERS + writer), step.to_be_bytes());
        let is_acknowledged = match writer % 2 {
            0 => subject.block_on(keys.put(SECRETS, &id, &value)).is_ok(),
            _ => subject.put_in_transaction(keys, &id, &value, &mut || thread::sleep(PAUSE / 4)),
        };
        if is_acknowledged {
            written.insert(id, vec![value]);
            count.fetch_add(1, Relaxed);
        } else if let Some(values) = written.get_mut(&id) {
            values.push(value);
        }
        thread::sleep(PAUSE * 2);
    }
    written
}

struct Operator<'a, S: Subject> {
    subject: &'a S,
    keys: SharedKeys<S::Database>,
    /// The number of times that a step may fail with an error of the database.
    repeats: u32,
}

impl<S: Subject> Operator<'_, S> {
    fn repeat<T>(&self, step: impl AsyncFn() -> nodeseal::Result<T>) -> T {
        for _ in 0..self.repeats {
            match self.subject.block_on(step()) {
                Err(Error::Database(_)) => thread::sleep(PAUSE),
                done => return done.unwrap(),
            }
        }
        self.subject.block_on(step()).unwrap()
    }

    /// Changes the keys, and does the duties until none is left.
    fn renew(&self, round: u32) {
        let keys = &self.keys;
        if round == 1 {
            self.repeat(async || keys.change(KeyChange::AddUnlockKey(&key(2))).await);
        }
        self.repeat(async || match round {
            1 => keys.change(KeyChange::KeepUnlockKey(&key(2))).await,
            2 if keys.status().await?.leaks == 0 => keys.change(KeyChange::Leaked(&key(3))).await,
            3 => keys.tenant(self.subject.id(0)).change(KeyChange::Rotate).await,
            _ => keys.change(KeyChange::Rotate).await,
        });
        for _ in 0..=2 + self.repeats {
            match self.repeat(async || keys.maintain().await).duties[..] {
                [] => return,
                [DatabaseDuty::Compact(revision), ..] => self.subject.compact(revision),
                [DatabaseDuty::Destroy(_)] => {
                    self.repeat(async || keys.destroy(&[Permit::After(Duration::ZERO)]).await);
                }
                // A change that seemed to fail was committed late.
                [DatabaseDuty::Maintain, ..] => {}
                ref duties => panic!("{duties:?}"),
            }
        }
        panic!("the duties do not end");
    }
}

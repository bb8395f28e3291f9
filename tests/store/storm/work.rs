//! The process that is killed: the stores, each in use by several threads.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, RwLock};
use std::thread;
use std::time::Duration;

use nodeseal::store::{Change, RotationStep};
use nodeseal::{Error, Keyring, Misuse, Store};
use nodeseal_testkit::model::{self, Model, Op};
use nodeseal_testkit::workload::{Draw, covered, draw_op};

use crate::storm::keys;
use crate::storm::owner::{self, Keys, STORES, options};
use crate::storm::scarce::{Lacks, is_short, pause};

pub(crate) const DIR: &str = "NODESEAL_STORM_DIR";
pub(crate) const SAID: &str = "NODESEAL_STORM_SAID";
pub(crate) const SEED: &str = "NODESEAL_STORM_CHILD_SEED";
pub(crate) const LACKS: &str = "NODESEAL_STORM_LACKS";

/// A store that comes and goes.
const PASSING: &str = "passing";

/// One of the stores.
struct Place {
    name: &'static str,
    dir: PathBuf,
    open: RwLock<Option<Store>>,
    order: Mutex<Order>,
    said: File,
}

/// The state that puts operations in order.
struct Order {
    model: Model,
    /// Of the last operation.
    number: usize,
    draw: Draw,
}

fn lacks() -> Lacks {
    Lacks::named(&std::env::var(LACKS).unwrap())
}

/// Does the work until it is killed, if this is the process for it; else `false`.
pub(crate) fn run_here() -> bool {
    let Some(dir) = std::env::var_os(DIR).map(PathBuf::from) else { return false };
    let said = PathBuf::from(std::env::var_os(SAID).unwrap());
    let mut draw = Draw(std::env::var(SEED).unwrap().parse().unwrap());
    // Before descriptors are lacking.
    let keys = Keys::read(&said);
    let changes = File::options().append(true).create(true).open(said.join("keys")).unwrap();
    let (keyring, _) = patiently("keys", || keys.open(&dir, Keyring::open));
    // Its outcome is unknown, and nothing in it is wanted.
    patiently("forgetting", || keyring.forget(PASSING));
    drop(fs::remove_dir_all(dir.join(PASSING)));
    let places = STORES.map(|name| Place::open(name, &dir, &said, &keyring, &mut draw));
    let mut next = || Draw(draw.below(u64::MAX));
    let (changing, rotating, passing, lacking) = (next(), next(), next(), next());
    thread::scope(|scope| {
        // It ends with the process that would kill it.
        scope.spawn(|| {
            drop(std::io::stdin().read(&mut [0]));
            std::process::exit(0)
        });
        for place in &places {
            for _ in 0..2 {
                scope.spawn(|| forever(|| place.change()));
            }
            scope.spawn(|| forever(|| place.look()));
        }
        scope.spawn(|| keys::change(&keyring, keys, &changes, changing));
        scope.spawn(|| rotate(&places, rotating));
        scope.spawn(|| come_and_go(&keyring, &places[2], &dir, passing));
        scope.spawn(|| lacks().take(&dir, lacking));
    });
    true
}

/// Ends the process with what went wrong.
pub(crate) fn fail(what: &str, error: &Error) -> ! {
    // A directory that cannot be opened is not synced, which poisons the store or the keyring.
    if lacks() == Lacks::Descriptors && (is_short(error) || is_poisoned(error)) {
        std::process::exit(0);
    }
    eprintln!("{what}: {error}");
    std::process::exit(1);
}

fn is_poisoned(error: &Error) -> bool {
    match error {
        Error::Unrecorded { source, .. } => is_poisoned(source),
        error => matches!(error, Error::Poisoned),
    }
}

/// Tries again while another reads what is to be opened, or something is lacking.
fn patiently<T>(what: &str, mut open: impl FnMut() -> Result<T, Error>) -> T {
    loop {
        match open() {
            Ok(opened) => return opened,
            Err(Error::Busy(_) | Error::Misuse(Misuse::KeyspaceOpen(_))) => {}
            Err(error) if is_short(&error) => {}
            Err(error) => fail(what, &error),
        }
        thread::sleep(Duration::from_millis(1));
    }
}

fn forever(mut step: impl FnMut()) {
    loop {
        step();
    }
}

impl Place {
    fn open(
        name: &'static str,
        dir: &Path,
        said: &Path,
        keyring: &Keyring,
        draw: &mut Draw,
    ) -> Self {
        let node = owner::node(said, name);
        let oracle = node.oracle();
        let number = oracle.ops.len();
        let order = Order { model: oracle.model(number), number, draw: Draw(draw.below(u64::MAX)) };
        let dir = dir.join(name);
        let store = patiently(name, || Store::open(&dir, keyring, options(name)));
        let (open, order) = (RwLock::new(Some(store)), Mutex::new(order));
        Self { name, dir, open, order, said: node.appending() }
    }

    fn say(&self, line: &str) {
        (&self.said).write_all(line.as_bytes()).unwrap();
    }

    fn change(&self) {
        let open = self.open.read().unwrap();
        let Some(store) = &*open else { return thread::sleep(Duration::from_millis(1)) };
        let mut order = self.order.lock().unwrap();
        let Order { model, number, draw } = &mut *order;
        let op = if draw.below(25) == 0 && model.committed.0 > covered(model) {
            let committed = model.committed.0;
            let purge = committed - draw.below(committed - model.purged.0);
            let purge = (draw.below(2) == 0).then_some(purge);
            Op { snapshot: Some((committed, 1 + draw.below(10_000))), purge, ..Op::default() }
        } else {
            draw_op(draw, model)
        };
        let change = model.change(&op, store.change()).unwrap();
        self.say(&op.line());
        let written = match op.snapshot {
            Some(_) => install(store, model, &op, change).map(|()| None),
            None => store.write(change).map(Some),
        };
        let pending = match written {
            Ok(pending) => pending,
            Err(error) if is_short(&error) => return self.cancel(store),
            Err(error) => fail(self.name, &error),
        };
        model.apply(&op);
        *number += 1;
        let number = *number;
        drop(order);
        if let Some(pending) = pending {
            pending.wait().unwrap_or_else(|error| fail(self.name, &error));
        }
        self.say(&format!("ack {number} 0\n"));
    }

    /// Nothing was changed, or the store says that it does not know.
    fn cancel(&self, store: &Store) {
        match store.apply(store.change()) {
            Err(error) if !is_short(&error) => fail(self.name, &error),
            _ => self.say("cancel\n"),
        }
    }

    /// Reads all of it.
    fn look(&self) {
        let open = self.open.read().unwrap();
        let Some(store) = &*open else { return thread::sleep(Duration::from_millis(1)) };
        let read = store.read(store.state().purged.index + 1.., |id, entry| {
            assert_eq!(entry, model::payload(id.index, id.era.get()), "{id:?}");
            Ok::<(), Error>(())
        });
        match read {
            Ok(()) | Err(Error::Compacted { .. } | Error::Truncated { .. }) => {}
            Err(error) if is_short(&error) => {}
            Err(error) => fail(self.name, &error),
        }
        match store.snapshot().and_then(|reader| reader.map_or(Ok(()), |mut one| one.verify())) {
            Err(error) if !is_short(&error) => fail("a snapshot", &error),
            _ => {}
        }
        drop(open);
        thread::sleep(Duration::from_millis(5));
    }
}

fn install(store: &Store, model: &Model, op: &Op, change: Change) -> Result<(), Error> {
    let mut writer = store.write_snapshot()?;
    let content = model::content(op.snapshot.unwrap().1);
    writer.write_all(&content).map_err(Error::Stream)?;
    store.install(writer.finish(model.covered(op), b"")?, change)
}

/// Rotates one store after the other, a few steps each.
fn rotate(places: &[Place; 3], mut draw: Draw) {
    loop {
        pause(&mut draw, 3);
        let open: Vec<_> = places.iter().map(|place| place.open.read().unwrap()).collect();
        let mut stores: Vec<Store> = open.iter().filter_map(|store| (**store).clone()).collect();
        let at = draw.below(u64::try_from(stores.len()).unwrap());
        let this = stores.swap_remove(usize::try_from(at).unwrap());
        let mut rotation = this
            .rotation()
            .budget(16 << 10)
            .also(move |sweep| stores.iter().try_for_each(|store| store.show(sweep)));
        for _ in 0..draw.below(80) {
            match rotation.step() {
                Ok(RotationStep::Waiting | RotationStep::Done)
                | Err(Error::Misuse(Misuse::NotShown(_))) => break,
                Ok(_) => {}
                Err(error) if is_short(&error) => break,
                Err(error) => fail("rotation", &error),
            }
        }
    }
}

/// Closes and opens a store, and makes another one that is then forgotten.
fn come_and_go(keyring: &Keyring, place: &Place, dir: &Path, mut draw: Draw) {
    let dir = dir.join(PASSING);
    loop {
        pause(&mut draw, 30);
        drop(place.open.write().unwrap().take());
        if draw.below(2) == 0 {
            pause(&mut draw, 10);
        }
        let opened =
            patiently(place.name, || Store::open(&place.dir, keyring, options(place.name)));
        *place.open.write().unwrap() = Some(opened);
        if draw.below(2) == 0 {
            match Store::create(&dir, keyring, options(PASSING)) {
                Err(error) if !is_short(&error) => fail("creating", &error),
                created => drop(created),
            }
            pause(&mut draw, 3);
            patiently("forgetting", || keyring.forget(PASSING));
            while dir.exists() {
                drop(fs::remove_dir_all(&dir));
            }
        }
    }
}

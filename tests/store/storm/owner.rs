//! The owner's knowledge: the lock records, the attachment, and what each store must hold.

use std::fs;
use std::path::{Path, PathBuf};

use nodeseal::secret::SecretKey;
use nodeseal::store::Options;
use nodeseal::{
    Error, Identity, Keyring, LockPolicy, LockRecord, Opened, Protector, Status, Store, UnlockKey,
};
use nodeseal_testkit::model::Model;
use nodeseal_testkit::oracle::{Node, Oracle};

pub(crate) const STORES: [&str; 3] = ["first", "second", "third"];
pub(crate) const ATTACHED: &str = "tls";

pub(crate) fn options<'a>(name: &str) -> Options<'a> {
    Options::new(name).segment_size(32 << 10)
}

pub(crate) fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn key(number: u64) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| {
        bytes.iter_mut().zip(number.to_le_bytes()).for_each(|(to, from)| *to = from);
    }))
}

/// A lock record, and the numbers of the keys that it is for, the pending one last.
pub(crate) struct Lock {
    pub(crate) record: LockRecord,
    pub(crate) keys: Vec<u64>,
}

impl Lock {
    fn first() -> Self {
        Self { record: LockRecord::locked(0, &key(0)), keys: vec![0] }
    }

    /// The record that follows, if `how` is possible.
    pub(crate) fn next(&self, how: &str) -> Option<Self> {
        let (old, number) = (&self.record, self.record.version() + 1);
        let current = self.keys.first().copied();
        let new = key(number);
        let (record, keys) = match how {
            "on" if !old.is_locked() => (Ok(LockRecord::locked(number, &new)), vec![number]),
            "key" => (old.with_key(&new), vec![number]),
            "leak" => (old.with_key(&new).map(LockRecord::with_leak), vec![number]),
            "pending" => (old.with_pending(&new), vec![current?, number]),
            "confirm" => (old.confirm(), vec![*self.keys.last()?]),
            "withdraw" => (old.withdraw(), vec![current?]),
            "off" if old.is_locked() => (old.turned_off(), Vec::new()),
            _ => return None,
        };
        Some(Self { record: record.ok()?, keys })
    }
}

/// The key operations that were begun, in order, and how many were acknowledged.
pub(crate) struct Keys {
    pub(crate) locks: Vec<Lock>,
    /// The number of acknowledged locks.
    locked: usize,
    pub(crate) attached: Vec<u64>,
    /// The number of values before the last one acknowledged.
    kept: usize,
}

impl Keys {
    pub(crate) fn read(said: &Path) -> Self {
        let mut keys = Self { locks: vec![Lock::first()], locked: 1, attached: vec![0], kept: 0 };
        let said = fs::read_to_string(said.join("keys")).unwrap_or_default();
        // The last line may be on its way.
        for line in said.rsplit_once('\n').unwrap_or_default().0.lines() {
            match line.split_once(' ').unwrap() {
                ("lock", how) => keys.locks.push(keys.locks.last().unwrap().next(how).unwrap()),
                ("attach", number) => keys.attached.push(number.parse().unwrap()),
                ("done", _) => {
                    (keys.locked, keys.kept) = (keys.locks.len(), keys.attached.len() - 1)
                }
                _ => panic!("an unknown line: {line}"),
            }
        }
        keys
    }

    /// Opens a key file with the keys that its owner has; returns the number of the one that fits.
    pub(crate) fn open(&self, dir: &Path, how: Open) -> Result<(Keyring, Option<u64>), Error> {
        let acknowledged = self.locked - 1;
        // While autolock is being turned off, the file has the slots of before.
        let on = self.locks[..=acknowledged].iter().rposition(|lock| lock.record.is_locked());
        let known = &self.locks[on.unwrap()..];
        let off = self.locks[acknowledged..].iter().any(|lock| !lock.record.is_locked());
        let policy = if off { LockPolicy::Any } else { LockPolicy::Locked };
        let numbers = known.iter().rev().flat_map(|lock| lock.keys.iter().rev().copied());
        open_with(dir, how, policy, numbers)
    }
}

/// [`Keyring::open`], or [`Keyring::open_read_only`].
type Open = fn(PathBuf, &Identity, LockPolicy) -> Result<Opened, Error>;

pub(crate) fn open_with(
    dir: &Path,
    how: Open,
    policy: LockPolicy,
    numbers: impl Iterator<Item = u64>,
) -> Result<(Keyring, Option<u64>), Error> {
    let mut locked = match how(dir.join("keys"), &me(), policy)? {
        Opened::Locked(locked) => locked,
        Opened::Unlocked(keyring) => return Ok((keyring, None)),
    };
    for number in numbers {
        match locked.unlock(&key(number)) {
            Ok(keyring) => return Ok((keyring, Some(number))),
            Err(failed) => locked = failed.locked,
        }
    }
    Err(Error::WrongKey)
}

pub(crate) fn value(number: u64) -> Vec<u8> {
    format!("attachment {number}").into_bytes()
}

pub(crate) struct Owner {
    /// The directory of the node.
    pub(crate) dir: PathBuf,
    /// The location where the child records its operations.
    pub(crate) said: PathBuf,
    /// After which change each store was last seen.
    pub(crate) reached: [usize; 3],
}

pub(crate) type Failed = Box<dyn std::error::Error>;

/// The state found after a kill.
pub(crate) struct Seen {
    pub(crate) oracles: [Oracle; 3],
    pub(crate) reached: [usize; 3],
    pub(crate) status: Status,
    /// The key that opened the key file; `None` if it is not locked.
    pub(crate) key: Option<u64>,
    pub(crate) acknowledged: usize,
}

pub(crate) fn node(said: &Path, store: &str) -> Node {
    Node { dir: PathBuf::new(), oracle: said.join(store) }
}

impl Owner {
    pub(crate) fn create(dir: &Path, said: &Path) -> Self {
        let protector = Protector::unlock_key(&key(0));
        let attached = value(0);
        let keyring =
            Keyring::create(dir.join("keys"), &me(), protector, &[(ATTACHED, &attached)]).unwrap();
        for name in STORES {
            Store::create(dir.join(name), &keyring, options(name)).unwrap();
        }
        Self { dir: dir.to_owned(), said: said.to_owned(), reached: [0; 3] }
    }

    /// Reports whether the child acknowledged a change since [`Owner::forget`].
    pub(crate) fn has_begun(&self) -> bool {
        let said = |name| fs::read_to_string(self.said.join(name)).unwrap_or_default();
        STORES.iter().any(|name| said(name).contains("ack"))
    }

    /// Opens everything, twice, without accepting anything, and compares it with what was said.
    pub(crate) fn check(&self) -> Result<Seen, String> {
        let keys = Keys::read(&self.said);
        let oracles = STORES.map(|name| node(&self.said, name).oracle());
        let mut reached = self.reached;
        let mut acknowledged = 0;
        for (at, oracle) in reached.iter_mut().zip(&oracles) {
            *at = oracle.acknowledged(0).max(*at);
            acknowledged += oracle.acks.len();
        }
        let mut seen = None;
        for time in ["first", "second"] {
            let bad = |what: &str, e: String| format!("{time} opening: {what}: {e}");
            let (keyring, key) =
                keys.open(&self.dir, Keyring::open).map_err(|e| bad("keys", e.to_string()))?;
            let attached = keyring.attachment(ATTACHED);
            let attached = attached.map(|bytes| bytes.expose().to_vec());
            if !keys.attached[keys.kept..].iter().any(|number| attached == Some(value(*number))) {
                return Err(bad("keys", format!("attached is {attached:?}")));
            }
            for ((name, at), oracle) in STORES.iter().zip(&mut reached).zip(&oracles) {
                let options = options(name).verify(|_| {});
                let store = Store::open(self.dir.join(name), &keyring, options);
                let store = store.map_err(|e| bad(name, format!("after {at}: {e}")))?;
                let found = Model::of(&store).map_err(|e| bad(name, e))?;
                *at = oracle.reached(*at, &found).map_err(|e| bad(name, e))?;
            }
            seen = Some((keyring.status(), key));
        }
        let (status, key) = seen.unwrap();
        Ok(Seen { oracles, reached, status, key, acknowledged })
    }

    /// Reads everything beside the process that writes.
    pub(crate) fn look(&self) -> Result<[Model; 3], Failed> {
        let (keyring, _) = Keys::read(&self.said).open(&self.dir, Keyring::open_read_only)?;
        let mut found = [const { None }; 3];
        for (name, found) in STORES.iter().zip(&mut found) {
            let store = Store::open(self.dir.join(name), &keyring, options(name).read_only())?;
            *found = Some(Model::of(&store)?);
        }
        Ok(found.map(Option::unwrap))
    }

    /// Forgets the changes that did not take effect.
    pub(crate) fn forget(&mut self, seen: &Seen) {
        self.reached = seen.reached;
        for ((name, oracle), reached) in STORES.iter().zip(&seen.oracles).zip(seen.reached) {
            node(&self.said, name).forget_after(oracle, reached);
        }
    }
}

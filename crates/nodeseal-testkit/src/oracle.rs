//! The expected contents of a store: a file of the operations that were begun and acknowledged, kept apart
//! from the store.
//!
//! The operations are totally ordered, and each is one change of the log. An opened store must therefore match
//! the model after the last acknowledged operation, or after a later one.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use nodeseal::secret::SecretKey;
use nodeseal::store::{Change, Options};
use nodeseal::{Error, Identity, Keyring, LockPolicy, Opened, Protector, Store, UnlockKey};

use crate::model::{ERA, Model, Op};

/// The operations that were begun and acknowledged.
#[derive(Debug, Default)]
pub struct Oracle {
    /// The operations that were begun, in order.
    pub ops: Vec<Op>,
    /// The number of each acknowledged operation, starting at 1, and the disk's position at that time.
    pub acks: Vec<(usize, u64)>,
}

/// A node's key file and store, and its oracle file, which is stored elsewhere.
#[derive(Debug, Clone)]
pub struct Node {
    /// The directory with the keys and the store.
    pub dir: PathBuf,
    /// The path of the oracle file.
    pub oracle: PathBuf,
}

impl Oracle {
    /// Reads an oracle file. A missing file counts as empty.
    pub fn read(path: &Path) -> Self {
        let mut oracle = Self::default();
        for line in fs::read_to_string(path).unwrap_or_default().lines() {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("op", parts) => oracle.ops.push(Op::parse(parts)),
                // The one before was refused, and changed nothing.
                ("cancel", _) => drop(oracle.ops.pop()),
                ("ack", parts) => {
                    let (number, position) = parts.split_once(' ').unwrap();
                    oracle.acks.push((number.parse().unwrap(), position.parse().unwrap()));
                }
                _ => panic!("an unknown line: {line}"),
            }
        }
        oracle
    }

    /// Returns the last operation that had been acknowledged when the disk was at `position`.
    pub fn acknowledged(&self, position: u64) -> usize {
        let before = self.acks.iter().filter(|(_, at)| *at <= position);
        before.map(|(number, _)| *number).max().unwrap_or_default()
    }

    /// Returns the model after the first `count` operations.
    pub fn model(&self, count: usize) -> Model {
        let mut model = Model::default();
        self.ops.iter().take(count).for_each(|op| model.apply(op));
        model
    }

    /// Returns the number of operations, at least `acknowledged`, after which the model equals `found`.
    pub fn reached(&self, acknowledged: usize, found: &Model) -> Result<usize, String> {
        let mut model = self.model(acknowledged);
        let mut at = acknowledged;
        loop {
            if model == *found {
                return Ok(at);
            }
            let Some(op) = self.ops.get(at) else { break };
            model.apply(op);
            at += 1;
        }
        let earlier = (0..acknowledged).rev().find(|count| self.model(*count) == *found);
        Err(match earlier {
            Some(count) => format!("{acknowledged} was acknowledged, the store is at {count}"),
            None => format!(
                "{acknowledged} was acknowledged, the store never was so: last {:?}, purged {:?}",
                found.last, found.purged
            ),
        })
    }
}

impl Node {
    fn options<'a>() -> Options<'a> {
        Options::new("raft").segment_size(32 << 10)
    }

    fn me() -> (Identity, UnlockKey) {
        let key = UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(3)));
        (Identity::new("prod", "m1").unwrap(), key)
    }

    /// Creates the keys and the store.
    pub fn create(&self) -> Result<(Keyring, Store), Error> {
        let (me, key) = Self::me();
        let keyring =
            Keyring::create(self.dir.join("keys"), &me, Protector::unlock_key(&key), &[])?;
        let store = Store::create(self.dir.join("raft"), &keyring, Self::options())?;
        Ok((keyring, store))
    }

    /// Opens the keys and the store, and verifies the store if `verify` is set.
    pub fn open(&self, verify: bool) -> Result<(Keyring, Store), String> {
        let (me, key) = Self::me();
        let opened = Keyring::open(self.dir.join("keys"), &me, LockPolicy::Locked);
        let keyring = match opened.map_err(|e| format!("key file: {e}"))? {
            Opened::Locked(locked) => locked.unlock(&key).map_err(|e| format!("key file: {e}"))?,
            Opened::Unlocked(_) => return Err("the key file is not locked".to_owned()),
        };
        let options = Self::options();
        let options = if verify { options.verify(|_| {}) } else { options };
        let store = Store::open(self.dir.join("raft"), &keyring, options);
        Ok((keyring, store.map_err(|e| format!("store: {e}"))?))
    }

    /// Reads the oracle file.
    pub fn oracle(&self) -> Oracle {
        Oracle::read(&self.oracle)
    }

    /// Opens the oracle file for appending.
    pub fn appending(&self) -> File {
        OpenOptions::new().append(true).create(true).open(&self.oracle).unwrap()
    }

    /// Opens the store twice and compares it with the oracle. Returns the number of operations that it contains,
    /// which must be at least `acknowledged`.
    pub fn check(&self, oracle: &Oracle, acknowledged: usize) -> Result<usize, String> {
        let mut reached = acknowledged;
        for time in ["first", "second"] {
            let (_keyring, store) = self
                .open(true)
                .map_err(|e| format!("{time} opening, after {acknowledged}: {e}"))?;
            let found = Model::of(&store).map_err(|e| format!("{time} opening: {e}"))?;
            // The second open must not lose anything that the first one found.
            reached =
                oracle.reached(reached, &found).map_err(|e| format!("{time} opening: {e}"))?;
        }
        Ok(reached)
    }

    /// Checks that the store accepts another change, and still has it when it is reopened.
    pub fn continues(&self, model: &Model) -> Result<(), String> {
        let append = Some((model.last.0 + 1, 2, model.last.1.max(ERA) + 1));
        let op = Op { append, vote: Some(model.vote + 1), ..Op::default() };
        let (keyring, store) = self.open(false)?;
        let change = model.change(&op, Change::new()).map_err(|e| format!("continuing: {e}"))?;
        store.apply(change).map_err(|e| format!("continuing: {e}"))?;
        drop((keyring, store));
        let mut expected = model.clone();
        expected.apply(&op);
        let (_keyring, store) = self.open(true)?;
        let found = Model::of(&store)?;
        if found == expected { Ok(()) } else { Err("the change made afterwards is lost".into()) }
    }

    /// Forgets the operations that did not take effect.
    pub fn forget_after(&self, oracle: &Oracle, reached: usize) {
        let lines: String = oracle.ops.iter().take(reached).map(Op::line).collect();
        let mut file = File::create(&self.oracle).unwrap();
        file.write_all(lines.as_bytes()).unwrap();
    }
}

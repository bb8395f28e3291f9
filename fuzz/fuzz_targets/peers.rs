//! Fuzzes the messages with which managers unlock each other, as received by a holder and by a locked manager.
#![no_main]

use std::sync::{Arc, LazyLock, Mutex};

use libfuzzer_sys::fuzz_target;
use nodeseal::fs::SimFs;
use nodeseal::id::NodeId;
use nodeseal::keyring::{Location, Provider, WayError};
use nodeseal::peers::{self, Holder, Link, Peer, Standing};
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Protector, UnlockKey};
use nodeseal_fuzz::{Ignore, await_threads, take};

/// Answers every question with the same bytes.
struct Says(Vec<u8>);

impl Link for Says {
    fn ask(&self, _: &Peer, _: &[u8]) -> Result<Vec<u8>, WayError> {
        Ok(self.0.clone())
    }
}

fn keyring(disk: &SimFs) -> Keyring {
    let (key, me) = (UnlockKey::generate().unwrap(), Identity::new("prod", "m1").unwrap());
    let place = Location::on(Arc::new(disk.clone()), "/keys");
    Keyring::create(place, &me, Protector::unlock_key(&key), &[]).unwrap()
}

/// The holder, and the number of inputs that it has had.
static HOLDER: Mutex<Option<(Holder, u32)>> = Mutex::new(None);

static DISK: LazyLock<SimFs> = LazyLock::new(|| {
    let disk = SimFs::new();
    drop(keyring(&disk));
    disk
});

fn asking(says: &[u8]) -> Arc<dyn Provider> {
    // On a copy, because opening replaces the key file.
    let place = Location::on(Arc::new(DISK.after_kill()), "/keys");
    let me = Identity::new("prod", "m1");
    let Ok(Opened::Locked(locked)) = Keyring::open(place, &me.unwrap(), LockPolicy::Locked) else {
        panic!("not locked")
    };
    peers::asking(&locked, Arc::new(Says(says.to_vec()))).unwrap()
}

fuzz_target!(|data: &[u8]| {
    let mut rest = data;
    let [kind, first] = take(&mut rest);
    let (message, more) = rest.split_at(usize::from(first).min(rest.len()));
    if kind % 4 == 0 {
        // A slot from a disk that somebody else wrote to, and the answers that they like.
        await_threads(|| assert!(asking(more).unwrap(b"context", message).is_err()));
        return;
    }
    let from: NodeId = ["a", "b", "c"][usize::from(kind % 3)].parse().unwrap();
    let mut held = HOLDER.lock().unwrap();
    // The simulated disk keeps every key file that was replaced, which would exceed the memory limit.
    held.take_if(|(_, inputs)| *inputs == 1000);
    let new = || (Holder::new(&keyring(&SimFs::new()), Arc::new(Ignore)), 0);
    let (holder, inputs) = held.get_or_insert_with(new);
    *inputs += 1;
    for message in [message, more] {
        let answer =
            holder.answer((kind & 4 == 0).then_some(&from), message, |_| Standing::Manager);
        assert!(answer.message.len() < 2048);
    }
    holder.tidy(|node| *node != from).unwrap();
});

//! Changes of the keys, one after the other, while the stores are in use.

use std::fs::File;
use std::io::Write;
use std::thread;
use std::time::Duration;

use nodeseal::{Error, Keyring, Misuse, Reason};
use nodeseal_testkit::workload::Draw;

use crate::storm::owner::{self, ATTACHED, Keys};
use crate::storm::scarce::{is_short, pause};
use crate::storm::work::fail;

/// The changes to a lock record, with the more frequent ones several times.
const LOCKS: [&str; 10] =
    ["key", "leak", "leak", "leak", "pending", "confirm", "withdraw", "off", "on", "on"];

/// Does something until it is done.
fn insist<T>(mut attempt: impl FnMut() -> Result<T, Error>) {
    loop {
        match attempt() {
            Ok(_) => return,
            // A store is closed, or rotations have to make room.
            Err(Error::Misuse(Misuse::Unfenced(_) | Misuse::FullOfDeks { .. })) => {}
            Err(error) if is_short(&error) => {}
            Err(error) => fail("keys", &error),
        }
        thread::sleep(Duration::from_millis(1));
    }
}

/// Continues after `keys`, and notes in `said` what it does.
pub(crate) fn change(keyring: &Keyring, keys: Keys, mut said: &File, mut draw: Draw) {
    let mut say = |line: &str| said.write_all(line.as_bytes()).unwrap();
    let Keys { mut locks, attached, .. } = keys;
    let mut number = *attached.last().unwrap();
    // The last operation may be incomplete.
    insist(|| keyring.reconcile(&locks.last().unwrap().record));
    insist(|| keyring.attach(ATTACHED, &owner::value(number)));
    loop {
        say("done 0\n");
        pause(&mut draw, 25);
        match draw.below(10) {
            0 | 1 => insist(|| keyring.rotate_dek(Reason::Age)),
            2 | 3 => insist(|| keyring.rotate_dek(Reason::Leaked)),
            4 => {
                number += 1;
                say(&format!("attach {number}\n"));
                insist(|| keyring.detach("other"));
                insist(|| keyring.attach(ATTACHED, &owner::value(number)));
                insist(|| keyring.attach("other", &owner::value(number)));
            }
            _ => {
                let how = LOCKS[usize::try_from(draw.below(10)).unwrap()];
                let Some(next) = locks.last().unwrap().next(how) else { continue };
                say(&format!("lock {how}\n"));
                insist(|| keyring.reconcile(&next.record));
                locks.push(next);
            }
        }
    }
}

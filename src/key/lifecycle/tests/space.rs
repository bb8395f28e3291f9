//! The machine's whole state space, closed by breadth-first search.
//!
//! The machine runs as it is, but for at most [`MAX`] DEKs. Beside it an [`Oracle`] says how each event must
//! be answered, and keeps what was ever exposed. Together they are a [`KeyFile`].
//!
//! This module searches one key file, under any number of events. `manager` adds the driver, a store and crashes to
//! it, and `cluster` connects managers through lock records, reports and an operator.

use super::*;
use crate::key::testing::{Space, Table, close};

#[cfg(feature = "cluster")]
mod cluster;
mod key_file;
#[cfg(feature = "cluster")]
mod manager;
#[cfg(feature = "cluster")]
mod operator;
mod oracle;

use key_file::KeyFile;
use oracle::{Answer, File, Oracle};

/// One DEK that seals, two that can retire beside it, and those that are reserved.
const MAX: usize = 5;
const OPEN: usize = MAX - RESERVED_DEKS;
const NAME: &str = "tls";
/// The version of the lock record that was applied.
const APPLIED: u64 = 5;
/// The version of the lock record whose leak was acted on.
const LEAK: u64 = 3;
/// A locked file has the slot of an unlock key, and may have these.
const CURRENT: usize = 0;
const PENDING: usize = 1;
const PASSPHRASE: usize = 2;
/// The names of slots, and of those that an event makes.
const NAMES: [u8; 3] = [1, 2, 3];
const FRESH: [u8; 3] = [11, 12, 13];
const FRESH_DEK: Offer = Offer { id: DekId::from_bytes([0xff; 8]), now: 0 };

/// An unlock key of a record: one that the file has a slot of already, or another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Key {
    Held(usize),
    New,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Keys {
    current: Key,
    pending: Option<Key>,
}

#[derive(Debug, Clone, Copy)]
enum Action {
    /// A lock record, off without keys; its version in relation to the applied one.
    Record {
        newer: i8,
        keys: Option<Keys>,
        rekey: Rekey,
        /// It says that something leaked that was not acted on.
        declares: bool,
    },
    Rotate(Reason),
    /// Nothing names the retiring DEKs with these bits.
    Unreferenced(u8),
    Attach,
    Detach,
    AddPassphrase,
    RemovePassphrases,
    /// A passphrase opens the file, and has another slot if its own was exposed.
    EnrollAgain,
    Normalize,
}

impl Action {
    const fn record(keys: Keys) -> Self {
        Self::Record { newer: 1, keys: Some(keys), rekey: Rekey::NewDek, declares: false }
    }

    /// Returns `true` if it says of what the file holds that it leaked.
    const fn leaks(self) -> bool {
        match self {
            Self::Record { newer, rekey, declares, .. } => {
                newer >= 0 && (declares || matches!(rekey, Rekey::Leaked))
            }
            Self::Rotate(reason) => matches!(reason, Reason::Leaked),
            _ => false,
        }
    }
}

const OTHER_KEY: Keys = Keys { current: Key::New, pending: None };

fn actions() -> Vec<Action> {
    use Key::{Held, New};
    let pending = [None, Some(New), Some(Held(PENDING)), Some(Held(CURRENT))];
    let keys = [Held(CURRENT), New, Held(PENDING)].into_iter().flat_map(|current| {
        let others = pending.into_iter().filter(move |pending| *pending != Some(current));
        others.map(move |pending| Some(Keys { current, pending }))
    });
    let keys: Vec<_> = keys.chain([None]).collect();
    let mut all = vec![
        Action::Attach,
        Action::Detach,
        Action::AddPassphrase,
        Action::RemovePassphrases,
        Action::EnrollAgain,
        Action::Normalize,
    ];
    let few = &[None, Some(OTHER_KEY)];
    let (all_rekeys, two) = (&[Rekey::NewDek, Rekey::Leaked, Rekey::KeepDek], 2);
    let records = [(-1, &few[..], two), (0, &keys[..], two), (1, &keys[..], 3)];
    for (newer, keys, rekeys) in records {
        for rekey in all_rekeys.iter().take(rekeys).copied() {
            for declares in [false, true] {
                let record =
                    |keys: &Option<Keys>| Action::Record { newer, keys: *keys, rekey, declares };
                all.extend(keys.iter().map(record));
            }
        }
    }
    let reasons = [
        Reason::Requested,
        Reason::UnlockKeyChanged,
        Reason::AutolockOff,
        Reason::Leaked,
        Reason::Locked,
        Reason::Exposed,
    ];
    all.extend(reasons.map(Action::Rotate));
    all.extend((1..1 << (MAX - 1)).map(Action::Unreferenced));
    all
}

/// One key file. States that differ only in the names or the order of what is retiring, in the names of slots, in the
/// number of a version, or in why the round runs, are one state.
struct Alone {
    actions: Vec<Action>,
    files: Table<KeyFile>,
}

impl Space for Alone {
    type State = u32;
    type Step = Action;

    fn firsts(&mut self) -> Vec<u32> {
        [Mode::Clear, Mode::Locked].map(|mode| self.files.id(KeyFile::first(mode))).into()
    }

    fn steps(&mut self, state: u32, steps: &mut Vec<(Action, u32)>) {
        self.files[state].rests();
        for &action in &self.actions {
            steps.extend(self.files[state].after(action).map(|next| (action, self.files.id(next))));
        }
    }

    fn is_work(step: Action) -> bool {
        matches!(step, Action::Unreferenced(_))
    }

    fn check_rest(&mut self, state: u32) {
        assert_eq!(self.files[state].oracle.left(), 0, "a rotation is unfinished");
    }

    fn describe(&self, state: u32) -> String {
        format!("{:?}", self.files[state].state)
    }
}

#[test]
#[ignore = "slow: a closed search cannot be sampled"]
fn the_whole_state_space_keeps_the_rules() {
    let size = close(Alone { actions: actions(), files: Table::default() });
    println!("one key file of at most {MAX} DEKs: {size}");
    // All that there are: a search that stops early shows nothing.
    assert!(size.states > 10_000, "{size}");
}

//! The calls that write a key file, each with the behavior that its caller expects before and after.

use self::Fact::{
    EndsUnlocked, FirstDekGone, Key, Large, NewDek, NoKey, OtherKeyspace, Phrase, Tls,
};
use super::*;

pub(super) const PHRASE: &str = "number one";
const LARGE: &[u8] = &[7; 3000];
const OTHER: &str = "other";

/// An observation made by using a key file, without asking for its status. Lists of facts are in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fact {
    /// It opens without a key.
    NoKey,
    /// This unlock key opens it.
    Key(u8),
    /// The passphrase opens it.
    Phrase,
    /// It has the attachment that it was created with.
    Tls,
    /// It has the large attachment.
    Large,
    /// It has a second keyspace.
    OtherKeyspace,
    /// A new record names another DEK than the last one before the call.
    NewDek,
    /// A record that was never re-sealed no longer opens.
    FirstDekGone,
    /// It opens without a key after the next sweep.
    EndsUnlocked,
}

pub(super) struct Case {
    pub(super) name: &'static str,
    prepare: fn(&Keyring) -> Result<()>,
    pub(super) call: fn(&Keyring) -> Result<()>,
    pub(super) before: &'static [Fact],
    pub(super) after: &'static [Fact],
}

/// Returns a record that is locked with `key(1)`, in which `key(2)` awaits confirmation.
fn pending() -> LockRecord {
    LockRecord::locked(0, &key(1)).with_pending(&key(2)).unwrap()
}

fn add_passphrase(keyring: &Keyring) -> Result<()> {
    keyring.add_passphrase(&passphrases::phrase(PHRASE), passphrases::cheap())
}

pub(super) const CASES: &[Case] = &[
    Case {
        name: "lock",
        prepare: |_| Ok(()),
        call: |keyring| keyring.reconcile(&LockRecord::locked(1, &key(2))).map(drop),
        before: &[NoKey, Tls, EndsUnlocked],
        after: &[Key(2), Tls, NewDek],
    },
    Case {
        name: "change the unlock key",
        prepare: |_| Ok(()),
        call: |keyring| keyring.reconcile(&LockRecord::locked(1, &key(2))).map(drop),
        before: &[Key(1), Tls],
        after: &[Key(2), Tls, NewDek],
    },
    Case {
        name: "change the unlock key and keep the DEK",
        prepare: |_| Ok(()),
        call: |keyring| {
            keyring.reconcile_with(&LockRecord::locked(1, &key(2)), Rekey::KeepDek).map(drop)
        },
        before: &[Key(1), Tls],
        after: &[Key(2), Tls],
    },
    Case {
        name: "autolock off",
        prepare: |_| Ok(()),
        call: |keyring| keyring.reconcile(&LockRecord::off(1)).map(drop),
        before: &[Key(1), Tls],
        after: &[Key(1), Tls, NewDek, EndsUnlocked],
    },
    Case {
        name: "rotate the DEK",
        prepare: |_| Ok(()),
        call: |keyring| keyring.rotate_dek(Reason::Requested).map(drop),
        before: &[Key(1), Tls],
        after: &[Key(1), Tls, NewDek],
    },
    Case {
        name: "finish a sweep",
        prepare: |keyring| keyring.rotate_dek(Reason::Requested).map(drop),
        call: |keyring| shown(keyring)?.finish_after(|| Ok(())).map(drop),
        before: &[Key(1), Tls],
        after: &[Key(1), Tls, FirstDekGone],
    },
    Case {
        name: "finish a sweep that unlocks the file",
        prepare: |keyring| keyring.reconcile(&LockRecord::off(1)).map(drop),
        call: |keyring| shown(keyring)?.finish_after(|| Ok(())).map(drop),
        before: &[Key(1), Tls, EndsUnlocked],
        after: &[NoKey, Tls, FirstDekGone, EndsUnlocked],
    },
    Case {
        name: "attach",
        prepare: |_| Ok(()),
        call: |keyring| keyring.attach("large", LARGE),
        before: &[Key(1), Tls],
        after: &[Key(1), Tls, Large],
    },
    Case {
        name: "detach",
        prepare: |_| Ok(()),
        call: |keyring| keyring.detach("tls").map(drop),
        before: &[Key(1), Tls],
        after: &[Key(1)],
    },
    Case {
        name: "add a passphrase",
        prepare: |_| Ok(()),
        call: add_passphrase,
        before: &[Key(1), Tls],
        after: &[Key(1), Phrase, Tls],
    },
    Case {
        name: "remove a passphrase",
        prepare: add_passphrase,
        call: passphrases::remove,
        before: &[Key(1), Phrase, Tls],
        after: &[Key(1), Tls, NewDek],
    },
    Case {
        name: "register a keyspace",
        prepare: |_| Ok(()),
        call: |keyring| keyring.keyspace(OTHER).map(drop),
        before: &[Key(1), Tls],
        after: &[Key(1), Tls, OtherKeyspace],
    },
    Case {
        name: "forget a keyspace",
        prepare: |keyring| keyring.keyspace(OTHER).map(drop),
        call: |keyring| keyring.forget(OTHER).map(drop),
        before: &[Key(1), Tls, OtherKeyspace],
        after: &[Key(1), Tls],
    },
    Case {
        name: "reserve uses of the DEK",
        prepare: |_| Ok(()),
        call: |keyring| seal(&raft(keyring)?.log(), 9).map(drop),
        before: &[Key(1), Tls],
        after: &[Key(1), Tls],
    },
    Case {
        name: "add a pending unlock key",
        prepare: |_| Ok(()),
        call: |keyring| keyring.reconcile(&pending()).map(drop),
        before: &[Key(1), Tls],
        after: &[Key(1), Key(2), Tls],
    },
    Case {
        name: "confirm a pending unlock key",
        prepare: |keyring| keyring.reconcile(&pending()).map(drop),
        call: |keyring| keyring.reconcile(&pending().confirm()?).map(drop),
        before: &[Key(1), Key(2), Tls],
        after: &[Key(2), Tls, NewDek],
    },
    Case {
        name: "withdraw a pending unlock key",
        prepare: |keyring| keyring.reconcile(&pending()).map(drop),
        call: |keyring| keyring.reconcile(&pending().withdraw()?).map(drop),
        before: &[Key(1), Key(2), Tls],
        after: &[Key(1), Tls, NewDek],
    },
    Case {
        name: "declare a leak with a pending unlock key",
        prepare: |_| Ok(()),
        call: |keyring| keyring.reconcile(&pending().with_leak()).map(drop),
        before: &[Key(1), Tls],
        after: &[Key(1), Key(2), Tls, NewDek],
    },
];

/// The disk and the caller's records before a call.
pub(super) struct Start {
    pub(super) disk: SimFs,
    /// Sealed under the first DEK, and shown to no sweep.
    discarded: Entry,
    /// Sealed last. It must always open.
    pub(super) stored: Entry,
}

impl Start {
    pub(super) fn of(case: &Case) -> Self {
        let (disk, unlocked) = (SimFs::new(), case.before.contains(&NoKey));
        let protector = if unlocked { Protector::none() } else { Protector::unlock_key(&key(1)) };
        let keyring = create(&disk, protector);
        let discarded = sealed(&keyring, 1);
        (case.prepare)(&keyring).unwrap();
        Self { disk, discarded, stored: sealed(&keyring, 2) }
    }

    /// Returns the facts that hold for a disk, which stays unchanged.
    pub(super) fn facts(&self, disk: &SimFs) -> Vec<Fact> {
        let disk = &disk.after_kill();
        let needs_no_key = || {
            let opened = Keyring::open(place(&disk.after_kill()), &me(), LockPolicy::Any);
            matches!(opened.unwrap(), Opened::Unlocked(_))
        };
        let mut facts = vec![(NoKey, needs_no_key())];
        facts.extend([1, 2].map(|n| (Key(n), unlock(disk, &key(n)).is_ok())));
        facts.push((Phrase, passphrases::unlock_with(disk, PHRASE).is_ok()));

        let keyring = open(disk, &key(1)).or_else(|_| open(disk, &key(2))).unwrap();
        let next = sealed(&keyring, 3);
        self.stored.open(&keyring).unwrap();
        next.open(&keyring).unwrap();
        let has = |name: &str, bytes: &[u8]| {
            keyring.attachment(name).is_some_and(|found| found.expose() == bytes)
        };
        facts.extend([
            (Tls, has("tls", PEM)),
            (Large, has("large", LARGE)),
            (OtherKeyspace, keyring.keyspace_to_read(OTHER).is_ok()),
            // A record begins with its format and the id of its DEK.
            (NewDek, next.record[..9] != self.stored.record[..9]),
            (FirstDekGone, self.discarded.open(&keyring).is_err()),
        ]);

        let mut sweep = shown(&keyring).unwrap();
        sweep.shown(OTHER);
        sweep.finish_after(|| Ok(())).unwrap();
        facts.push((EndsUnlocked, needs_no_key()));
        facts.into_iter().filter_map(|(fact, holds)| holds.then_some(fact)).collect()
    }
}

//! Histories of audit lines, with one line in each second.

use super::locks::Locks;
use super::methods::Methods;
use crate::audit::Action::{self, LockChanged, LockFollowed, Unlocked, Upgraded};
use crate::audit::Event;
use crate::time::Time;

type Line = (Action, u64, &'static str);

fn events(lines: &[Line]) -> impl Iterator<Item = Event> {
    (1..).zip(lines).map(|(second, (action, version, detail))| Event {
        version: Some(*version),
        detail: Some((*detail).to_owned()),
        ..Event::new(*action, Time::from_seconds(second))
    })
}

fn locks(lines: &[Line]) -> Locks {
    let mut locks = Locks::default();
    events(lines).for_each(|event| locks.add(&event));
    locks
}

/// Returns the seconds between which each unlock key opened the key file.
fn periods(lines: &[Line]) -> Vec<(u64, Option<u64>)> {
    let locks = locks(lines);
    let periods = locks.on_disk(&locks.unlock_keys).into_iter();
    periods.map(|it| (it.from.seconds(), it.until.map(Time::seconds))).collect()
}

const FIRST: Line = (LockChanged, 0, "locked");

#[test]
fn the_key_of_an_upgraded_store_has_always_been_in_use() {
    assert_eq!(periods(&[FIRST, (Upgraded, 0, "locked")]), [(0, None)]);
    assert_eq!(periods(&[FIRST, (Upgraded, 0, "off")]), []);
    assert_eq!(periods(&[FIRST, (Upgraded, 0, "")]), [(1, None)]);
}

#[test]
fn an_old_key_opens_until_a_start_finds_the_key_file_behind() {
    for (version, detail, until) in [(0, "behind the log", 3), (1, "behind the log", 2), (0, "", 2)]
    {
        let lines = [FIRST, (LockChanged, 1, "locked"), (Unlocked, version, detail)];
        assert_eq!(periods(&lines), [(1, Some(until)), (2, None)]);
    }
}

#[test]
fn a_withdrawal_ends_the_pending_key_alone() {
    let lines = [FIRST, (LockChanged, 1, "pending"), (LockChanged, 2, "withdrawn")];
    assert_eq!(periods(&lines), [(1, None), (2, Some(3))]);
}

#[test]
fn following_an_unrecorded_change_is_a_gap() {
    assert_eq!(
        [0, 1].map(|version| locks(&[FIRST, (LockFollowed, version, "")]).has_gap),
        [false, true]
    );
}

#[test]
fn an_earlier_releases_first_lock_declares_no_leak() {
    let locks = locks(&[(LockChanged, 1, "locked"), (LockChanged, 2, "locked")]);
    assert_eq!(locks.renewed_after(Time::default(), false, 0), Some(Time::from_seconds(2)));
}

#[test]
fn a_method_counts_from_its_addition_or_until_its_removal() {
    let lines = ["add tpm", "remove kms", "add pin", "remove pin"];
    let mut methods = Methods::new(Vec::new());
    events(&lines.map(|detail| (Action::UnlockMethodChanged, 0, detail)))
        .for_each(|it| methods.add(&it));
    let expected: [&[&str]; 5] = [&["kms"], &["kms", "tpm"], &["tpm"], &["pin", "tpm"], &["tpm"]];
    for (second, names) in (0..).zip(expected) {
        assert_eq!(Vec::from_iter(methods.at(Time::from_seconds(second))), names);
    }
}

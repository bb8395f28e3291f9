//! The commands that change the unlock key, the recovery key and the payload key.

pub(super) mod advice;
pub(super) mod methods;
mod status;

use std::path::Path;
use std::process::ExitCode;

use nodeseal::UnlockKey;
use nodeseal::cluster::{Duty, KeyIntent, KeyRefusal, Unopened};
use nodeseal::key::{LockRecord, RecoveryCard};

use super::files::Files;
use super::session::{Session, UNFINISHED};
use super::undeclared;
use crate::fail::{Failure, Result};
use crate::new_key::{Home, Target};
use crate::stdio;
pub(super) use status::status;

const REPLACED: &str = "the old unlock key no longer opens the store: use the new one from now on, and keep the old \
     one for earlier backups";
const DISCARDED: &str =
    "discarded the pending unlock key for good: it opens only the backups of its time";

/// Locks a store that is not locked.
pub(super) fn lock(session: &mut Session, to: Target<'_>) -> Result<ExitCode> {
    let (intent, _) = with_new_key(session, to, KeyIntent::lock, false)?;
    change_to(session, to, &intent)
        .inspect(|_| tell!("locked the store: pass the new unlock key from now on"))
}

/// Turns the lock off.
pub(super) fn unlock(session: &mut Session, was_open: bool) -> Result<ExitCode> {
    // A store that needed a key but has no locked record is left over from an interrupted `remove-lock`.
    if was_open && !has(session, LockRecord::is_locked) {
        return Err(KeyRefusal::NotLocked.into());
    }
    let had_recovery = session.had_recovery || has(session, LockRecord::has_recovery);
    let names = methods::names(session);
    methods::removing(session, &names, |session| change(session, &KeyIntent::remove_lock()))?;
    if had_recovery {
        tell!(
            "the recovery key was removed: after the next `lock`, enroll a new one, because the \
             log shows how to forge a key file for this one"
        );
    }
    tell!(
        "removed the lock permanently, so anyone who can read the key file has every key: omit \
         the unlock key from now on (unset NODESEAL_UNLOCK_KEY_FILE), and run `lock --to FILE` to \
         lock it with a new one"
    );
    Ok(ExitCode::SUCCESS)
}

/// Reports what a failed [`unlock`] has left on disk. Call it after the session is closed, which may finish the change.
pub(super) fn after_failed_unlock(files: &Files) {
    match crate::keys::inspect(&files.keys).map(|found| found.is_locked()) {
        Ok(true) => tell!(
            "the store is still locked, and the keys that opened it still do, but the next change \
             may remove the lock: repeat `remove-lock`, or run `lock --to FILE` to stay locked"
        ),
        Ok(false) => tell!(
            "the store is no longer locked, and has no recovery key: omit the unlock key from now \
             on, but keep it until another change has succeeded"
        ),
        Err(_) => {
            tell!("the store may or may not be locked: keep the unlock key, and run `status`")
        }
    }
}

pub(super) fn rotate(session: &mut Session, to: Target<'_>, leaked: bool) -> Result<ExitCode> {
    if leaked {
        let (mut intent, key) = with_new_key(session, to, KeyIntent::leak, true)?;
        // The attacker may have added one. And each would be exposed, and keep the payload key in use until it is used.
        if !methods::names(session).is_empty() {
            tell!(
                "this removes all unlock methods: once nothing is due, add those again that have not leaked"
            );
            intent = KeyIntent::slot_leak(&key, |slot| methods::name_of(slot).is_some());
        }
        let had_pending = has(session, LockRecord::has_pending);
        let had_recovery = session.had_recovery || has(session, LockRecord::has_recovery);
        // The library records these removals.
        let code = methods::removing(session, &[], |session| change_to(session, to, &intent));
        tell_if_recovery_is_gone(session, had_recovery);
        let code = code?;
        tell!("{REPLACED}");
        if had_pending {
            tell!("{DISCARDED}");
        }
        return Ok(code);
    }
    // A method cannot withdraw a pending key, and may be all that the operator has left.
    let replaces = session.is_opened_by_method() && has(session, LockRecord::has_pending);
    let intent = if replaces { KeyIntent::replace_pending } else { KeyIntent::rotate };
    let (intent, _) = with_new_key(session, to, intent, false)?;
    let code = change(session, &intent)?;
    if replaces {
        tell!(
            "the new key has replaced the one that was pending, which now opens only the backups of its time"
        );
    }
    Ok(code)
}

pub(super) fn confirm(session: &mut Session, new: &UnlockKey) -> Result<ExitCode> {
    if session.confirmed {
        tell_if_recovery_is_gone(session, session.had_recovery);
        return maintain(session);
    }
    let (intent, was_pending) = (KeyIntent::confirm(new), has(session, LockRecord::has_pending));
    session.check(&intent).inspect_err(|_| {
        tell!("only the pending key, from `unlock-key rotate --to`, can be confirmed");
    })?;
    let code = change(session, &intent)?;
    if was_pending {
        tell!("{REPLACED}");
        for name in methods::names(session) {
            tell!("the unlock method {name} still opens the store");
        }
    } else {
        tell!("this is already the only unlock key");
    }
    Ok(code)
}

/// Switches to the unlock key that went to `to` immediately. If this is interrupted, no other command finishes the
/// change until the operator has presented the key.
fn change_to(session: &mut Session, to: Target<'_>, intent: &KeyIntent) -> Result<ExitCode> {
    session.begin_key_change()?;
    let before = session.lock_version();
    let done = change(session, intent);
    let after = session.lock_version();
    // A failed audit file makes even a success print errors.
    let has_errors = done.is_err() || session.duties().contains(&Duty::RepairAudit);
    if done.is_err() && before == after && !session.is_unsure {
        tell!("the unlock key was not changed, and the new one opens nothing");
    } else if has_errors && before != after && !session.key_file_lags() {
        tell!("the store is locked with the new unlock key: pass that one from now on");
    } else if done.is_err() {
        let file = if let Target::File(file) = to { file } else { Path::new("FILE") }.display();
        tell!(
            "keep the new unlock key: `unlock-key confirm --new-key-file {file}` finishes the change"
        );
        tell!("until then, the store may still open as it did before, even with a leaked key");
    }
    done
}

pub(super) fn withdraw(session: &mut Session) -> Result<ExitCode> {
    let intent = KeyIntent::withdraw(session.credential()?);
    // Success would suggest that a key which was confirmed is gone.
    if !has(session, LockRecord::has_pending) {
        return Err(KeyRefusal::NonePending.into());
    }
    change(session, &intent).inspect(|_| tell!("{DISCARDED}"))
}

/// Lets a recovery key open the store and its backups, in place of an exposed one.
pub(super) fn enroll(session: &mut Session, card: &RecoveryCard) -> Result<ExitCode> {
    let intent = KeyIntent::enroll_recovery(card, session.credential()?);
    let (had_recovery, before) = (has(session, LockRecord::has_recovery), session.lock_version());
    let enrolled = change(session, &intent);
    if had_recovery && !has(session, LockRecord::has_recovery) {
        tell!(
            "the old recovery key was removed and the new one is NOT enrolled: repeat `recovery enroll`"
        );
    } else if had_recovery && enrolled.is_ok() && session.lock_version() != before {
        tell_revoked("replaced the previous");
    }
    enrolled
}

pub(super) fn drop_recovery(session: &mut Session) -> Result<ExitCode> {
    let intent = KeyIntent::drop_recovery(session.credential()?);
    // If only the key file had one, or a duty asks for a new one, this repeats an earlier attempt.
    let is_repeated = session.had_recovery || session.duties().contains(&Duty::EnrollRecoveryKey);
    if !is_repeated && !has(session, LockRecord::has_recovery) {
        return Err(Failure::Refused(
            "the store has no recovery key: unless an earlier command dropped it, check --data-dir"
                .to_owned(),
        ));
    }
    change(session, &intent).inspect(|_| tell_revoked("removed the"))
}

pub(super) fn decline_recovery(session: &mut Session) -> Result<ExitCode> {
    if has(session, LockRecord::has_recovery) {
        let why = "the store has a recovery key: to do without one, run `recovery drop` first";
        return Err(Failure::Refused(why.to_owned()));
    }
    change(session, &KeyIntent::decline_recovery())
        .inspect(|_| tell!("the store stays without a recovery key"))
}

/// Says so once a leak has removed the recovery key from the key file, even if a later step has failed.
fn tell_if_recovery_is_gone(session: &Session, had_recovery: bool) {
    if had_recovery && !has(session, LockRecord::has_recovery) && !session.key_file_lags() {
        tell_revoked("removed the");
    }
}

fn tell_revoked(how: &str) {
    tell!(
        "{how} recovery key for good: it and its shares no longer open the store or later backups, \
         and it cannot be enrolled again"
    );
}

pub(super) fn rotate_payload_key(session: &mut Session, leaked: bool) -> Result<ExitCode> {
    session.propose(session.cluster.new_payload_key(leaked)?)?;
    maintain(session).inspect_err(|_| tell!("{UNFINISHED}"))
}

fn has(session: &Session, property: fn(&LockRecord) -> bool) -> bool {
    session.cluster.lock_record().is_some_and(|record| property(record))
}

/// Stores a new key before anything is locked with it, unless the change would be refused.
fn with_new_key(
    session: &Session,
    to: Target<'_>,
    intent: fn(&UnlockKey) -> KeyIntent,
    is_leak: bool,
) -> Result<(KeyIntent, UnlockKey)> {
    let key = UnlockKey::generate()?;
    let intent = intent(&key);
    session.check(&intent)?;
    to.check(Home::Dir(session.dir()))?;
    let taken =
        if let Target::File(file) = to { Some(file).filter(|it| it.is_file()) } else { None };
    let found = taken.and_then(|file| stdio::unlock_key(file).ok());
    let record = session.cluster.lock_record().zip(found.as_ref());
    let is_current =
        record.is_some_and(|(record, key)| record.is_for(key) && !record.is_pending_for(key));
    // The repetition of a leak that the log has is no new one.
    let is_declared = has(session, |it| it.leaked() == it.version().max(1))
        && (is_current || session.key_file_lags());
    if is_leak && !is_declared {
        undeclared::mark(session.dir(), session.lock_version().unwrap_or_default());
    }
    if let Some(file) = taken.map(Path::display) {
        // An interrupted attempt may have written it.
        let is_pending = record.is_some_and(|(record, key)| record.is_pending_for(key));
        let next = if is_pending && !is_leak || is_current && session.key_file_lags() {
            format!(
                "run `unlock-key confirm --new-key-file {file}` to finish the change to its key"
            )
        } else if is_current {
            "it holds the store's unlock key: keep it, and choose another file".to_owned()
        } else {
            "keep the key that opens the store now, and choose another file".to_owned()
        };
        return Err(Failure::Refused(format!(
            "{file} already exists, so this command did NOT change the unlock key; {next}"
        )));
    }
    to.write(&key.to_text())?;
    Ok((intent, key))
}

fn change(session: &mut Session, intent: &KeyIntent) -> Result<ExitCode> {
    let unopened = session.change_keys(intent)?;
    Ok(follow_up(session, &unopened))
}

fn maintain(session: &mut Session) -> Result<ExitCode> {
    let unopened = session.maintain()?;
    Ok(follow_up(session, &unopened))
}

fn follow_up(session: &Session, unopened: &[Unopened]) -> ExitCode {
    unopened.iter().for_each(|payload| tell!("{payload}"));
    session.duties().iter().for_each(|duty| tell!("{}", advice::duty(duty)));
    if unopened.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

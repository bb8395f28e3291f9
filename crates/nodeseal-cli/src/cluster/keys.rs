//! The unlock key, the payload key, and the status of all keys.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use nodeseal::cluster::{Cluster, PayloadKeyInfo, Request, UnlockKeyTask};
use nodeseal::key::RecoveryCard;
use nodeseal::keyring::Exposed;
use nodeseal::time::Time;
use nodeseal::{LockRecord, Status, UnlockKey};
use serde::Serialize;

use super::files::Files;
use super::session::{Opener, Session};
use super::view::View;
use crate::fail::{Failure, Result};
use crate::new_key::{Home, Target};
use crate::stdio;

/// Locks a store that is not locked.
pub(super) fn lock(session: &mut Session, was_open: bool, to: Target<'_>) -> Result<ExitCode> {
    let record = record(&session.cluster);
    // A store that opened without a key but has a locked record is left over from an interrupted `lock`.
    if !was_open && record.as_ref().is_some_and(|record| record.is_locked()) {
        return Err(Failure::Refused(
            "the store is already locked: use `unlock-key rotate` to change its key".to_owned(),
        ));
    }
    let version = record.map_or(1, |record| record.version() + 1);
    let key = new_key(session, to)?;
    change_to(session, to, Request::set_lock(LockRecord::locked(version, &key)))
        .inspect(|_| tell!("locked the store: pass the new unlock key from now on"))
}

/// Turns the lock off.
pub(super) fn unlock(session: &mut Session, was_open: bool) -> Result<ExitCode> {
    // A store that needed a key but has no locked record is left over from an interrupted `unlock`.
    let before = match record(&session.cluster) {
        Some(record) if !was_open => record,
        _ => locked(&session.cluster)?,
    };
    finish(session, Request::set_lock(before.turned_off()?))?;
    if before.has_recovery() || session.had_recovery {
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
    let old = locked(&session.cluster)?;
    if old.has_pending() && !leaked {
        let why = "a new unlock key is already pending: run `unlock-key confirm` or `unlock-key \
             withdraw` first";
        return Err(Failure::Refused(why.to_owned()));
    }
    let key = new_key(session, to)?;
    if leaked {
        let record = old.with_key(&key)?.with_leak();
        return change_to(session, to, Request::replace_unlock_key(record));
    }
    finish(session, Request::replace_unlock_key(old.with_pending(&key)?))
}

pub(super) fn confirm(session: &mut Session, new: &UnlockKey) -> Result<ExitCode> {
    if session.confirmed {
        return follow_up(session);
    }
    if record(&session.cluster).is_some_and(|record| record.is_for(new) && !record.has_pending()) {
        tell!("this is already the only unlock key");
        return follow_up(session);
    }
    let request = session.cluster.confirm_unlock_key(new).inspect_err(|_| {
        tell!("only the pending key, from `unlock-key rotate --to`, can be confirmed");
    })?;
    finish(session, request).inspect(|_| {
        tell!("use the new unlock key from now on; earlier backups still need the old one");
    })
}

/// Switches to the unlock key that went to `to` immediately. If this is interrupted, no other command finishes the
/// change until the operator has presented the key.
fn change_to(session: &mut Session, to: Target<'_>, request: Request) -> Result<ExitCode> {
    session.begin_key_change()?;
    let before = session.cluster.lock_record().map(|record| record.version());
    let done = finish(session, request);
    let after = session.cluster.lock_record().map(|record| record.version());
    if done.is_err() && before == after && !session.is_unsure {
        tell!("the unlock key was not changed, and the new one opens nothing");
    } else if done.is_err() && before != after && session.follows_lock_record() {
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
    let version = locked(&session.cluster)?.version();
    if session.opener == Opener::Pending {
        let why = "this is the pending unlock key, which would no longer open the store: pass the \
             old one, or run `unlock-key confirm` to keep this one";
        return Err(Failure::Refused(why.to_owned()));
    }
    finish(session, Request::withdraw_unlock_key(version))
}

/// Lets a recovery key open the store and its backups, in addition to the unlock key.
pub(super) fn enroll(session: &mut Session, card: &RecoveryCard) -> Result<ExitCode> {
    needs_unlock_key(session)?;
    // After a change that was interrupted, the cluster does not know yet that the key file has followed it.
    session.maintain()?;
    let request = session.cluster.set_recovery(Some(card))?;
    if !session.cluster.recovery_is_exposed() {
        return finish(session, request);
    }
    // The old key goes first, because it could read the new one's card.
    let removed = session.propose(session.cluster.set_recovery(None)?);
    let enrolled = removed.and_then(|_| session.maintain()).and_then(|_| {
        let request = session.cluster.set_recovery(Some(card))?;
        finish(session, request)
    });
    if !locked(&session.cluster)?.has_recovery() {
        tell!(
            "the old recovery key was removed and the new one is NOT enrolled: repeat `recovery enroll`"
        );
    }
    enrolled
}

/// Refuses a change that could leave the store with only an unlock key that is lost.
fn needs_unlock_key(session: &Session) -> Result<()> {
    if session.opener == Opener::Recovery {
        let why = "the recovery key cannot authorize this change: run `unlock-key rotate` first, \
             then use the new unlock key";
        return Err(Failure::Refused(why.to_owned()));
    }
    Ok(())
}

pub(super) fn drop_recovery(session: &mut Session) -> Result<ExitCode> {
    needs_unlock_key(session)?;
    if !locked(&session.cluster)?.has_recovery() {
        if session.had_recovery {
            // An earlier attempt was interrupted.
            return follow_up(session);
        }
        return Err(Failure::Refused(
            "the store has no recovery key: unless an earlier command dropped it, check --data-dir"
                .to_owned(),
        ));
    }
    let request = session.cluster.set_recovery(None)?;
    finish(session, request)
}

pub(super) fn rotate_payload_key(session: &mut Session, leaked: bool) -> Result<ExitCode> {
    let request = session.cluster.new_payload_key(leaked)?;
    finish(session, request)
}

fn record(cluster: &Cluster) -> Option<Arc<LockRecord>> {
    cluster.lock_record().map(Arc::clone)
}

fn locked(cluster: &Cluster) -> Result<Arc<LockRecord>> {
    let record = record(cluster).filter(|record| record.is_locked());
    record.ok_or_else(|| {
        Failure::Refused("the store is not locked: run `lock --to FILE` to lock it".to_owned())
    })
}

/// Stores a new key before anything is locked with it.
fn new_key(session: &Session, to: Target<'_>) -> Result<UnlockKey> {
    let key = UnlockKey::generate()?;
    to.save(&key.to_text(), Home::Store(session.dir()))?;
    Ok(key)
}

/// Proposes a key change and runs the maintenance that it requires.
fn finish(session: &mut Session, request: Request) -> Result<ExitCode> {
    session.propose(request)?;
    follow_up(session).inspect_err(|_| {
        tell!(
            "the key change is in the log, but not finished: the next command that changes the \
             store finishes it"
        );
    })
}

fn follow_up(session: &mut Session) -> Result<ExitCode> {
    let unopened = session.maintain()?;
    if session.recovery_is_exposed() {
        tell!(
            "the recovery key was exposed, too: replace it with `recovery new`, `recovery \
             card` and `recovery enroll` before you change the unlock key again"
        );
    }
    unopened.iter().for_each(|payload| tell!("{payload}"));
    if let Some(what) = session.cluster.unlock_key_task().map(task) {
        tell!("{what}");
    }
    Ok(if unopened.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

const fn task(task: UnlockKeyTask) -> &'static str {
    match task {
        UnlockKeyTask::Confirm => {
            "the old unlock key and the new one both open the store, until `unlock-key confirm` or `withdraw`"
        }
        _ => {
            "the unlock key was set while the store held exposed keys: change it once more with `unlock-key rotate`"
        }
    }
}

/// Describes an exposed key and the command that replaces it.
fn ended(exposed: &Exposed) -> String {
    match exposed {
        Exposed::Dek(id) => format!(
            "DEK {id}: `lock` ends that, or `unlock-key rotate --leaked` if the store is locked"
        ),
        Exposed::Attachment(name) => {
            format!("{name}: `lock` ends that, or the next change if the store is locked")
        }
        Exposed::UnlockKey => "the unlock key: `unlock-key rotate --leaked`".to_owned(),
        Exposed::RecoveryKey => {
            "the recovery key: `recovery new`, `recovery card` and `recovery enroll`".to_owned()
        }
        other => other.to_string(),
    }
}

/// The output of `status`.
#[derive(Serialize)]
struct Shown<'a> {
    keys: &'a Status,
    payload_keys: Vec<PayloadKeyInfo>,
    /// Exposed keys and data that are still in use.
    exposed: Vec<String>,
    /// Actions that are due.
    due: Vec<String>,
}

pub(super) fn status(view: &View, json: bool) -> Result<ExitCode> {
    let (cluster, keys, now) = (&view.cluster, &view.keys, Time::now());
    let mut due: Vec<String> =
        cluster.unlock_key_task().map(task).into_iter().map(Into::into).collect();
    due.extend(view.interrupted().map(Into::into));
    let named = |what: &str, secrets: Vec<nodeseal::cluster::SecretInfo>| -> Vec<String> {
        secrets.iter().map(|secret| format!("secret {} {what}", secret.name)).collect()
    };
    due.extend(named("is to be rotated", cluster.due_for_rotation(now)));
    due.extend(named("has expired", cluster.expired(now)));
    let mut exposed = keys.exposed();
    if cluster.recovery_is_exposed() && !exposed.contains(&Exposed::RecoveryKey) {
        exposed.push(Exposed::RecoveryKey);
    }
    let mut exposed: Vec<String> = exposed.iter().map(ended).collect();
    match cluster.under_exposed_key().len() {
        0 => {}
        count => exposed.push(format!(
            "versions of secrets under a payload key that leaked, {count}: the next change ends that"
        )),
    }
    let shown = Shown { keys, payload_keys: cluster.payload_keys(), exposed, due };
    if json {
        stdio::write_json(&shown)?;
        return Ok(ExitCode::SUCCESS);
    }
    let age = |made: u64| (now.seconds().saturating_sub(made)) / 86_400;
    let mut text = format!("protection   {:?}\n", keys.protection).to_lowercase();
    text += &format!("unlock key   version {}\n", keys.kek_version);
    for dek in &keys.deks {
        let state = if dek.active { "active" } else { "retiring" };
        text += &format!("DEK          {} {state}, {} days old\n", dek.id, age(dek.made_at));
    }
    for key in &shown.payload_keys {
        let PayloadKeyInfo { version, made, payloads, .. } = key;
        text += &format!(
            "payload key  version {version}, {} days old, {payloads} payloads\n",
            age(made.seconds())
        );
    }
    for (name, lines) in [("exposed", &shown.exposed), ("due", &shown.due)] {
        text.extend(lines.iter().map(|what| format!("{name:<12} {}\n", crate::shown::Shown(what))));
    }
    stdio::write_out(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

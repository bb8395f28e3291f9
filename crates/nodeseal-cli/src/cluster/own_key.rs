//! Keeps the keys of a store out of its payloads.

use nodeseal::key::decode_saved;
use nodeseal::keyring::Way;
use nodeseal::{LockRecord, RecoveryKey, UnlockKey};

use super::session::Session;
use crate::fail::{Failure, Result};
use crate::stdio::Readings;

const PREFIXES: [&[u8]; 2] = [b"SWMKEY-", b"NSRECOVERY-"];
/// More bytes than the text of a key takes, even if it is wrapped and indented.
const SPAN: usize = 512;

/// Refuses a payload that opens the store, whichever key the command was given.
pub(super) fn refuse(session: &Session, payload: &[u8]) -> Result<()> {
    let record = session.keyring().lock_record();
    // Trying a passphrase is slow, so only a command that has already taken that time does it.
    let is_passphrase = || {
        let opens = |phrase| session.keyring().drill(Way::key(phrase)).is_ok();
        let readings = Readings::of(payload).ok().filter(|_| session.is_opened_by_passphrase());
        readings.is_some_and(|it| opens(it.bytes) || it.differ && opens(it.text))
    };
    if holds_key(&record, payload) || is_passphrase() {
        let why = "the payload holds a key of this store, so every task that gets it could open the store: \
                   nothing was stored; check the file or the pipe";
        return Err(Failure::Usage(why.to_owned()));
    }
    Ok(())
}

fn holds_key(record: &LockRecord, payload: &[u8]) -> bool {
    let opens = |bytes: &[u8]| {
        UnlockKey::from_saved(bytes)
            .is_ok_and(|key| record.is_for(&key) || record.is_pending_for(&key))
            || RecoveryKey::from_saved(bytes).is_ok_and(|key| record.is_recovered_with(&key))
    };
    // As a whole, a file is not read as a key if it is long, has several keys, or has the key in a comment.
    let text = decode_saved(payload).0;
    record.is_locked() && (opens(payload) || candidates(text.expose()).any(opens))
}

/// Returns the text from each prefix of a key, up to the next one.
fn candidates(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let begins = move |at: &usize| {
        let has = |prefix: &&[u8]| {
            text.get(*at..at + prefix.len()).is_some_and(|it| it.eq_ignore_ascii_case(prefix))
        };
        PREFIXES.iter().any(has)
    };
    (0..text.len()).filter(begins).filter_map(move |at| {
        let end = text.len().min(at + SPAN);
        text.get(at..(at + 1..end).find(begins).unwrap_or(end))
    })
}

//! Recognizes the first release's states and commands, which have today's format byte, once decoding has failed.

use super::keys::StoredKey;
use super::payload::SealedPayload;
use super::policy::Labels;
use crate::error::{Error, Result};
use crate::id::{NodeId, SecretId};
use crate::key::LockRecord;
use crate::time::Time;
use crate::wire::{self, Reader, Wire};

const FORMAT: u8 = 1;

/// Judges by the beginning: `applied · lock record · payload keys`. A state with neither of those holds no secret.
pub(super) fn state(bytes: &[u8]) -> Option<Error> {
    let (what, mut is_old) = ("the cluster's state", false);
    let _ = wire::decode_with(what, FORMAT, bytes, |input| {
        input.u64()?;
        is_old = match Option::<LockRecord>::get(input) {
            // Today's first incarnation reads as no record and no key.
            Ok(None) => Vec::<StoredKey>::get(input)?
                .first()
                .is_some_and(|it| it.key.version() > 0 && it.made != Time::default()),
            other => matches!(other, Err(Error::EarlierRelease { .. })),
        };
        Ok(())
    });
    is_old.then(|| Error::earlier(what))
}

/// Knows the requests whose encoding has changed. A lock record is recognized by itself.
pub(super) fn command(bytes: &[u8]) -> Option<Error> {
    let what = "the command";
    wire::decode_with(what, FORMAT, bytes, changed).ok().map(|()| Error::earlier(what))
}

fn changed(input: &mut Reader<'_>) -> Result<()> {
    fn skip<T: Wire>(input: &mut Reader<'_>) -> Result<()> {
        T::get(input).map(drop)
    }
    skip::<(Time, String)>(input)?;
    match input.u8()? {
        // `PutNode`, with a public key.
        13 => skip::<(NodeId, (Labels, Option<[u8; 32]>))>(input),
        // `ReportKeys`, without `locked`.
        14 => skip::<(NodeId, (u64, (u64, (Time, (u64, bool)))))>(input),
        // `Reseal`, with whole payloads.
        20 => skip::<Vec<(SecretId, (u64, (u64, SealedPayload)))>>(input),
        _ => Err(input.damaged()),
    }
}

//! The record, in place.
//!
//! ```text
//! 0    1   0x01
//! 1    8   DEK id
//! 9   16   prefix: random, one draw per call
//! 25  16   Poly1305 tag
//! 41   n   ciphertext
//! ```
//!
//! `K = HKDF(DEK, "record", 0x01, cluster, node, keyspace id)`, `K' = HSalsa20(K, era ‖ prev)`, both u64
//! little-endian; the record is a NaCl secretbox under `K'` with the nonce `prefix ‖ index`.

use core::ops::RangeInclusive;

use super::log_id::{Era, LogId};
use super::{MAX_PLAINTEXT, NAME_LEN, RECORD, named, put_name};
use crate::crypto::TAG_LEN;
use crate::crypto::secretbox::{self, Message, NONCE_LEN, PREFIX_LEN, SUFFIX_LEN, Subkey};
use crate::error::{Error, Misuse, Result};
use crate::key::DekId;
use crate::secret::KEY_LEN;

/// The number of bytes that a record adds to its plaintext.
pub const RECORD_OVERHEAD: usize = NAME_LEN + PREFIX_LEN + TAG_LEN;

/// The lengths that a sealed record can have, in bytes.
const LENS: RangeInclusive<usize> = RECORD_OVERHEAD..=RECORD_OVERHEAD + MAX_PLAINTEXT;

/// Seals records that were checked, as [`seal`] does; `prev` is the era before the first. `derive` fills in the subkey
/// for a prefix and two eras.
pub(super) fn seal_all<'r>(
    derive: impl Fn(Eras, &[u8; PREFIX_LEN], &mut Subkey),
    head: &Head,
    mut prev: Era,
    records: impl Iterator<Item = Result<(LogId, &'r mut [u8])>>,
) -> Result<()> {
    let (mut group, mut run) = (Group::new(), None);
    for record in records {
        let (id, record) = record?;
        let eras = (id.era, prev);
        let same = run == Some(eras);
        if group.is_full() || !same {
            group.seal();
        }
        if !same {
            derive(eras, prefix(head), &mut group.subkey);
            run = Some(eras);
        }
        group.push(suffix(id), put_head(head, record)?);
        prev = id.era;
    }
    group.seal();
    Ok(())
}

/// The bytes before the tag: format, DEK id and prefix.
pub(super) type Head = [u8; HEAD_LEN];

const HEAD_LEN: usize = NAME_LEN + PREFIX_LEN;

pub(super) fn head(dek: DekId, prefix: [u8; PREFIX_LEN]) -> Head {
    let mut head = [0; HEAD_LEN];
    if let Some((name, rest)) = head.split_first_chunk_mut() {
        put_name(RECORD, dek, name);
        rest.copy_from_slice(&prefix);
    }
    head
}

/// Writes the head, and returns the rest of the record.
fn put_head<'r>(head: &Head, record: &'r mut [u8]) -> Result<&'r mut [u8]> {
    let (room, rest) = record.split_first_chunk_mut().ok_or_else(Misuse::buffer)?;
    *room = *head;
    Ok(rest)
}

/// Seals `record`, whose plaintext is stored after [`RECORD_OVERHEAD`] bytes of room. `key` is the log's between the
/// eras of this record and of the one before.
pub(super) fn seal(key: &[u8; KEY_LEN], head: &Head, id: LogId, record: &mut [u8]) -> Result<()> {
    let (tag, body) = put_head(head, record)?.split_first_chunk_mut().ok_or_else(Misuse::buffer)?;
    *tag = secretbox::seal(key, &nonce(head, id), body);
    Ok(())
}

/// The eras of a record and of the one before it.
pub(super) type Eras = (Era, Era);

/// The maximum number of records that are sealed or opened in one call.
const GROUP: usize = 32;

/// Records under one subkey, to be sealed in one go.
struct Group<'r> {
    subkey: Subkey,
    messages: [Message<'r>; GROUP],
    used: usize,
}

impl<'r> Group<'r> {
    fn new() -> Self {
        Self { subkey: Subkey::default(), messages: [const { Message::none() }; GROUP], used: 0 }
    }

    const fn is_full(&self) -> bool {
        self.used == GROUP
    }

    /// Adds a tag and the text after it; there is room.
    fn push(&mut self, suffix: [u8; SUFFIX_LEN], sealed: &'r mut [u8]) {
        if let Some(message) = self.messages.get_mut(self.used) {
            *message = Message { suffix, sealed, right: false };
            self.used += 1;
        }
    }

    /// Seals them, and empties the group.
    fn seal(&mut self) {
        if let Some(messages @ [_, ..]) = self.messages.get_mut(..core::mem::take(&mut self.used)) {
            self.subkey.seal_many(messages);
        }
    }
}

/// Checks that `record` has room for its header, and that its plaintext is not too large.
pub(super) fn check(record: &mut [u8]) -> Result<(&mut [u8; RECORD_OVERHEAD], &mut [u8])> {
    let (head, body) = record.split_first_chunk_mut().ok_or_else(Misuse::buffer)?;
    if body.len() > MAX_PLAINTEXT {
        return Err(Error::too_large("a record", body.len(), MAX_PLAINTEXT));
    }
    Ok((head, body))
}

/// Opens `record` in place and returns its plaintext; one that does not authenticate is unchanged. `key` is as for
/// [`seal`].
pub(super) fn open<'a>(
    key: &[u8; KEY_LEN],
    id: LogId,
    record: &'a mut [u8],
) -> Result<&'a mut [u8]> {
    let (head, sealed) = parts(record)?;
    let (tag, body) = sealed.split_first_chunk_mut().ok_or_else(Misuse::buffer)?;
    secretbox::open(key, &nonce(head, id), tag, body)?;
    Ok(body)
}

/// Opens records in place, as [`open`] does; `prev` is the era before the first. `derive` is as for
/// [`seal_all`], under the DEK that a record names.
///
/// An error comes with the number of the first record that did not open.
pub(crate) fn open_all(
    derive: impl Fn(DekId, Eras, &[u8; PREFIX_LEN], &mut Subkey) -> Result<()>,
    mut prev: Era,
    mut records: &mut [(LogId, &mut [u8])],
) -> Result<(), (usize, Error)> {
    let (mut subkey, mut opened) = (Subkey::default(), 0);
    let mut messages = [const { Message::none() }; GROUP];
    while let [(id, first), others @ ..] = records {
        let (eras, fail) = ((id.era, prev), |error| (opened, error));
        let head = match parts(first) {
            Ok((head, _)) => *head,
            Err(size) => return Err(fail(named(RECORD, first).err().unwrap_or(size))),
        };
        let dek = named(RECORD, &head).map_err(fail)?;
        derive(dek, eras, prefix(&head), &mut subkey).map_err(fail)?;
        // The records that share the subkey. An era's first record shares it with none.
        let shares = |(id, record): &&(LogId, &mut [u8])| {
            (id.era, eras.0) == eras && LENS.contains(&record.len()) && record.starts_with(&head)
        };
        let len = 1 + others.iter().take_while(shares).count();
        let (run, rest) = core::mem::take(&mut records).split_at_mut(len);
        for records in run.chunks_mut(GROUP) {
            let len = records.len();
            for (message, (id, record)) in messages.iter_mut().zip(records) {
                (message.suffix, message.sealed) = (suffix(*id), &mut record[HEAD_LEN..]);
            }
            let messages = &mut messages[..len];
            subkey.open_many(messages);
            if let Some(wrong) = messages.iter().position(|message| !message.right) {
                return Err((opened + wrong, Error::Unauthentic));
            }
            opened += len;
        }
        (prev, records) = (eras.0, rest);
    }
    Ok(())
}

/// Splits a sealed record into its head and the rest.
fn parts(record: &mut [u8]) -> Result<(&Head, &mut [u8])> {
    if record.len() > *LENS.end() {
        return Err(Error::corrupted("longer than a record can be"));
    }
    match record.split_first_chunk_mut() {
        Some((head, sealed)) if sealed.len() >= TAG_LEN => Ok((head, sealed)),
        _ => Err(Error::corrupted("too short for a record")),
    }
}

/// Returns the nonce's first part.
fn prefix(head: &Head) -> &[u8; PREFIX_LEN] {
    let [_, _, _, _, _, _, _, _, _, prefix @ ..] = head;
    prefix
}

/// Returns the nonce's second part.
fn suffix(id: LogId) -> [u8; SUFFIX_LEN] {
    id.index.to_le_bytes()
}

fn nonce(head: &Head, id: LogId) -> [u8; NONCE_LEN] {
    let mut nonce = [0; NONCE_LEN];
    nonce[..PREFIX_LEN].copy_from_slice(prefix(head));
    nonce[PREFIX_LEN..].copy_from_slice(&suffix(id));
    nonce
}

pub(crate) fn era_bytes((era, prev): Eras) -> [u8; PREFIX_LEN] {
    let mut eras = [0; PREFIX_LEN];
    eras[..8].copy_from_slice(&era.get().to_le_bytes());
    eras[8..].copy_from_slice(&prev.get().to_le_bytes());
    eras
}

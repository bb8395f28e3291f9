//! The stored bytes: the stamp, then the text of a key file that holds the set.
//!
//! The file's node, epoch and KEK version repeat the stamp, so its checksum and its tag cover the stamp too.

use super::head::{Kind, STAMP_LEN, Stamp};
use super::names::Names;
use super::set::Set;
use super::slots::Slots;
use crate::crypto::xchacha;
use crate::crypto::xwing::PUBLIC_LEN;
use crate::error::{Error, Misuse, Result};
use crate::key::{Card, Costs, valid_name};
use crate::keyring::{KeyFile, MAX_FILE, With};
use crate::secret::{KEY_LEN, SecretBytes};
use crate::wire::{self, Wire};

/// It differs from the version of a node's key set, so that neither passes for the other.
const VERSION: u8 = 0x81;

/// Stored keys that are still locked.
pub(super) struct Stored<'a> {
    pub(super) bytes: &'a [u8],
    stamp: Stamp,
    pub(super) file: KeyFile,
}

pub(super) fn encode(set: &Set, names: &Names, slots: &Slots) -> Result<Vec<u8>> {
    seal(&set.stamp, slots, contents(set, names, slots))
}

/// Returns what is sealed, behind room for the nonce and the tag.
pub(super) fn contents(set: &Set, names: &Names, slots: &Slots) -> SecretBytes {
    let mut body = SecretBytes::new();
    body.resize(xchacha::OVERHEAD);
    body.extend_from_slice(&[VERSION]);
    set.put(&mut body);
    names.put(&mut body);
    slots.spent.put(&mut body);
    wire::put_len(&mut body, slots.held.len());
    for (slot, exposed) in &slots.held {
        exposed.put(&mut body);
        slot.card.put(&mut body);
    }
    body
}

pub(super) fn seal(stamp: &Stamp, slots: &Slots, body: SecretBytes) -> Result<Vec<u8>> {
    if slots.later {
        return Err(Misuse::ReadOnly.into());
    }
    let held: Vec<_> = slots.held.iter().map(|(slot, _)| slot.clone()).collect();
    let change = u64::from_le_bytes(stamp.change);
    let file = KeyFile::seal(&slots.identity, stamp.generation, change, Some(&held), body)?;
    Ok([&stamp.to_bytes(), file.expose()].concat())
}

/// Returns the key file behind the stamp, whatever the stamp is.
pub(super) fn key_file(bytes: &[u8]) -> Result<KeyFile> {
    let text = bytes.get(STAMP_LEN..).filter(|text| (1..=MAX_FILE).contains(&text.len()));
    let text = text.ok_or(Error::corrupted("the stored keys are truncated or too long"))?;
    KeyFile::parse(&SecretBytes::from(text))
}

impl<'a> Stored<'a> {
    pub(super) fn parse(bytes: &'a [u8], cluster: &str) -> Result<Self> {
        valid_name("cluster", cluster)?;
        let stamp = Stamp::parse(bytes)?;
        if stamp.kind == Kind::Tenant {
            return Err(Misuse::State("these are a tenant's keys: use DataKeys::tenant").into());
        }
        let file = key_file(bytes)?;
        let header = &file.header;
        let change = header.kek_version.to_le_bytes();
        if (header.identity.node(), header.epoch, change)
            != (&stamp.node(), stamp.generation, stamp.change)
        {
            return Err(Error::corrupted("the stored keys do not match their stamp"));
        }
        if header.identity.cluster() != cluster {
            let (expected, found) = (cluster.to_owned(), header.identity.cluster().to_owned());
            return Err(Error::OtherIdentity { what: "cluster", expected, found });
        }
        Ok(Self { bytes, stamp, file })
    }

    pub(super) fn open(&self, with: With<'_>) -> Result<(Set, Names, Slots)> {
        let (file_key, opened) = self.file.file_key(with, &Costs::CEILING)?;
        let body = self.file.body(&file_key)?;
        wire::decode_with("the stored keys' contents", VERSION, body.expose(), |input| {
            let (set, (names, spent)) = (Set::get(self.stamp, input)?, Wire::get(input)?);
            let cards = (0..input.count(PUBLIC_LEN)?)
                .map(|_| Ok((bool::get(input)?, Card::read(input.take(PUBLIC_LEN + KEY_LEN)?)?)));
            let (exposed, cards): (Vec<_>, _) = cards.collect::<Result<_>>()?;
            let held = self.file.slots(cards)?.into_iter().zip(exposed).collect();
            let (identity, later) = (self.file.header.identity.clone(), self.file.is_later());
            Ok((
                set,
                names,
                Slots { identity, held, spent, opened, later, dropped: Default::default() },
            ))
        })
    }
}

//! The key set: the sealed contents of a key file.
//!
//! A version byte, then fields of `tag 1 · length 4 (little-endian) · value`. Unknown fields with
//! the tag's highest bit set are kept as they are; any other unknown field means that a later
//! version wrote the file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::live::LiveDek;
use super::registry::{Fence, KeyspaceId, MAX_KEYSPACES, Owner, Registered};
use super::room::Room;
use super::slot::{Opener, Slot};
use crate::crypto::xchacha;
use crate::crypto::xwing::PUBLIC_LEN;
use crate::error::{Error, Result};
use crate::key::{
    Card, Dek, DekFacts, DekId, EARLIER_DEKS, EarlierDeks, Lifecycle, MAX_DEKS, Mode, Reasons,
    SlotId, valid_name,
};
use crate::secret::{GuardedBytes, KEY_LEN, SecretBytes, SecretKey};

const VERSION: u8 = 1;
/// Active DEK: `key 32 · made-at 8 · exposed 1 · uses 8`.
const ACTIVE: u8 = 1;
/// Retiring DEK, in the same form.
const RETIRING: u8 = 2;
/// `mode 1 · target version 8 · running reasons 1 · queued reasons 1 · leak 8`.
const ROTATION: u8 = 3;
/// A known slot's card: `exposed 1 · recipient 1216 · auth 32`; in the order of the slots.
const CARD: u8 = 4;
/// `exposed 1 (2: public) · name length 1 · name · bytes`.
const ATTACHMENT: u8 = 5;
/// `id 16 · owner 1 · floor 8 · fenced 1 · sequence 8 · hash 32 · name`; in the order of the names.
const KEYSPACE: u8 = 6;
/// `count 8`, unless it is 0.
const RENEWALS: u8 = 7;
const OPTIONAL: u8 = 0x80;
const CARD_LEN: usize = 1 + PUBLIC_LEN + KEY_LEN;

/// The length of a keyspace's field before the name, in bytes.
const KEYSPACE_HEAD: usize = 66;
const OWNERS: [Owner; 3] = [Owner::Begun, Owner::Store, Owner::Caller];

/// In the place of an attachment's exposure: it is not secret.
const PUBLIC: u8 = 2;

const CLEAR: u8 = 0;
const LOCKED: u8 = 1;
const UNLOCKING: u8 = 2;

/// Everything that a keyring knows and writes.
#[derive(Clone)]
pub(super) struct KeySet {
    pub(super) lifecycle: Lifecycle,
    pub(super) deks: Vec<StoredDek>,
    pub(super) slots: Vec<Arc<Slot>>,
    pub(super) attachments: BTreeMap<String, Arc<GuardedBytes>>,
    /// The register of keyspaces, by their names.
    pub(super) keyspaces: BTreeMap<String, Registered>,
    /// The number of writes in a row that unlocking has made by itself, to renew a slot. They come before any check
    /// for a rollback, so they must not help an older file to pass one.
    pub(super) renewals: u64,
    /// Optional fields of a later version.
    pub(super) kept: Vec<(u8, Arc<GuardedBytes>)>,
    /// The slots that this process has opened, or made with what opens them. Not stored.
    pub(super) proven: BTreeSet<SlotId>,
    /// No sweep by the caller has shown yet that nothing is under the first release's DEKs. Not stored.
    pub(super) needs_earlier: bool,
}

#[derive(Clone)]
pub(super) struct StoredDek {
    pub(super) live: Arc<LiveDek>,
    /// The DEK seals no more than this many times before the file is written again.
    pub(super) reserved: u64,
}

impl KeySet {
    /// Returns the slots of unlock keys: the current one's, and after it the pending one's.
    pub(super) fn unlock_slots(&self) -> impl Iterator<Item = &Arc<Slot>> {
        self.slots.iter().filter(|slot| slot.head.kind == Opener::Unlock)
    }

    /// Returns the slots that do not follow the lock record.
    pub(super) fn own_slots(&self) -> impl Iterator<Item = &Arc<Slot>> {
        self.slots.iter().filter(|slot| !slot.head.kind.follows_record())
    }

    pub(super) fn stored(&self, id: DekId) -> Option<&StoredDek> {
        self.deks.iter().find(|stored| stored.live.id() == id)
    }

    /// Returns the ids of the first release's DEKs that the file holds.
    pub(super) fn earlier_ids(&self) -> Vec<DekId> {
        let held = self.attachments.get(EARLIER_DEKS);
        let held = held.and_then(|bytes| EarlierDeks::decode(bytes.expose()).ok());
        held.iter().flat_map(|held| &held.deks).map(Dek::id).collect()
    }

    /// Encodes the set, leaving room in front for the nonce and the tag.
    pub(super) fn encode(&self) -> Result<SecretBytes> {
        let mut out = SecretBytes::new();
        out.resize(xchacha::OVERHEAD);
        out.extend_from_slice(&[VERSION]);
        let life = &self.lifecycle;
        for facts in life.deks() {
            let tag = if facts.id == life.active.id { ACTIVE } else { RETIRING };
            let stored = self.stored(facts.id).ok_or_else(|| facts.id.unknown())?;
            field(&mut out, tag, 49)?;
            out.extend_from_slice(stored.live.secret().expose());
            out.extend_from_slice(&facts.made_at.to_le_bytes());
            out.extend_from_slice(&[u8::from(facts.exposed)]);
            out.extend_from_slice(&stored.reserved.to_le_bytes());
        }
        let (mode, target) = match life.mode {
            Mode::Clear => (CLEAR, 0),
            Mode::Locked => (LOCKED, 0),
            Mode::Unlocking { target } => (UNLOCKING, target),
        };
        field(&mut out, ROTATION, 19)?;
        out.extend_from_slice(&[mode]);
        out.extend_from_slice(&target.to_le_bytes());
        out.extend_from_slice(&[life.running.bits(), life.queued.bits()]);
        out.extend_from_slice(&life.leak.to_le_bytes());
        for slot in &self.slots {
            let exposed = life.slots.get(&slot.head.id).copied().unwrap_or(true);
            field(&mut out, CARD, CARD_LEN)?;
            out.extend_from_slice(&[u8::from(exposed)]);
            slot.card.put(&mut out);
        }
        for (name, bytes) in &self.attachments {
            let exposed = life.attachments.get(name).map_or(PUBLIC, |exposed| u8::from(*exposed));
            let name_len = u8::try_from(name.len()).map_err(|_| unreadable())?;
            field(&mut out, ATTACHMENT, 2 + name.len() + bytes.len())?;
            out.extend_from_slice(&[exposed, name_len]);
            out.extend_from_slice(name.as_bytes());
            out.extend_from_slice(bytes.expose());
        }
        for (name, registered) in &self.keyspaces {
            field(&mut out, KEYSPACE, KEYSPACE_HEAD + name.len())?;
            out.extend_from_slice(registered.id.as_bytes());
            out.extend_from_slice(&[registered.owner as u8]);
            out.extend_from_slice(&registered.floor.to_le_bytes());
            let fence = registered.fence.unwrap_or(Fence { sequence: 0, hash: [0; 32] });
            out.extend_from_slice(&[u8::from(registered.fence.is_some())]);
            out.extend_from_slice(&fence.sequence.to_le_bytes());
            out.extend_from_slice(&fence.hash);
            out.extend_from_slice(name.as_bytes());
        }
        if self.renewals > 0 {
            field(&mut out, RENEWALS, 8)?;
            out.extend_from_slice(&self.renewals.to_le_bytes());
        }
        for (tag, bytes) in &self.kept {
            field(&mut out, *tag, bytes.len())?;
            out.extend_from_slice(bytes.expose());
        }
        Ok(out)
    }

    /// Decodes the output of [`KeySet::encode`]; `slots` makes slots of the cards that it held.
    pub(super) fn decode(
        bytes: &[u8],
        kek_version: u64,
        slots: impl FnOnce(Vec<Card>) -> Result<Vec<Arc<Slot>>>,
    ) -> Result<Self> {
        let mut parts = Parts::default();
        let (version, mut rest) = bytes.split_first().ok_or_else(unreadable)?;
        if *version != VERSION {
            return Err(Error::unsupported("key set version", version));
        }
        while !rest.is_empty() {
            let (head, after) = rest.split_first_chunk::<5>().ok_or_else(unreadable)?;
            let [tag, len @ ..] = *head;
            let len = usize::try_from(u32::from_le_bytes(len)).map_err(|_| unreadable())?;
            let (value, after) = after.split_at_checked(len).ok_or_else(unreadable)?;
            parts.field(tag, value)?;
            rest = after;
        }
        let (mode, running, queued, leak) = parts.rotation.ok_or_else(unreadable)?;
        let active = parts.active.ok_or_else(unreadable)?;
        let (exposed, cards): (Vec<bool>, Vec<Card>) = parts.cards.into_iter().unzip();
        let slots = slots(cards)?;
        let exposure = slots.iter().map(|slot| slot.head.id).zip(exposed).collect();
        Ok(Self {
            lifecycle: Lifecycle {
                mode,
                kek_version,
                active,
                retiring: parts.retiring,
                running,
                queued,
                attachments: parts.exposure,
                slots: exposure,
                leak,
            },
            deks: parts.deks,
            slots,
            attachments: parts.attachments,
            keyspaces: parts.keyspaces,
            renewals: parts.renewals,
            kept: parts.kept,
            proven: BTreeSet::new(),
            needs_earlier: true,
        })
    }
}

#[derive(Default)]
struct Parts {
    active: Option<DekFacts>,
    retiring: Vec<DekFacts>,
    deks: Vec<StoredDek>,
    rotation: Option<Rotation>,
    cards: Vec<(bool, Card)>,
    exposure: BTreeMap<String, bool>,
    attachments: BTreeMap<String, Arc<GuardedBytes>>,
    room: Room,
    keyspaces: BTreeMap<String, Registered>,
    renewals: u64,
    kept: Vec<(u8, Arc<GuardedBytes>)>,
}

impl Parts {
    fn field(&mut self, tag: u8, value: &[u8]) -> Result<()> {
        match tag {
            ACTIVE => {
                let facts = self.dek(value)?;
                if self.active.replace(facts).is_some() {
                    return Err(unreadable());
                }
            }
            RETIRING => {
                let facts = self.dek(value)?;
                self.retiring.push(facts);
            }
            ROTATION => {
                if self.rotation.replace(rotation(value)?).is_some() {
                    return Err(unreadable());
                }
            }
            CARD => self.cards.push(card(value)?),
            ATTACHMENT => self.attachment(value)?,
            KEYSPACE => self.keyspace(value)?,
            RENEWALS => {
                let count = u64::from_le_bytes(value.try_into().map_err(|_| unreadable())?);
                if count == 0 || core::mem::replace(&mut self.renewals, count) != 0 {
                    return Err(unreadable());
                }
            }
            _ if tag & OPTIONAL != 0 => self.kept.push((tag, Arc::new(GuardedBytes::key(value)))),
            _ => return Err(Error::unsupported("key set field", tag)),
        }
        Ok(())
    }

    fn dek(&mut self, value: &[u8]) -> Result<DekFacts> {
        let value: &[u8; 49] = value.try_into().map_err(|_| unreadable())?;
        let (key, rest) = value.split_first_chunk::<32>().ok_or_else(unreadable)?;
        let dek = Dek::from_key(SecretKey::init(|bytes| bytes.copy_from_slice(key)));
        let id = dek.id();
        let facts = DekFacts { id, made_at: u64_at(rest, 0)?, exposed: flag(rest[8])? };
        let reserved = u64_at(rest, 9)?;
        if self.deks.len() == MAX_DEKS || self.deks.iter().any(|d| d.live.id() == id) {
            return Err(unreadable());
        }
        // Reserved uses count as consumed, because the actual number is unknown.
        self.deks.push(StoredDek { live: Arc::new(LiveDek::new(dek, reserved)), reserved });
        Ok(facts)
    }

    fn attachment(&mut self, value: &[u8]) -> Result<()> {
        let (&[exposed, name_len], rest) = value.split_first_chunk().ok_or_else(unreadable)?;
        let (name, bytes) = rest.split_at_checked(usize::from(name_len)).ok_or_else(unreadable)?;
        let name = core::str::from_utf8(name).map_err(|_| unreadable())?;
        self.room.take(name, bytes).map_err(|_| unreadable())?;
        if exposed != PUBLIC {
            self.exposure.insert(name.to_owned(), flag(exposed)?);
        }
        match self.attachments.insert(name.to_owned(), Arc::new(GuardedBytes::key(bytes))) {
            None => Ok(()),
            Some(_) => Err(unreadable()),
        }
    }

    fn keyspace(&mut self, value: &[u8]) -> Result<()> {
        let (head, name) = value.split_first_chunk::<KEYSPACE_HEAD>().ok_or_else(unreadable)?;
        let name = core::str::from_utf8(name).map_err(|_| unreadable())?;
        valid_name("keyspace", name).map_err(|_| unreadable())?;
        let (id, rest) = head.split_first_chunk().ok_or_else(unreadable)?;
        let owner = OWNERS.get(usize::from(rest[0])).ok_or_else(unreadable)?;
        let hash = rest.last_chunk().ok_or_else(unreadable)?;
        let fence = Fence { sequence: u64_at(rest, 10)?, hash: *hash };
        let fenced = flag(rest[9])?;
        let registered = Registered {
            id: KeyspaceId::from_bytes(*id),
            owner: *owner,
            floor: u64_at(rest, 1)?,
            fence: fenced.then_some(fence),
        };
        let none = fenced || (fence.sequence, fence.hash) == (0, [0; 32]);
        let ordered = self.keyspaces.last_key_value().is_none_or(|(last, _)| **last < *name);
        let another = self.keyspaces.values().all(|other| other.id != registered.id);
        if !none || !ordered || !another || self.keyspaces.len() == MAX_KEYSPACES {
            return Err(unreadable());
        }
        self.keyspaces.insert(name.to_owned(), registered);
        Ok(())
    }
}

fn card(value: &[u8]) -> Result<(bool, Card)> {
    let (exposed, card) = value.split_first().ok_or_else(unreadable)?;
    Ok((flag(*exposed)?, Card::read(card)?))
}

/// Mode, why DEKs are retiring, why there will be one more round, the last leak acted on.
type Rotation = (Mode, Reasons, Reasons, u64);

fn rotation(value: &[u8]) -> Result<Rotation> {
    let value: &[u8; 19] = value.try_into().map_err(|_| unreadable())?;
    let mode = match (value[0], u64_at(value, 1)?) {
        (CLEAR, 0) => Mode::Clear,
        (LOCKED, 0) => Mode::Locked,
        (UNLOCKING, target) => Mode::Unlocking { target },
        _ => return Err(unreadable()),
    };
    let [running, queued] = [value[9], value[10]].map(Reasons::from_bits);
    Ok((mode, running, queued, u64_at(value, 11)?))
}

fn field(out: &mut SecretBytes, tag: u8, len: usize) -> Result<()> {
    let len = u32::try_from(len).map_err(|_| unreadable())?;
    out.extend_from_slice(&[tag]);
    out.extend_from_slice(&len.to_le_bytes());
    Ok(())
}

fn flag(byte: u8) -> Result<bool> {
    match byte {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(unreadable()),
    }
}

fn u64_at(bytes: &[u8], at: usize) -> Result<u64> {
    let bytes = bytes.get(at..).and_then(<[u8]>::first_chunk).ok_or_else(unreadable)?;
    Ok(u64::from_le_bytes(*bytes))
}

fn unreadable() -> Error {
    Error::corrupted("the key set is not well formed")
}

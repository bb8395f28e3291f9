//! Sealing a key file's contents, and opening them with the secret of a slot: bytes in, bytes out.

use std::sync::Arc;

use subtle::ConstantTimeEq;

use super::format::{Header, KeyFile, MAX_FILE, SlotLine, Slots};
use super::set::KeySet;
use super::slot::{Opener, Slot, With, commitment};
use crate::crypto::{random, verdict, xchacha};
use crate::error::{Error, Result};
use crate::key::{Card, Costs, CredentialRef, Identity, Mode, SlotId};
use crate::secret::{SecretBytes, SecretKey};

impl KeyFile {
    /// Returns the text of a file that holds `body` under a new file key, which is wrapped in `slots` or else stored in
    /// plaintext. `body` begins with room for the nonce and the tag.
    pub(crate) fn seal(
        identity: &Identity,
        epoch: u64,
        kek_version: u64,
        slots: Option<&[Arc<Slot>]>,
        mut body: SecretBytes,
    ) -> Result<SecretBytes> {
        let file_key = random::key()?;
        let wrap = |slot: &Arc<Slot>| slot.wrap(identity, &file_key).map(SlotLine::Known);
        let slots = match slots {
            None => Slots::Clear(file_key.duplicate()),
            Some(slots) => Slots::Wrapped(slots.iter().map(wrap).collect::<Result<_>>()?),
        };
        let header = Header::new(identity.clone(), epoch, kek_version, slots, &file_key).encode();
        xchacha::cold::seal(file_key.expose(), header.expose(), body.expose_mut())?;
        let file = Self::encode(&header, body.expose());
        // Nobody could read it again.
        if file.len() > MAX_FILE {
            return Err(Error::too_large("the key file", file.len(), MAX_FILE));
        }
        Ok(file)
    }

    /// Returns the file key, and the slot that yielded it. The confirmations decide: if none matches, the key is wrong.
    /// A passphrase's slot that asks for more than `ceiling` is skipped.
    pub(crate) fn file_key(&self, with: With<'_>, ceiling: &Costs) -> Result<(SecretKey, SlotId)> {
        let Slots::Wrapped(slots) = &self.header.slots else { return Err(Error::WrongKey) };
        let mut passed_over = None;
        for slot in slots {
            let SlotLine::Known(slot) = slot else { continue };
            if let (With::Secret(CredentialRef::Passphrase(_)), Opener::Passphrase(asked)) =
                (with, &slot.head.kind)
                && !asked.are_within(ceiling)
            {
                passed_over = Some(*asked);
                continue;
            }
            if let Some(file_key) = slot.unwrap(&self.header.identity, with)? {
                return Ok((file_key, slot.head.id));
            }
        }
        Err(passed_over.map_or(Error::WrongKey, |asked| Error::TooCostly {
            asked: asked.to_string(),
            ceiling: ceiling.to_string(),
        }))
    }

    /// Returns `true` if the file has slots that this version does not know, and so cannot write.
    pub(crate) fn is_later(&self) -> bool {
        matches!(&self.header.slots, Slots::Wrapped(slots)
            if slots.iter().any(|slot| matches!(slot, SlotLine::Unknown(_))))
    }

    /// Decrypts the contents with the file key.
    pub(crate) fn body(&self, file_key: &SecretKey) -> Result<SecretBytes> {
        let commit = commitment(file_key).ct_eq(&self.header.commit);
        if !verdict::public(commit.into()) {
            return Err(Error::corrupted("the key file commits to another file key"));
        }
        xchacha::cold::open_from(file_key.expose(), self.header.encode().expose(), &self.sealed)
    }

    /// Decrypts the key set with the file key.
    pub(super) fn set(&self, file_key: &SecretKey) -> Result<KeySet> {
        let body = self.body(file_key)?;
        let set =
            KeySet::decode(body.expose(), self.header.kek_version, |cards| self.slots(cards))?;
        let clear = matches!(self.header.slots, Slots::Clear(_));
        if clear != (set.lifecycle.mode == Mode::Clear) {
            return Err(Error::corrupted("the key set does not match its slots"));
        }
        Ok(set)
    }

    /// Returns the slots that are written again, each with the card that the key set holds for it.
    pub(crate) fn slots(&self, cards: Vec<Card>) -> Result<Vec<Arc<Slot>>> {
        let lines: &[SlotLine] = match &self.header.slots {
            Slots::Clear(_) => &[],
            Slots::Wrapped(lines) => lines,
        };
        let known: Vec<_> = lines
            .iter()
            .filter_map(|line| match line {
                SlotLine::Known(slot) => Some(slot),
                SlotLine::Unknown(_) => None,
            })
            .collect();
        // With another card the next write would lock the file for a key that nobody has.
        let identity = &self.header.identity;
        let fit = known.iter().zip(&cards).all(|(slot, card)| slot.confirms(identity, &card.auth));
        let mut ids: Vec<SlotId> = known.iter().map(|slot| slot.head.id).collect();
        ids.sort_unstable();
        ids.dedup();
        if ids.len() != cards.len() || known.len() != cards.len() || !fit {
            return Err(Error::corrupted("the key set does not match its slots"));
        }
        let slot = |(line, card): (&&super::slot::WrappedSlot, Card)| {
            Arc::new(Slot { head: line.head.clone(), card })
        };
        Ok(known.iter().zip(cards).map(slot).collect())
    }
}

//! Sealed assignments, for transports whose own protection ends before it reaches the node.
//!
//! HPKE is set up once per node session, and all assignments are sealed in order in that context. An assignment
//! therefore costs no KEM operation, and messages of another session, node or cluster do not open.

use core::fmt;

use super::Assignment;
use crate::crypto::hpke::{Psk, Receiver, SUITE, Sender};
use crate::crypto::xwing::Public;
use crate::crypto::xwing::{SHARE_LEN, Share};
use crate::crypto::{TAG_LEN, hkdf};
use crate::error::{Error, Misuse, Result};
use crate::id::NodeId;
use crate::key::{Card, Identity, auth, psk, seed};
use crate::secret::{SecretBytes, SecretKey};

/// Names the pre-shared key.
const PSK_ID: &[u8] = b"node";
/// The context in which a node's card and seed are derived from its key.
pub(super) const CONTEXT: &[&[u8]] = &[b"node"];

/// Seals a node's [assignments](crate::glossary#assignment) for one of its sessions. Created by
/// [`NodeCard::outbox`](super::NodeCard::outbox).
///
/// # Format
///
/// A sealed assignment is `number 8 · ciphertext · tag 16`. Numbers are little-endian and start at 0. The first message
/// carries HPKE's 1120-byte encapsulated key between the number and the ciphertext.
pub struct Outbox {
    node: NodeId,
    /// The public key on the card that it seals to.
    pub(super) recipient: Public,
    session: [u8; 16],
    sender: Sender,
    /// The encapsulated key, which is sent with the first message.
    share: Option<Share>,
    next: u64,
}

impl Outbox {
    pub(super) fn new(card: &Card, node: &Identity, session: [u8; 16]) -> Result<Self> {
        card.auth.check()?;
        let psk = psk(&card.auth);
        let psk = Psk { key: &psk, id: PSK_ID };
        let (share, sender) = Sender::new(&card.recipient, psk, &info(node, &session))?;
        let (node, recipient) = (node.node_id().clone(), card.recipient.clone());
        Ok(Self { node, recipient, session, sender, share: Some(share), next: 0 })
    }

    /// Returns the session that this outbox seals for. Create a new outbox when the node presents another session,
    /// or when its card [was replaced](super::NodeCard::is_for).
    #[must_use]
    pub const fn session(&self) -> [u8; 16] {
        self.session
    }

    /// Seals the next assignment. Send them in this order.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::State`] for another node's assignment.
    pub fn seal(&mut self, assignment: &Assignment) -> Result<Vec<u8>> {
        if assignment.node != self.node {
            return Err(Misuse::State("the assignment is for another node").into());
        }
        self.sender.check()?;
        let share = self.share.as_ref().map_or(&[][..], |share| &share[..]);
        let (plain, head) = (assignment.encode(), 8 + share.len());
        let mut message = SecretBytes::with_capacity(head + plain.len() + TAG_LEN);
        message.extend_from_slice(&self.next.to_le_bytes());
        message.extend_from_slice(share);
        message.extend_from_slice(plain.expose());
        message.resize(head + plain.len() + TAG_LEN);
        self.sender.seal(&[], message.expose_mut().get_mut(head..).unwrap_or_default())?;
        self.share = None;
        self.next += 1;
        Ok(message.into_vec())
    }
}

impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outbox")
            .field("node", &self.node)
            .field("next", &self.next)
            .finish_non_exhaustive()
    }
}

/// Opens a node's assignments in one of its sessions. Created by [`NodeKey::inbox`](super::NodeKey::inbox).
///
/// A session is with a single manager. Start a new one whenever the node starts, switches to another manager, or gets
/// an error from the inbox.
pub struct Inbox {
    key: SecretKey,
    session: [u8; 16],
    info: Vec<u8>,
    /// `None` until the first message is opened.
    receiver: Option<Receiver>,
    next: u64,
}

impl Inbox {
    pub(super) fn new(key: SecretKey, me: &Identity, session: [u8; 16]) -> Self {
        Self { key, session, info: info(me, &session), receiver: None, next: 0 }
    }

    /// Returns the session's unique id. The node sends it when it asks for its assignment; it is not secret.
    #[must_use]
    pub const fn session(&self) -> [u8; 16] {
        self.session
    }

    /// Opens the next assignment. A message that fails to open does not advance the session.
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`Error::OutOfOrder`] if an assignment was lost or repeated.
    /// - [`Error::Unauthentic`] if it was altered, or sealed for another session, node or cluster.
    /// - [`Error::Corrupted`] or [`Error::Unsupported`] if it is not an assignment of this version.
    pub fn open(&mut self, sealed: &[u8]) -> Result<Assignment> {
        self.key.check()?;
        let (number, rest) = sealed.split_first_chunk().ok_or_else(short)?;
        let found = u64::from_le_bytes(*number);
        if found != self.next {
            return Err(Error::OutOfOrder { found, expected: self.next });
        }
        let plain = if let Some(receiver) = &mut self.receiver {
            open(receiver, rest)?
        } else {
            let (share, rest) = rest.split_first_chunk().ok_or_else(short)?;
            let mut receiver = self.set_up(share)?;
            let plain = open(&mut receiver, rest)?;
            self.receiver = Some(receiver);
            plain
        };
        self.next += 1;
        Assignment::decode(plain.expose())
    }

    fn set_up(&self, share: &[u8; SHARE_LEN]) -> Result<Receiver> {
        let psk = psk(&auth(&self.key, CONTEXT));
        let psk = Psk { key: &psk, id: PSK_ID };
        Receiver::new(&seed(&self.key, CONTEXT), share, psk, &self.info)
    }
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").field("next", &self.next).finish_non_exhaustive()
    }
}

fn open(receiver: &mut Receiver, sealed: &[u8]) -> Result<SecretBytes> {
    let mut message = SecretBytes::from(sealed);
    let len = receiver.open(&[], message.expose_mut())?.len();
    message.resize(len);
    Ok(message)
}

fn info(node: &Identity, session: &[u8; 16]) -> Vec<u8> {
    const LABEL: &str = "nodeseal/v1/box";
    let (cluster, node) = (node.cluster().as_bytes(), node.node().as_bytes());
    hkdf::encode(&[LABEL.as_bytes(), &SUITE, cluster, node, session])
}

fn short() -> Error {
    Error::corrupted("a sealed assignment is too short")
}

#[cfg(test)]
mod tests;

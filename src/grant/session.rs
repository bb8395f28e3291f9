//! Sealed assignments, for transports whose own protection ends before it reaches the node.
//!
//! HPKE sends one key per node session, under which all its assignments are sealed. An assignment therefore costs no
//! KEM operation, and messages of another session, node or cluster do not open.

use core::fmt;

use super::Assignment;
use crate::crypto::hpke::{self, Psk, Receiver, SUITE, Sender};
use crate::crypto::xwing::Public;
use crate::crypto::xwing::{SHARE_LEN, Share};
use crate::crypto::{TAG_LEN, hkdf, random, xchacha};
use crate::error::{Error, Misuse, Result};
use crate::id::NodeId;
use crate::key::{Card, Identity, auth, psk, seed};
use crate::secret::{SecretBytes, SecretKey};

/// Names the pre-shared key.
const PSK_ID: &[u8] = b"node";
/// The context in which a node's card and seed are derived from its key.
pub(super) const CONTEXT: &[&[u8]] = &[b"node"];
/// Begins the id of a session whose inbox opens version 2.
const OPENS_V2: [u8; 4] = *b"nsv2";
/// The length of a message's number. The byte after it is the version.
const NUMBER_LEN: usize = 7;

/// The version of a session's messages, as their eighth byte says it.
#[derive(Clone, Copy)]
pub(super) enum Version {
    /// HPKE's own cipher, with counted nonces.
    One = 0,
    /// XChaCha20-Poly1305, with drawn nonces.
    Two = 2,
}

impl Version {
    /// Returns the latest version that the node of `session` says it opens.
    pub(super) fn offered(session: &[u8; 16]) -> Self {
        if session.starts_with(&OPENS_V2) { Self::Two } else { Self::One }
    }

    fn head(self, number: u64) -> [u8; 8] {
        let mut head = number.to_le_bytes();
        head[NUMBER_LEN] = self as u8;
        head
    }

    fn info(self, node: &Identity, session: &[u8; 16]) -> Vec<u8> {
        let label = match self {
            Self::One => "nodeseal/v1/box",
            Self::Two => "nodeseal/v2/box",
        };
        let (cluster, node) = (node.cluster().as_bytes(), node.node().as_bytes());
        hkdf::encode(&[label.as_bytes(), &SUITE, cluster, node, session])
    }
}

/// One side's cipher for a session.
enum Cipher<Counting> {
    One(Counting),
    Two(SecretKey),
}

/// Seals a node's [assignments](crate::glossary#assignment) for one of its sessions. Created by
/// [`NodeCard::outbox_v2`](super::NodeCard::outbox_v2).
///
/// # Format
///
/// A sealed assignment is `number 7 · 0x02 · nonce 24 · tag 16 · ciphertext`, or in version 1
/// `number 7 · 0x00 · ciphertext · tag 16`. Numbers are little-endian and start at 0. The first message carries HPKE's
/// 1120-byte encapsulated key after its first eight bytes.
pub struct Outbox {
    node: NodeId,
    /// The public key on the card that it seals to.
    pub(super) recipient: Public,
    session: [u8; 16],
    cipher: Cipher<Sender>,
    /// The encapsulated key, which is sent with the first message.
    share: Option<Share>,
    next: u64,
}

impl Outbox {
    pub(super) fn new(
        card: &Card,
        node: &Identity,
        session: [u8; 16],
        version: Version,
    ) -> Result<Self> {
        card.auth.check()?;
        let psk = psk(&card.auth);
        let psk = Psk { key: &psk, id: PSK_ID };
        let info = version.info(node, &session);
        let (share, cipher) = match version {
            Version::One => {
                let (share, sender) = Sender::new(&card.recipient, psk, &info)?;
                (share, Cipher::One(sender))
            }
            Version::Two => {
                let (share, key) = hpke::send_key(&card.recipient, psk, &info)?;
                (share, Cipher::Two(key))
            }
        };
        let (node, recipient) = (node.node_id().clone(), card.recipient.clone());
        Ok(Self { node, recipient, session, cipher, share: Some(share), next: 0 })
    }

    /// Returns the session that this outbox seals for. Create a new outbox when the node presents another session,
    /// or when its card [was replaced](super::NodeCard::is_for).
    #[must_use]
    pub const fn session(&self) -> [u8; 16] {
        self.session
    }

    /// Returns the version of its messages: 2, or 1 for a node that offers no later one.
    #[must_use]
    pub const fn version(&self) -> u8 {
        match self.cipher {
            Cipher::One(_) => 1,
            Cipher::Two(_) => 2,
        }
    }

    /// Seals the next assignment. Send them in this order.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::State`] for another node's assignment, or with [`Error::Random`].
    pub fn seal(&mut self, assignment: &Assignment) -> Result<Vec<u8>> {
        if assignment.node != self.node {
            return Err(Misuse::State("the assignment is for another node").into());
        }
        let share = self.share.as_ref().map_or(&[][..], |share| &share[..]);
        let plain = assignment.encode();
        let message = match &mut self.cipher {
            Cipher::One(sender) => {
                sender.check()?;
                let front = [&Version::One.head(self.next), share].concat();
                let mut message = SecretBytes::with_capacity(front.len() + plain.len() + TAG_LEN);
                message.extend_from_slice(&front);
                message.extend_from_slice(plain.expose());
                message.resize(message.len() + TAG_LEN);
                sender
                    .seal(&[], message.expose_mut().get_mut(front.len()..).unwrap_or_default())?;
                message.into_vec()
            }
            Cipher::Two(key) => {
                key.check()?;
                let head = Version::Two.head(self.next);
                let front = [&head, share].concat();
                xchacha::cold::seal_to(key.expose(), &head, &front, plain.expose())?
            }
        };
        self.share = None;
        self.next += 1;
        Ok(message)
    }
}

impl zeroize::ZeroizeOnDrop for Outbox {}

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
    me: Identity,
    /// `None` until the first message is opened, which sets the version.
    cipher: Option<Cipher<Receiver>>,
    next: u64,
}

impl Inbox {
    pub(super) fn new(key: SecretKey, me: &Identity) -> Result<Self> {
        let mut session: [u8; 16] = random::array()?;
        session[..OPENS_V2.len()].copy_from_slice(&OPENS_V2);
        Ok(Self { key, session, me: me.clone(), cipher: None, next: 0 })
    }

    /// Returns the session's unique id. The node sends it when it asks for its assignment; it is not secret.
    #[must_use]
    pub const fn session(&self) -> [u8; 16] {
        self.session
    }

    /// Opens the next assignment, of either version. A message that fails to open does not advance the session.
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`Error::OutOfOrder`] if an assignment was lost or repeated.
    /// - [`Error::Unauthentic`] if it was altered, or sealed for another session, node or cluster.
    /// - [`Error::Corrupted`] or [`Error::Unsupported`] if it is not an assignment of these versions.
    pub fn open(&mut self, sealed: &[u8]) -> Result<Assignment> {
        self.key.check()?;
        let (head, rest) = sealed.split_first_chunk::<8>().ok_or_else(short)?;
        let version = match head[NUMBER_LEN] {
            0 => Version::One,
            2 => Version::Two,
            other => return Err(Error::unsupported("a sealed assignment's version", other)),
        };
        let found = u64::from_le_bytes(*head) & (u64::MAX >> 8);
        if found != self.next {
            return Err(Error::OutOfOrder { found, expected: self.next });
        }
        let plain = if let Some(cipher) = &mut self.cipher {
            open(cipher, version, head, rest)?
        } else {
            let (share, rest) = rest.split_first_chunk().ok_or_else(short)?;
            let mut cipher = self.set_up(version, share)?;
            let plain = open(&mut cipher, version, head, rest)?;
            self.cipher = Some(cipher);
            plain
        };
        self.next += 1;
        Assignment::decode(plain.expose())
    }

    fn set_up(&self, version: Version, share: &[u8; SHARE_LEN]) -> Result<Cipher<Receiver>> {
        let psk = psk(&auth(&self.key, CONTEXT));
        let psk = Psk { key: &psk, id: PSK_ID };
        let (seed, info) = (seed(&self.key, CONTEXT), version.info(&self.me, &self.session));
        match version {
            Version::One => Receiver::new(&seed, share, psk, &info).map(Cipher::One),
            Version::Two => hpke::receive_key(&seed, share, psk, &info).map(Cipher::Two),
        }
    }
}

impl zeroize::ZeroizeOnDrop for Inbox {}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").field("next", &self.next).finish_non_exhaustive()
    }
}

fn open(
    cipher: &mut Cipher<Receiver>,
    version: Version,
    head: &[u8],
    sealed: &[u8],
) -> Result<SecretBytes> {
    match (cipher, version) {
        (Cipher::One(receiver), Version::One) => {
            let mut message = SecretBytes::from(sealed);
            let len = receiver.open(&[], message.expose_mut())?.len();
            message.resize(len);
            Ok(message)
        }
        (Cipher::Two(key), Version::Two) => xchacha::cold::open_from(key.expose(), head, sealed),
        _ => Err(Error::Unauthentic),
    }
}

fn short() -> Error {
    Error::corrupted("a sealed assignment is too short")
}

#[cfg(test)]
mod tests;

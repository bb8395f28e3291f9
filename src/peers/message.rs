//! The messages between a manager and the holders of its shares.

use std::sync::Arc;

use crate::crypto::hpke::SUITE;
use crate::crypto::xwing::PUBLIC_LEN;
use crate::crypto::{hkdf, hmac};
use crate::error::Result;
use crate::id::NodeId;
use crate::secret::{SecretBytes, SecretKey};
use crate::wire::{self, Wire, choice, record};

const FORMAT: u8 = 1;

/// Random, generated once for a key file.
pub(super) type FileId = [u8; 16];

/// A message from a manager to a holder.
pub(super) enum Message {
    Offer {
        file: FileId,
        current: u64,
        generation: u64,
        share: SecretKey,
        auth: SecretKey,
    },
    Confirm {
        file: FileId,
        generation: u64,
    },
    Ask(Arc<Ask>),
    /// A running manager checks shares that it has just offered.
    Test(Arc<Ask>),
}

choice!(Message {
    0 => Offer { file, current, generation, share, auth },
    1 => Confirm { file, generation },
    2 => Ask(ask),
    3 => Test(ask)
});

/// The question of a locked manager.
pub(super) struct Ask {
    pub(super) question: Question,
    pub(super) code: [u8; hmac::CODE_LEN],
}

record!(Ask { question, code });

pub(super) struct Question {
    pub(super) node: NodeId,
    pub(super) generation: u64,
    /// Drawn for this question, so that nothing recorded opens later.
    pub(super) public: [u8; PUBLIC_LEN],
}

record!(Question { node, generation, public });

/// A holder's reply.
pub(super) enum Reply {
    /// It is done. The number of answers that the node cannot account for.
    Done(u64),
    /// It has no share of this generation.
    Missing,
    /// X-Wing's ciphertext, and the sealed share.
    Share(SecretBytes),
    Refused(String),
    /// A later generation of this key file was confirmed.
    Superseded,
}

choice!(Reply { 0 => Done(answers), 1 => Missing, 2 => Share(sealed), 3 => Refused(why), 4 => Superseded });

impl Message {
    pub(super) fn encode(&self) -> SecretBytes {
        wire::encode(FORMAT, self, 128)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self> {
        wire::decode("a message between managers", FORMAT, bytes)
    }
}

impl Reply {
    pub(super) fn encode(&self) -> Vec<u8> {
        wire::encode(FORMAT, self, 128).into_vec()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self> {
        wire::decode("an answer of a manager", FORMAT, bytes)
    }
}

impl Question {
    /// Authenticates it for the holder who has `auth`.
    pub(super) fn ask(self, auth: &SecretKey) -> Ask {
        let code = hmac::code(&ask_key(auth), &[&self.bytes()]);
        Ask { question: self, code }
    }

    fn bytes(&self) -> Vec<u8> {
        let mut bytes = SecretBytes::new();
        self.put(&mut bytes);
        bytes.into_vec()
    }

    /// Returns what the answer is bound to.
    pub(super) fn info(&self) -> Vec<u8> {
        const LABEL: &str = "nodeseal/v1/peer";
        hkdf::encode(&[LABEL.as_bytes(), &SUITE, &self.bytes()])
    }
}

impl Ask {
    pub(super) fn is_from_holder_of(&self, auth: &SecretKey) -> bool {
        hmac::is_code(&ask_key(auth), &[&self.question.bytes()], &self.code)
    }
}

fn ask_key(auth: &SecretKey) -> SecretKey {
    const LABEL: &str = "nodeseal/v1/peer-ask";
    hkdf::derive(auth.expose(), LABEL, &[])
}

//! The blob of the peer slot, which lists the holders of its shares.

use std::collections::BTreeSet;

use super::{HOLDERS, Peer};
use crate::crypto::hkdf;
use crate::error::{Error, Result};
use crate::secret::SecretKey;
use crate::wire::{self, record};

const FORMAT: u8 = 1;
pub(super) const CONFIRM_LEN: usize = 16;

/// The unencrypted blob in the key file's slot: `1 (0x01) · generation · threshold · r 32 · list of: node · address ·
/// number · confirmation 16`.
pub(super) struct Blob {
    pub(super) generation: u64,
    pub(super) threshold: u32,
    /// Authenticates the node to its holders.
    pub(super) r: [u8; 32],
    pub(super) holders: Vec<ShareHolder>,
}

record!(Blob { generation, threshold, r, holders });

pub(super) struct ShareHolder {
    pub(super) peer: Peer,
    /// The number of the share, starting at 1.
    pub(super) number: u32,
    /// Derived from the share, to detect a wrong one.
    pub(super) confirm: [u8; CONFIRM_LEN],
}

record!(ShareHolder { peer, number, confirm });
record!(Peer { node, address });

impl Blob {
    pub(super) fn encode(&self) -> Vec<u8> {
        wire::encode(FORMAT, self, 256).into_vec()
    }

    /// Reads a slot that nothing authenticates before the file is open.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self> {
        const WHAT: &str = "the slot of the other managers";
        let blob: Self = wire::decode(WHAT, FORMAT, bytes)?;
        let numbers: BTreeSet<_> = blob.holders.iter().map(|holder| holder.number).collect();
        let differ = numbers.len() == blob.holders.len() && !numbers.contains(&0);
        if blob.holders.len() > HOLDERS || !differ || blob.threshold == 0 {
            return Err(Error::corrupted(WHAT));
        }
        Ok(blob)
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = Peer> {
        self.holders.iter().map(|holder| holder.peer.clone())
    }

    /// Returns the secret that this node shares with the holder `peer`.
    pub(super) fn auth(&self, context: &[u8], peer: &Peer) -> SecretKey {
        const LABEL: &str = "nodeseal/v1/peer";
        hkdf::derive(&self.r, LABEL, &[context, peer.node.as_str().as_bytes()])
    }
}

pub(super) fn confirm(share: &SecretKey) -> [u8; CONFIRM_LEN] {
    const LABEL: &str = "nodeseal/v1/peer-share";
    let mut confirm = [0; CONFIRM_LEN];
    hkdf::expand(share.expose(), LABEL, &[], &mut confirm);
    confirm
}

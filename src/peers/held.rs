//! The shares that a manager holds for others, and the rules by which it gives them back. Pure: no clock, no files, no
//! sockets.

use core::mem;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::message::{Ask, FileId, Reply};
use crate::crypto::sha256;
use crate::error::Result;
use crate::id::NodeId;
use crate::length::wide;
use crate::secret::{SecretBytes, SecretKey};
use crate::wire::{self, Wire, record};

const FORMAT: u8 = 1;
/// Questions of one generation that are answered without an operator. One is a restart; a second one is a crash soon
/// after it, or somebody with a copy of the disk.
const ANSWERS: usize = 3;

/// All shares. Clones are cheap, and independent of each other.
#[derive(Clone, Default)]
pub(super) struct Held(BTreeMap<NodeId, Owner>);

#[derive(Clone)]
struct Owner {
    /// Distinguishes the node's key file from a recreated one, whose epochs restart.
    file: FileId,
    /// The generation that the key file has at least.
    confirmed: u64,
    shares: BTreeMap<u64, Arc<Share>>,
}

record!(Owner { file, confirmed, shares });

pub(super) struct Share {
    pub(super) share: SecretKey,
    pub(super) auth: SecretKey,
    /// The hashes of the questions that were answered.
    answered: Vec<[u8; 32]>,
}

record!(Share { share, auth, answered });

/// The reason why a manager is not answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    NotManager,
    NoShare,
    Older,
    /// An operator has to approve it.
    Ask,
}

/// A share that is given back.
pub(super) struct Release {
    pub(super) share: Arc<Share>,
    /// The number of different questions of this generation that were answered with this one. 0 if it was answered
    /// before.
    pub(super) number: usize,
}

impl Held {
    pub(super) fn encode(&self) -> SecretBytes {
        wire::encode(FORMAT, &self.0, 256)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self> {
        Ok(Self(wire::decode("the shares of other managers", FORMAT, bytes)?))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn owner(&mut self, node: &NodeId, file: FileId) -> &mut Owner {
        let new = || Owner { file, confirmed: 0, shares: BTreeMap::new() };
        let owner = self.0.entry(node.clone()).or_insert_with(new);
        if owner.file != file {
            *owner = new();
        }
        owner
    }

    /// Takes a share of a new generation. The node's key file has the generation `current` when it sends this, and
    /// perhaps the new one soon, so that both are given back until [`Held::confirm`].
    pub(super) fn offer(
        &mut self,
        node: &NodeId,
        file: FileId,
        (current, generation): (u64, u64),
        share: &SecretKey,
        auth: &SecretKey,
    ) -> Result<(), Refusal> {
        let owner = self.owner(node, file);
        if let Some(held) = owner.shares.get(&generation) {
            let same = held.share.ct_eq(share) & held.auth.ct_eq(auth);
            return if same { Ok(()) } else { Err(Refusal::Older) };
        }
        // Refusing late offers limits a node to two shares, so that it cannot crowd out the others.
        let newest = owner.shares.keys().next_back().copied().unwrap_or_default();
        if generation <= owner.confirmed.max(newest) {
            return Err(Refusal::Older);
        }
        // The confirmation of `current` may be lost. A repeated offer must not bring back a share that is dropped
        // here, because its answers would be counted from zero.
        owner.confirmed = owner.confirmed.max(current);
        // Generations between the two belong to failed enrollments.
        owner.shares.retain(|held, _| *held == current);
        let (share, auth) = (share.duplicate(), auth.duplicate());
        let share = Share { share, auth, answered: Vec::new() };
        owner.shares.insert(generation, Arc::new(share));
        Ok(())
    }

    /// Records that the key file of a node has the slot of this generation: earlier ones are forgotten. The reply
    /// counts the answers that the node cannot account for: an earlier generation was answered once for its start.
    pub(super) fn confirm(&mut self, node: &NodeId, file: FileId, generation: u64) -> Reply {
        let owner = self.owner(node, file);
        if generation < owner.confirmed {
            return Reply::Superseded;
        }
        let mut answers = 0;
        if generation > owner.confirmed {
            owner.confirmed = generation;
            let kept = owner.shares.split_off(&generation);
            let forgotten = mem::replace(&mut owner.shares, kept);
            let more = |share: &Arc<Share>| share.answered.len().saturating_sub(1);
            answers = forgotten.values().map(more).sum();
        } else if let Some(share) = owner.shares.get(&generation) {
            answers = share.answered.len();
        }
        let has = owner.shares.contains_key(&generation);
        if has { Reply::Done(wide(answers)) } else { Reply::Missing }
    }

    /// Returns a share without counting it, but only until its slot is confirmed.
    pub(super) fn test(&self, ask: &Ask) -> Result<&Arc<Share>, Refusal> {
        let owner = self.0.get(&ask.question.node).ok_or(Refusal::NoShare)?;
        let is_new = ask.question.generation > owner.confirmed;
        if is_new { self.check(ask) } else { Err(Refusal::NoShare) }
    }

    /// Checks that a question is from a node whose key file has the slot of its generation.
    pub(super) fn check(&self, ask: &Ask) -> Result<&Arc<Share>, Refusal> {
        let owner = self.0.get(&ask.question.node).ok_or(Refusal::NoShare)?;
        let Some(share) = owner.shares.get(&ask.question.generation) else {
            let older = ask.question.generation < owner.confirmed;
            return Err(if older { Refusal::Older } else { Refusal::NoShare });
        };
        if ask.is_from_holder_of(&share.auth) { Ok(share) } else { Err(Refusal::NoShare) }
    }

    /// Answers a question. A new one needs an operator if the node is not known to be a manager (`is_current`), or if
    /// there were too many.
    pub(super) fn release(
        &mut self,
        ask: &Ask,
        is_current: bool,
        is_approved: bool,
    ) -> Result<Release, Refusal> {
        let share = Arc::clone(self.check(ask)?);
        let mut bytes = SecretBytes::new();
        ask.put(&mut bytes);
        let hash = sha256::digest(&[bytes.expose()]);
        if share.answered.contains(&hash) {
            return Ok(Release { share, number: 0 });
        }
        if !is_approved && (!is_current || share.answered.len() >= ANSWERS) {
            return Err(Refusal::Ask);
        }
        let answered: Vec<_> = share.answered.iter().copied().chain([hash]).collect();
        let (number, share) = (answered.len(), Arc::new(share.with(answered)));
        if let Some(owner) = self.0.get_mut(&ask.question.node) {
            owner.shares.insert(ask.question.generation, Arc::clone(&share));
        }
        Ok(Release { share, number })
    }

    /// Keeps the shares of these nodes alone.
    pub(super) fn keep(&mut self, is_manager: impl Fn(&NodeId) -> bool) {
        self.0.retain(|node, _| is_manager(node));
    }
}

impl Share {
    fn with(&self, answered: Vec<[u8; 32]>) -> Self {
        Self { share: self.share.duplicate(), auth: self.auth.duplicate(), answered }
    }
}

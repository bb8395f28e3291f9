//! A member's raft id and address as bytes, for a node that may not know its encoding yet. It is public for the adapters.

use std::io;

use crate::format::{Encoding, Membership, SnapshotMeta, TypeCheck};
use crate::{Data, NodeId};

/// Returns the metadata of a snapshot with this member alone, in postcard if that reads back, and otherwise in JSON.
pub fn encode<N: NodeId, M: Data>(id: N, node: M) -> io::Result<Vec<u8>> {
    let membership = Membership { configs: Vec::new(), nodes: [(id, node)].into() };
    let meta = SnapshotMeta { last: None, membership_at: None, membership, id: String::new() };
    let encode = |encoding| {
        let bytes = meta.encode_as(encoding)?;
        decode::<N, M>(&bytes).map(|_| bytes)
    };
    encode(Encoding::Postcard).or_else(|_| encode(Encoding::Json))
}

/// Reads what [`encode`] has returned.
pub fn decode<N: NodeId, M: Data>(bytes: &[u8]) -> io::Result<(N, M)> {
    let first = SnapshotMeta::read(bytes, TypeCheck::On)?.membership.nodes.pop_first();
    first.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the address is missing"))
}

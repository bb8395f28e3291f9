//! What a store knows of its place: its raft id and its cluster. It is public for the adapters.

use std::io;

use nodeseal::Store;
use nodeseal::store::Change;
use serde::{Deserialize, Serialize};

use crate::stream;

const NAME: &str = "raft-seat";
const VERSION: u8 = 1;

/// The record that `docs/formats.md` specifies.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The node's raft id, as text.
    pub id: Option<String>,
    /// The cluster's ids. They count only while the applied state has none.
    pub clusters: Vec<String>,
    /// A founder's id and address, until its cluster has begun.
    pub founds: Option<Vec<u8>>,
    /// The node has held the log, so an empty one is an accepted loss.
    pub has_begun: bool,
}

impl NodeRecord {
    /// Returns the store's record, or the default if it has none.
    pub fn of(store: &Store) -> io::Result<Self> {
        let Some(bytes) = store.meta(NAME) else { return Ok(Self::default()) };
        let fields = bytes.expose().strip_prefix(&[VERSION]);
        let why = "the record of this node's cluster needs a later version of nodeseal";
        let record = fields.and_then(|it| postcard::from_bytes(it).ok());
        record.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, why))
    }

    /// Refuses another raft id than the directory's.
    pub fn check(&self, id: &str) -> io::Result<()> {
        let Some(own) = self.id.as_ref().filter(|own| *own != id) else { return Ok(()) };
        let why = format!(
            "this directory belongs to node {own}, not to node {id}: start it under its own raft id"
        );
        Err(io::Error::new(io::ErrorKind::InvalidInput, why))
    }

    pub(crate) fn put(&self, change: &mut Change) -> nodeseal::Result<()> {
        change.put_meta(NAME, &postcard::to_stdvec(&(VERSION, self)).map_err(stream)?);
        Ok(())
    }

    /// Writes the record, and waits for the disk.
    pub fn save(&self, store: &Store) -> nodeseal::Result<()> {
        let mut change = Change::new();
        self.put(change.urgent())?;
        store.apply(change)
    }
}

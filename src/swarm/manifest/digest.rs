//! Computes the digests of a directory's current contents for a manifest.

use std::path::Path;

use super::{Body, DIGEST, Form, RecordDigest, RecordKind, SegmentDigest};
use crate::crypto::sha256;
use crate::error::{Error, Result};
use crate::fs::Fs;
use crate::key::UnlockKey;
use crate::swarm::inspect::{ManagerInspection, inspect_observed};
use crate::swarm::layout::Layout;
use crate::swarm::log::{Entry, Seen};
use crate::swarm::snapshot;
use crate::swarm::state::Observer;
use crate::wal::RecordType;

/// The digests of a directory's current contents.
pub(super) struct See {
    pub(super) inspection: ManagerInspection,
    pub(super) records: Vec<Vec<Placed>>,
    pub(super) snapshots: Vec<(String, [u8; DIGEST])>,
}

/// A record and its offset.
#[derive(Debug, Clone, Copy)]
pub(super) struct Placed {
    pub(super) offset: u64,
    pub(super) record: RecordDigest,
}

impl See {
    pub(super) fn of_dir(fs: &dyn Fs, dir: &Path, key: Option<&UnlockKey>) -> Result<Self> {
        let mut records = Records::default();
        let inspection = inspect_observed(fs, dir, key, &mut records)?;
        let snapshot_dir = Layout::new(dir).snapshots();
        let mut snapshots = Vec::new();
        for facts in &inspection.raft.snapshots {
            snapshots
                .push((facts.name.clone(), snapshot::digest(fs, &snapshot_dir.join(&facts.name))?));
        }
        Ok(Self { inspection, records: records.0, snapshots })
    }

    pub(super) fn body(&self) -> Result<Body> {
        let raft = &self.inspection.raft;
        let missing = || Error::corrupted("there is no log");
        let key = self.inspection.key.as_ref().ok_or_else(missing)?;
        let member = raft.member.as_ref().ok_or_else(missing)?;
        let mut records = self.records.iter();
        let segments = raft.segments.iter().map(|segment| SegmentDigest {
            name: segment.name.clone(),
            records: records.next().into_iter().flatten().map(|placed| placed.record).collect(),
        });
        Ok(Body {
            form: Form::default(),
            node: member.node_id.clone(),
            locked: key.locked,
            kek_version: key.kek_version,
            needs_rotation: key.needs_rotation,
            segments: segments.collect(),
            snapshots: self.snapshots.clone(),
        })
    }
}

/// An observer that digests every record.
#[derive(Default)]
struct Records(Vec<Vec<Placed>>);

impl Observer for Records {
    fn record(&mut self, seen: &Seen<'_>) {
        while self.0.len() <= seen.segment {
            self.0.push(Vec::new());
        }
        let (number, kind) = match seen.record.kind {
            RecordType::Metadata => (1, RecordKind::Metadata),
            RecordType::State => (3, RecordKind::State),
            RecordType::Snapshot => (5, RecordKind::SnapshotPoint),
            // One that cannot be read is a finding, and so there is no manifest.
            RecordType::Entry => match Entry::parse(seen.data) {
                Ok(entry) => {
                    let (index, term, kind) = (entry.index, entry.term, entry.kind.number());
                    (2, RecordKind::Entry { index, term, kind })
                }
                Err(_) => return,
            },
            RecordType::Crc | RecordType::Own(_) | RecordType::Other(_) => return,
        };
        let digest =
            sha256::digest(&[&[number], seen.data]).first_chunk().copied().unwrap_or_default();
        let record = RecordDigest { kind, digest };
        let placed = Placed { offset: seen.record.offset, record };
        if let Some(segment) = self.0.get_mut(seen.segment) {
            segment.push(placed);
        }
    }
}

//! Finds the snapshot's header in a corrupted frame. The log has its only copy, and the snapshot's key is in it.

use super::read::read_exact;
use super::replay::{Corruption, Found};
use super::snapshot::STREAM;
use crate::fs::Fs;
use crate::seal::{StreamId, Streams};

/// The most bytes between the start of a frame and its data.
const HEAD: usize = 32;
/// The most corrupted frames that are tried.
const TRIES: usize = 256;

impl Found {
    /// Leaves everything as it is if the log has the header of the snapshot `id`, or too little of it.
    pub(super) fn mend_header(&mut self, fs: &dyn Fs, streams: &Streams, id: StreamId) {
        if self.snapshot.as_ref().is_some_and(|it| streams.id_of(STREAM, it).ok() == Some(id)) {
            return;
        }
        let mend = |Corruption { location, .. }: &Corruption| {
            let (path, mut frame) = (location.file.as_ref()?, [0; 256]);
            read_exact(&*fs.open_read(path).ok()?, path, location.offset?, &mut frame).ok()?;
            (0..=HEAD).find_map(|at| streams.mend_header(STREAM, id, &frame[at..]))
        };
        if let Some(header) = self.corruptions.iter().rev().take(TRIES).find_map(mend) {
            // Without a hash, a snapshot under an exposed DEK is refused.
            (self.snapshot, self.snapshot_file) = (Some(header), None);
        }
    }
}

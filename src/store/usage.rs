//! The space that a store takes and has left, for a caller that keeps its log within bounds.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{io, iter};

use super::{Store, names};
use crate::error::Result;
use crate::fs::{is_full, lacks_descriptor};

/// A store's disk usage, in bytes. It is public for `nodeseal-raft`.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct DiskUsage {
    /// The last index and the size of each segment that is no longer written, the oldest first. Only a purge of
    /// all its entries frees a segment.
    pub closed: Vec<(u64, u64)>,
    /// The size of the entries in the last segment.
    pub open: u64,
    /// The size at which a segment is closed.
    pub segment: u64,
    /// The size of the snapshot.
    pub snapshot: u64,
    /// The free space, if it is known. It includes the snapshot's spare, which gives way on a full disk.
    pub free: Option<u64>,
}

/// The room for rebuilding an application's rows. It is public for `nodeseal-raft`.
#[doc(hidden)]
#[derive(Debug)]
pub struct RebuildRoom {
    /// The log's disk. Unknown space counts as enough.
    pub log: FreeSpace,
    /// The size at which a segment of the log is closed.
    pub segment: u64,
    /// A database is on the log's disk.
    pub is_shared: bool,
    /// The fullest of the other disks with a database.
    pub database: Option<FreeSpace>,
}

/// The free bytes on the disk of a directory. It is public for `nodeseal-raft`.
#[doc(hidden)]
#[derive(Debug)]
pub struct FreeSpace {
    /// The directory.
    pub dir: PathBuf,
    /// The bytes.
    pub free: u64,
}

impl Store {
    /// Returns the room on the disks of the log and of the databases under row keys. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn rebuild_room(&self) -> Result<RebuildRoom> {
        let DiskUsage { free, segment, .. } = self.disk_usage()?;
        let available = |dir: &Path| self.inner.fs.available(dir).ok().flatten();
        let (here, dirs) = (available(&self.inner.dir), self.keyring().shared().rows.dirs());
        let known =
            dirs.into_iter().filter_map(|dir| Some(FreeSpace { free: available(&dir)?, dir }));
        // By the space and not by the device, because the volumes of btrfs and ZFS share theirs.
        let (shared, apart): (Vec<_>, _) =
            known.partition(|it| here.is_some_and(|here| here.abs_diff(it.free) <= segment));
        Ok(RebuildRoom {
            log: FreeSpace { dir: self.inner.dir.to_path_buf(), free: free.unwrap_or(u64::MAX) },
            segment,
            is_shared: !shared.is_empty(),
            database: apart.into_iter().min_by_key(|it| it.free),
        })
    }

    /// Returns the disk usage. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn disk_usage(&self) -> Result<DiskUsage> {
        let inner = &self.inner;
        let len = |path: &Path| inner.fs.at(path).open_read()?.at(path).len();
        let (snapshot, spare) = match self.state().snapshot.map(|id| inner.snapshot_path(id)) {
            Some(path) => match (len(&path), len(&names::spare(&path))) {
                (Ok(snapshot), spare) => (snapshot, spare.unwrap_or(0)),
                (Err(error), spare) => (spare.or(Err(error))?, 0),
            },
            None => (0, 0),
        };
        let free = inner.fs.available(&inner.dir).ok().flatten().map(|it| it.saturating_add(spare));
        let (index, mut closed) = (inner.index(), Vec::new());
        let (mut segments, mut end) = (index.segments.values(), index.range().start);
        let open = segments.next_back().map_or(0, |last| last.live_bytes);
        for segment in segments.filter(|segment| segment.live > 0) {
            end += segment.live;
            // The states between small entries take more than those do. A rotation closes a segment early, but rarely.
            closed.push((end - 1, segment.live_bytes.max(inner.segment_size)));
        }
        Ok(DiskUsage { closed, open, segment: inner.segment_size, snapshot, free })
    }

    /// Returns `true` if a call has failed with `error` for lack of space or descriptors, and has had no effect. It is public
    /// for `nodeseal-raft`.
    #[doc(hidden)]
    #[must_use]
    pub fn is_shortage(&self, error: &io::Error) -> bool {
        let causes = iter::successors(Some::<&(dyn Error + 'static)>(error), |it| (*it).source());
        let mut causes = causes.filter_map(|it| it.downcast_ref::<io::Error>());
        causes.any(|it| is_full(it) || lacks_descriptor(it)) && self.inner.intact().is_ok()
    }
}

//! Writing and checking a snapshot of an application and the cluster.

use std::io::{self, Read, Write};

use nodeseal::Error;
use nodeseal::cluster::Cluster;
use nodeseal::secret::SecretBytes;

use super::Application;
use crate::format::buffered::Writer;
use crate::format::parts;
use crate::snapshot::Counted;
use crate::{SnapshotReader, stream};

/// Writes both parts of a snapshot, and returns the length of the application's.
pub(super) fn save<A: Application>(
    cluster: &Cluster,
    own: A::Snapshot,
    to: &mut dyn Write,
) -> io::Result<u64> {
    // Until the cluster's first command, the snapshot may go to a node without the wrapper.
    if cluster.applied() != 0 {
        parts::write(cluster.encode().expose(), to)?;
    }
    let mut out = Counted { to: Watched { to: Writer::new(to), failed: None }, len: 0 };
    let saved = A::save(own, &mut out);
    out.to.failed.map_or(saved, Err)?;
    out.to.to.drain().map(|()| out.len)
}

/// A writer that keeps its first error. An encoder may hide that the disk is full, and a dropped `BufWriter` hides that
/// the snapshot is incomplete.
struct Watched<'a> {
    to: Writer<&'a mut dyn Write>,
    failed: Option<io::Error>,
}

impl Write for Watched<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.to.write(bytes).map_err(|error| self.failed.get_or_insert(error).kind().into())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush().map_err(|error| self.failed.get_or_insert(error).kind().into())
    }
}

/// Fails if the cluster's part of a received snapshot is invalid, or is needed and missing.
pub(super) fn check<A: Application, const NEEDS_KEYS: bool>(
    from: &mut SnapshotReader,
) -> Result<(), Error> {
    match cluster_part::<A>(from).map_err(Error::Stream)? {
        Some(cluster) => Cluster::decode(cluster.expose()).map(drop),
        None if NEEDS_KEYS => Err(stream(
            "the snapshot lacks the cluster's keys: replace its sender, which ran without `WithKeys`",
        )),
        None => Ok(()),
    }
}

/// Returns the cluster's encoded state in a snapshot, if it has one.
pub(super) fn cluster_part<A: Application>(from: impl Read) -> io::Result<Option<SecretBytes>> {
    match parts::split(from)? {
        (None, mut own) => A::embedded_cluster(&mut own),
        (cluster, _) => Ok(cluster),
    }
}

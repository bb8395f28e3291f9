//! The state of an incoming or outgoing snapshot.

mod stream;

use core::fmt;
use std::future::poll_fn;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::task::{Context, Poll, ready};

use nodeseal::seal::StreamId;
use nodeseal::secret::SecretBytes;
use nodeseal::store::SnapshotWriter;
use nodeseal::{Error, Store};

use super::incoming::Incoming;
use super::reader::SnapshotReader;
use super::slot::Slot;
use crate::threads::{Coming, Threads, panicked};

/// Length of one read of an installed snapshot, in bytes.
const BLOCK: usize = 256 << 10;

/// An incoming or readable snapshot. Its plaintext is never written to a file.
///
/// An incoming snapshot is written sequentially. A piece may be repeated with the same bytes, and
/// the transfer may restart at offset 0 with different ones. After a failed write, subsequent calls
/// report the error until the transfer restarts.
///
/// Use [`Transfer::receive`] and [`Transfer::read`] with a custom transport. The `poll_` methods
/// let an adapter implement an async runtime's I/O traits.
pub struct Transfer {
    threads: Threads,
    at: u64,
    kind: Kind,
}

enum Kind {
    Receiving { incoming: Slot<Incoming>, coming: Option<Coming> },
    Reading { outgoing: Slot<Outgoing>, len: u64, id: StreamId },
}

/// An installed snapshot, and what was read of it last.
struct Outgoing {
    reader: SnapshotReader,
    start: u64,
    block: SecretBytes,
    failed: Option<io::Error>,
}

/// The source that a snapshot is installed from.
pub(super) enum Source {
    Received(Box<Incoming>),
    Installed(Box<SnapshotReader>),
}

impl Transfer {
    pub(super) fn receiving(incoming: Incoming, coming: Coming, threads: Threads) -> Self {
        let incoming = Slot::Here(Box::new(incoming));
        Self { threads, at: 0, kind: Kind::Receiving { incoming, coming: Some(coming) } }
    }

    pub(super) fn reading(reader: SnapshotReader, threads: Threads) -> Self {
        let (len, id) = (reader.len(), reader.id());
        let outgoing = Outgoing { reader, start: 0, block: SecretBytes::new(), failed: None };
        Self {
            threads,
            at: 0,
            kind: Kind::Reading { outgoing: Slot::Here(Box::new(outgoing)), len, id },
        }
    }

    /// Returns the id of an installed snapshot's bytes. It is public for the adapters.
    #[doc(hidden)]
    #[must_use]
    pub const fn content_id(&self) -> Option<StreamId> {
        if let Kind::Reading { id, .. } = self.kind { Some(id) } else { None }
    }

    /// Reads an installed snapshot from its beginning, on a thread where `read` may block.
    ///
    /// # Errors
    ///
    /// Returns the error from `read`, or `PermissionDenied` if the snapshot is still being
    /// received.
    pub async fn load<T: Send + 'static>(
        self,
        read: impl FnOnce(&mut SnapshotReader) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        Ok(self.peek(read).await?.0)
    }

    /// Like [`Transfer::load`], but also returns the snapshot, to be read again.
    pub(crate) async fn peek<T: Send + 'static>(
        self,
        read: impl FnOnce(&mut SnapshotReader) -> io::Result<T> + Send + 'static,
    ) -> io::Result<(T, Self)> {
        let threads = self.threads.clone();
        let mut reader = match self.into_source().await? {
            Source::Installed(reader) => reader,
            received @ Source::Received(_) => {
                threads.dispose(received);
                return Err(io::ErrorKind::PermissionDenied.into());
            }
        };
        let loaded = threads.run(move |_| {
            reader.rewind()?;
            read(&mut reader).map(|read| (read, reader))
        });
        let (read, reader) = loaded.await??;
        Ok((read, Self::reading(*reader, threads)))
    }

    /// Returns the received snapshot, if it is whole, or the installed one.
    pub(super) async fn into_source(mut self) -> io::Result<Source> {
        poll_fn(|context| self.poll_whole(context)).await?;
        match &mut self.kind {
            Kind::Receiving { incoming, .. } => incoming.take().map(Source::Received),
            Kind::Reading { outgoing, .. } => {
                outgoing.take().map(|outgoing| Source::Installed(Box::new(outgoing.reader)))
            }
        }
        .ok_or_else(panicked)
    }

    /// Waits for the pending piece and checks that the snapshot ends with it.
    fn poll_whole(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(match &mut self.kind {
            Kind::Receiving { incoming, .. } => match ready!(incoming.poll(context)) {
                Some(incoming) => incoming.check(self.at),
                None => Err(panicked()),
            },
            Kind::Reading { outgoing, .. } => {
                ready!(outgoing.poll(context)).map(drop).ok_or_else(panicked)
            }
        })
    }
}

impl Source {
    pub(super) fn into_writer(self, store: &Store) -> Result<(SnapshotWriter, u64), Error> {
        match self {
            Self::Received(incoming) => incoming.into_writer(store),
            Self::Installed(mut reader) => {
                let mut writer = store.write_snapshot()?;
                reader.rewind().map_err(Error::Stream)?;
                copy(&mut reader, &mut writer).map_err(Error::Stream)?;
                Ok((writer, reader.len()))
            }
        }
    }
}

/// Copies a whole snapshot through memory that is wiped, unlike [`io::copy`].
fn copy(reader: &mut SnapshotReader, writer: &mut SnapshotWriter) -> io::Result<()> {
    let (mut block, mut left) = (SecretBytes::new(), reader.len());
    while left > 0 {
        let count = usize::try_from(left).map_or(BLOCK, |left| left.min(BLOCK));
        block.resize(count);
        reader.read_exact(block.expose_mut())?;
        writer.write_all(block.expose())?;
        left -= count as u64;
    }
    Ok(())
}

impl Outgoing {
    fn fill(&mut self, at: u64, count: usize) {
        let mut read = || {
            self.block.resize(count);
            self.reader.seek(SeekFrom::Start(at))?;
            self.reader.read_exact(self.block.expose_mut())
        };
        self.failed = read().err();
        self.start = at;
    }

    /// Returns the bytes in memory from `at` on.
    fn read(&self, at: u64) -> &[u8] {
        let skip = at.checked_sub(self.start).and_then(|skip| usize::try_from(skip).ok());
        skip.and_then(|skip| self.block.expose().get(skip..)).unwrap_or_default()
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        match &mut self.kind {
            Kind::Receiving { incoming, coming, .. } => {
                incoming.dispose(&self.threads);
                drop(coming.take());
            }
            Kind::Reading { outgoing, .. } => outgoing.dispose(&self.threads),
        }
    }
}

impl fmt::Debug for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let receiving = matches!(self.kind, Kind::Receiving { .. });
        f.debug_struct("Transfer")
            .field("receiving", &receiving)
            .field("at", &self.at)
            .finish_non_exhaustive()
    }
}

//! The snapshot stream that openraft reads and writes.

use std::io::{self, SeekFrom};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use nodeseal_raft::{SnapshotReader, Transfer};
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};

/// An incoming or readable snapshot, for `RaftTypeConfig::SnapshotData`. Its plaintext is never
/// written to a file.
///
/// An incoming snapshot is written sequentially. A piece may be repeated with the same bytes, and
/// the transfer may restart at offset 0 with different ones. After a failed write, subsequent calls
/// report the error until the transfer restarts.
#[derive(Debug)]
pub struct SnapshotData {
    transfer: Transfer,
}

impl SnapshotData {
    pub(crate) const fn new(transfer: Transfer) -> Self {
        Self { transfer }
    }

    pub(crate) fn into_transfer(self) -> Transfer {
        self.transfer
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
        self.transfer.load(read).await
    }
}

impl AsyncRead for SnapshotData {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let count = ready!(self.transfer.poll_read(context, out.initialize_unfilled()))?;
        out.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SnapshotData {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.transfer.poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.transfer.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.transfer.poll_shutdown(context)
    }
}

impl AsyncSeek for SnapshotData {
    fn start_seek(mut self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        self.transfer.seek(to)
    }

    fn poll_complete(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<u64>> {
        self.transfer.poll_drained(context).map(Ok)
    }
}

//! Reading and writing a snapshot in transit.

use std::future::poll_fn;
use std::io::{self, SeekFrom};
use std::task::{Context, Poll, ready};

use nodeseal::secret::SecretBytes;

use super::super::reader::resolve;
use super::super::slot::Slot;
use super::{BLOCK, Kind, Transfer};
use crate::threads::panicked;

impl Transfer {
    /// Receives the piece of a snapshot at offset `at`. Canceling the call never leaves a partial
    /// piece.
    ///
    /// # Errors
    ///
    /// Returns an error if an earlier piece is missing, if a repeated piece has different bytes, or
    /// if a write failed, possibly that of the previous piece. Except for a missing piece, the
    /// transfer must then restart at 0.
    pub async fn receive(&mut self, at: u64, bytes: &[u8]) -> io::Result<()> {
        poll_fn(|context| {
            ready!(self.poll_drained(context));
            self.at = at;
            self.poll_write(context, bytes)
        })
        .await
        .map(drop)
    }

    /// Waits until the last piece was written, and checks that the sender's `len` bytes have all
    /// arrived. Call this before the engine sees the snapshot: a transfer does not know its length,
    /// and an error at the installation stops the node.
    ///
    /// # Errors
    ///
    /// Fails like [`Transfer::receive`], and with `InvalidData` for another length.
    pub async fn finish(&mut self, len: u64) -> io::Result<()> {
        self.at = len;
        poll_fn(|context| self.poll_whole(context)).await
    }

    /// Reads the next bytes of an installed snapshot into `out`. Returns the number read, or 0 at
    /// the end.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails, and `PermissionDenied` for a snapshot that is being received.
    pub async fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        poll_fn(|context| self.poll_read(context, out)).await
    }

    /// Like [`Transfer::read`], for an `AsyncRead`.
    ///
    /// # Errors
    ///
    /// Fails like [`Transfer::read`].
    pub fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        out: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let Self { threads, at, kind } = self;
        let Kind::Reading { outgoing: slot, len, .. } = kind else {
            return Poll::Ready(Err(io::ErrorKind::PermissionDenied.into()));
        };
        if *at >= *len || out.is_empty() {
            return Poll::Ready(Ok(0));
        }
        loop {
            let Some(outgoing) = ready!(slot.poll(context)) else {
                return Poll::Ready(Err(panicked()));
            };
            if let Some(failed) = outgoing.failed.take() {
                outgoing.block.resize(0);
                return Poll::Ready(Err(failed));
            }
            let read = outgoing.read(*at);
            let count = read.len().min(out.len());
            if let (Some(from), Some(to)) = (read.get(..count), out.get_mut(..count))
                && count > 0
            {
                to.copy_from_slice(from);
                *at += count as u64;
                return Poll::Ready(Ok(count));
            }
            let from = *at;
            let left = usize::try_from(*len - from).unwrap_or(usize::MAX);
            slot.send(threads, move |outgoing, _| outgoing.fill(from, left.min(BLOCK)));
        }
    }

    /// Writes at the current position, for an `AsyncWrite`.
    ///
    /// Accepts either all of `bytes` or, while pending, none. A canceled call, as when a server's
    /// client disconnects, never leaves a partial piece.
    ///
    /// # Errors
    ///
    /// Fails like [`Transfer::receive`], or with `PermissionDenied` for an installed snapshot.
    pub fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self { threads, at, kind } = self;
        let Kind::Receiving { incoming: slot, .. } = kind else {
            return Poll::Ready(Err(io::ErrorKind::PermissionDenied.into()));
        };
        match ready!(slot.poll(context)) {
            Some(incoming) => incoming.admit(*at)?,
            None if *at == 0 => *slot = Slot::Here(Box::default()),
            None => return Poll::Ready(Err(panicked())),
        }
        if !bytes.is_empty() {
            let (from, piece) = (*at, SecretBytes::from(bytes));
            slot.send(threads, move |incoming, store| incoming.take(store, from, piece.expose()));
            *at += bytes.len() as u64;
        }
        Poll::Ready(Ok(bytes.len()))
    }

    /// Waits until the last piece was written.
    ///
    /// # Errors
    ///
    /// Fails like [`Transfer::receive`].
    pub fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let at = self.at;
        match &mut self.kind {
            Kind::Receiving { incoming, .. } => match ready!(incoming.poll(context)) {
                Some(incoming) => Poll::Ready(incoming.admit(at)),
                None => Poll::Ready(Err(panicked())),
            },
            Kind::Reading { .. } => Poll::Ready(Ok(())),
        }
    }

    /// Waits until the last piece was written, and checks that the snapshot ends there.
    ///
    /// # Errors
    ///
    /// Fails like [`Transfer::receive`], and for a snapshot that ends before what was written.
    pub fn poll_shutdown(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_whole(context)
    }

    /// Sets the position. An invalid offset for a piece is refused only when the piece arrives.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidInput` for a position before the beginning.
    pub fn seek(&mut self, to: SeekFrom) -> io::Result<()> {
        let len = match &mut self.kind {
            Kind::Receiving { incoming, .. } => {
                incoming.here().map_or(0, |incoming| incoming.len())
            }
            Kind::Reading { len, .. } => *len,
        };
        self.at = resolve(to, self.at, len)?;
        Ok(())
    }

    /// Waits for the thread that works on the last piece, and returns the position. The next write
    /// reports a failure, unless it restarts the transfer.
    pub fn poll_drained(&mut self, context: &mut Context<'_>) -> Poll<u64> {
        if let Kind::Receiving { incoming, .. } = &mut self.kind {
            let _ = ready!(incoming.poll(context));
        }
        Poll::Ready(self.at)
    }
}

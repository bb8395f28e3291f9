//! The operator's side of the socket.

use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::thread;

use futures_channel::oneshot;
use nodeseal::secret::SecretBytes;

use super::{cause, frame, short_path};
use crate::order::Failure;

/// The most bytes of a report.
const MAX_REPORT: usize = 16 << 20;

/// Waits on a thread of its own, because even `connect` can block on a node that is frozen.
pub(super) async fn send(dir: PathBuf, order: SecretBytes) -> io::Result<SecretBytes> {
    let (sender, report) = oneshot::channel();
    thread::Builder::new().spawn(move || {
        let report = exchange(&dir, order.expose(), || !sender.is_canceled());
        drop(sender.send(report));
    })?;
    report.await.map_err(io::Error::other)?
}

fn exchange(dir: &Path, order: &[u8], is_awaited: impl Fn() -> bool) -> io::Result<SecretBytes> {
    let node = UnixStream::connect(short_path(dir)).map_err(|error| {
        let why = match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
                format!("no node runs in {dir:?}: start it, or name the directory of one that runs")
            }
            _ => format!("the node in {dir:?} was not reached: {}", cause(&error)),
        };
        io::Error::new(error.kind(), Failure::Refused(why))
    })?;
    if is_awaited() {
        // A node that refuses the connection does not read the order, and its report says why.
        let _ = frame::write(&node, order);
    }
    frame::read(&node, MAX_REPORT, is_awaited).map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => io::Error::new(
            error.kind(),
            "it has stopped meanwhile, so start it, or ask another node",
        ),
        _ => error,
    })
}

//! The socket on which a manager takes its operators' calls.

use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};
use nix::unistd::geteuid;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::{Daemon, PAUSE, with_advice};
use crate::api::{Reply, socket_fault};
use crate::{Result, wire};

/// The most calls at a time.
const CALLS: usize = 256;
/// The longest call, in bytes. It has room for the largest payload.
const MAX_CALL: usize = (1 << 20) + 4096;
/// The time in which a call must arrive, and for which a reply waits for its reader.
const TRANSFER: Duration = Duration::from_secs(5);

/// The sender of a call.
pub(super) struct Operator<'a> {
    /// The name for the audit files.
    pub(super) name: String,
    pub(super) stream: &'a UnixStream,
}

impl Operator<'_> {
    /// Fails if the operator has gone. Call it between each wait and the first change, so that a canceled call does not run later.
    pub(super) fn check_waits(&self) -> Result<()> {
        // An operator sends nothing after the call, so there is something to read only once the connection is closed.
        match recv(self.stream.as_raw_fd(), &mut [0], MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT) {
            Err(Errno::EAGAIN | Errno::EINTR) => Ok(()),
            _ => Err("the operator has left".into()),
        }
    }
}

/// Replaces the socket of an earlier run.
pub(super) fn bind(path: &Path) -> Result<UnixListener> {
    let _ = std::fs::remove_file(path);
    UnixListener::bind(path).map_err(|error| {
        let why = socket_fault(&error).map_or_else(|| error.to_string(), str::to_owned);
        format!("cannot listen on {}: {why}", path.display()).into()
    })
}

impl Daemon {
    pub(super) async fn serve_operators(self: Arc<Self>, listener: UnixListener) -> ! {
        let seats = Arc::new(Semaphore::new(CALLS));
        loop {
            let Ok((mut stream, _)) = listener.accept().await else {
                // There are too many open files, for example.
                sleep(PAUSE).await;
                continue;
            };
            let (daemon, seat) = (Arc::clone(&self), Arc::clone(&seats).try_acquire_owned());
            tokio::spawn(async move {
                let reply = match seat {
                    Ok(_) => daemon.serve(&mut stream).await.map_err(|error| with_advice(&error)),
                    Err(_) => Err("the manager has too many calls: try again later".to_owned()),
                };
                let _ = timeout(TRANSFER, wire::send(&mut stream, &reply)).await;
            });
        }
    }

    async fn serve(&self, stream: &mut UnixStream) -> Result<Reply> {
        let user = stream.peer_cred()?.uid();
        if user != 0 && user != geteuid().as_raw() {
            return Err(format!(
                "the access is denied: only uid {} and root may call this manager",
                geteuid()
            )
            .into());
        }
        let bytes = timeout(TRANSFER, wire::receive_up_to(MAX_CALL, stream)).await;
        let bytes = bytes.map_err(|_| "the call has not arrived in time")??;
        self.answer(
            &Operator { name: format!("uid {user}"), stream },
            wire::decode(bytes.expose())?,
        )
        .await
    }
}

//! The node's side of the socket. Threads read and write, and openraft's runtime carries the orders out.

use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use futures_channel::mpsc::UnboundedSender;
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};
use nix::unistd::geteuid;
use nodeseal::secret::SecretBytes;
use openraft::storage::RaftStateMachine;

use super::frame;
use crate::order::{Failure, MAX_ORDER, Order, Report};
use crate::{ClusterTypes, Forward, Manager};

/// The most connections at a time. Each has a thread, and memory for one order.
const CONNECTIONS: usize = 32;
/// The time in which an order must arrive, and for which a report waits for its reader.
const PATIENCE: Duration = Duration::from_secs(5);
/// The pause after a failed `accept`, as for a lack of file descriptors, which passes.
const PAUSE: Duration = Duration::from_millis(100);

/// An order that has arrived.
#[derive(Debug)]
pub(super) struct Taken {
    by: String,
    order: Order,
    client: Arc<UnixStream>,
    report: mpsc::Sender<Report>,
}

impl Taken {
    pub(super) async fn carry_out<C, F, S>(self, manager: Manager<C, F, S>)
    where
        C: ClusterTypes,
        F: Forward<C>,
        S: RaftStateMachine<C>,
    {
        let report = manager.operate_while(&self.by, self.order, || is_waiting(&self.client)).await;
        drop(self.report.send(report));
    }
}

/// Accepts connections until `orders` is closed.
pub(super) fn accept(listener: &UnixListener, orders: &UnboundedSender<Taken>) {
    // Each connection's thread has a clone.
    let counted = Arc::new(orders.clone());
    while !orders.is_closed() {
        let Ok((client, _)) = listener.accept() else {
            thread::sleep(PAUSE);
            continue;
        };
        match admit(&client, Arc::strong_count(&counted) - 1) {
            Ok(by) => {
                let orders = Arc::clone(&counted);
                drop(thread::Builder::new().spawn(move || serve(client, by, &orders)));
            }
            Err(why) => reply(&client, &Report::of(Err(Failure::Refused(why)))),
        }
    }
}

/// Returns the operator's name, or why this client is not served beside the `others`.
fn admit(client: &UnixStream, others: usize) -> Result<String, String> {
    match user_of(client)
        .map_err(|error| format!("the access is denied, because your user is unknown: {error}"))?
    {
        user if user != 0 && user != geteuid().as_raw() => Err(format!(
            "the access is denied: this node takes orders only from uid {} and root",
            geteuid()
        )),
        _ if others >= CONNECTIONS => {
            Err(format!("the node has {CONNECTIONS} other orders: try again later"))
        }
        user => Ok(format!("uid {user}")),
    }
}

fn serve(client: UnixStream, by: String, orders: &UnboundedSender<Taken>) {
    let (client, begun) = (Arc::new(client), Instant::now());
    let order = frame::read(&client, MAX_ORDER, || begun.elapsed() < PATIENCE)
        .map_err(|error| Failure::invalid(format!("the order was not read: {error}")))
        .and_then(|json| Order::from_json(json.expose()));
    let report = match order {
        Ok(order) => {
            let (report, reported) = mpsc::channel();
            drop(orders.unbounded_send(Taken { by, order, client: Arc::clone(&client), report }));
            // Without a report, the client says that the node has stopped.
            let Ok(report) = reported.recv() else { return };
            report
        }
        Err(failure) => Report::of(Err(failure)),
    };
    reply(&client, &report);
}

fn reply(client: &UnixStream, report: &Report) {
    let send = |json: SecretBytes| frame::write(client, json.expose());
    // The client may have gone.
    let _ = client.set_write_timeout(Some(PATIENCE)).and_then(|()| report.to_json()).and_then(send);
}

/// A client sends nothing after its order, so there is something to read only once it has gone.
fn is_waiting(client: &UnixStream) -> bool {
    let peeked = recv(client.as_raw_fd(), &mut [0], MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT);
    matches!(peeked, Err(Errno::EAGAIN | Errno::EINTR))
}

#[cfg(any(target_os = "linux", target_os = "android"))]
fn user_of(client: &UnixStream) -> io::Result<u32> {
    use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};

    Ok(getsockopt(client, PeerCredentials)?.uid())
}

#[cfg(any(
    target_vendor = "apple",
    target_os = "freebsd",
    target_os = "netbsd",
    target_os = "openbsd"
))]
fn user_of(client: &UnixStream) -> io::Result<u32> {
    Ok(nix::unistd::getpeereid(client)?.0.as_raw())
}

#[cfg(not(any(
    target_os = "linux",
    target_os = "android",
    target_vendor = "apple",
    target_os = "freebsd",
    target_os = "netbsd",
    target_os = "openbsd"
)))]
fn user_of(_: &UnixStream) -> io::Result<u32> {
    Err(io::ErrorKind::Unsupported.into())
}

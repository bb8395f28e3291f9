//! The Unix socket on which a node takes its operator's orders.

mod client;
mod frame;
mod server;

use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::{env, fs, io, thread};

use futures_channel::mpsc::{UnboundedSender, unbounded};
use futures_util::StreamExt;
use nodeseal::secret::SecretBytes;
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;

use crate::{ClusterTypes, Forward, Manager};
use server::Taken;

/// The socket's name in the node's directory. The directory's owner can replace it there, whoever has left it.
const NAME: &str = "operator.sock";

/// The Unix socket in a node's directory on which the node takes an operator's [orders](crate::order::Order). Dropping this value
/// closes it.
///
/// It serves only the user of the node's process and root, and names them as `uid N` in the audit files. It takes up to 32 orders
/// at a time, and refuses further ones. Each has five seconds to arrive, and up to [`MAX_ORDER`](crate::order::MAX_ORDER) bytes.
///
/// An order whose client has gone is dropped until it sends its first change, as [`Manager::operate_while`] says.
///
/// # Examples
///
/// ```
/// # use nodeseal_openraft10::{order::*, *};
/// # async fn node<C, F, S>(manager: Manager<C, F, S>) -> std::io::Result<()>
/// # where C: ClusterTypes, F: Forward<C> + Clone + 'static, S: openraft::storage::RaftStateMachine<C> {
/// // In the node:
/// let socket = OrderSocket::bind(&manager)?;
///
/// // In the operator's command:
/// let report = OrderSocket::send("/var/lib/node", Order::Status.to_json()?.expose()).await?;
/// println!("{}", Report::from_json(report.expose())?);
///
/// // At the node's stop:
/// drop(socket);
/// manager.stop().await
/// # }
/// ```
#[derive(Debug)]
#[must_use = "the socket is closed when this is dropped"]
pub struct OrderSocket {
    dir: PathBuf,
    orders: UnboundedSender<Taken>,
}

impl OrderSocket {
    /// Opens the socket, in place of one that an earlier run has left. Call it on openraft's runtime, where the orders run. The
    /// socket keeps a clone of the manager. [The type](OrderSocket#examples) has an example.
    ///
    /// # Errors
    ///
    /// Fails if the socket cannot be created, as when its path has over about 100 bytes. A directory below the working directory
    /// counts only from there.
    pub fn bind<C, F, S>(manager: &Manager<C, F, S>) -> io::Result<Self>
    where
        C: ClusterTypes,
        F: Forward<C> + Clone + 'static,
        S: RaftStateMachine<C>,
    {
        // The manager has locked this directory, so no other process listens there.
        let dir = manager
            .peers
            .dir
            .as_ref()
            .ok_or_else(|| io::Error::other("the node has no `NodeDir`"))?;
        let (dir, manager) = (dir.path().to_owned(), manager.clone());
        let _ = fs::remove_file(dir.join(NAME));
        let listener = UnixListener::bind(short_path(&dir)).map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("no socket for orders was made in {dir:?}: {}", cause(&error)),
            )
        })?;
        let (orders, mut taken) = unbounded::<Taken>();
        let sender = orders.clone();
        thread::Builder::new()
            .name("nodeseal-orders".to_owned())
            .spawn(move || server::accept(&listener, &sender))?;
        drop(C::spawn(async move {
            while let Some(order) = taken.next().await {
                drop(C::spawn(order.carry_out(manager.clone())));
            }
        }));
        Ok(Self { dir, orders })
    }

    /// Brings an order in JSON to the node that runs in `dir`, and returns its report in JSON. Any runtime can await this. If you
    /// drop the future, the client has gone. [The type](OrderSocket#examples) has an example.
    ///
    /// # Errors
    ///
    /// Fails around [`Failure::Refused`](crate::order::Failure::Refused) if the order was not sent: no node runs there, the access
    /// is denied, or the path is too long. After any other error, the node may have begun the order.
    pub async fn send(dir: impl AsRef<Path>, order: &[u8]) -> io::Result<SecretBytes> {
        client::send(dir.as_ref().to_owned(), order.into()).await
    }
}

impl Drop for OrderSocket {
    fn drop(&mut self) {
        self.orders.close_channel();
        // The listener's thread sees that only after an `accept`.
        drop(UnixStream::connect(short_path(&self.dir)));
        let _ = fs::remove_file(self.dir.join(NAME));
    }
}

/// Returns the socket's path, from the working directory if it is below that. The system takes only a short one.
fn short_path(dir: &Path) -> PathBuf {
    let below = env::current_dir().ok().and_then(|here| dir.strip_prefix(here).ok());
    below.unwrap_or(dir).join(NAME)
}

/// Explains an error of `bind` or `connect`.
fn cause(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::InvalidInput => format!(
            "the path is too long for a socket, whose limit is about 100 bytes: work in that directory, or reach it \
             through a shorter link: {error}"
        ),
        io::ErrorKind::PermissionDenied => {
            format!("the access is denied, so use the node's user or root: {error}")
        }
        _ => error.to_string(),
    }
}

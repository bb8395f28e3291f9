//! The calls of a [`NodeDir`] that block, as futures.

use std::{io, thread};

use futures_channel::oneshot;
use nodeseal::keyring::{Way, WayError};
use nodeseal::{Alert, Error, Keyring, NodeDir, Store};

use crate::threads::panicked;

/// Unlocks a node like [`NodeDir::unlock`], on a thread of its own. Without `key`, it waits for the providers until the
/// future is dropped.
///
/// # Examples
///
/// ```
/// # async fn start(dir: &nodeseal::NodeDir, typed: Option<nodeseal::UnlockKey>) -> Result<(), Box<dyn std::error::Error>> {
/// use nodeseal::keyring::Way;
///
/// let keyring = nodeseal_raft::unlock(dir, typed.map(Way::key)).await?;
/// let tls_key = keyring.attachment("tls-key");
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// Fails like [`NodeDir::unlock`].
pub async fn unlock(dir: &NodeDir, key: Option<Way>) -> Result<Keyring, WayError> {
    let dir = dir.clone();
    on_thread(move |is_awaited| dir.unlock(key, is_awaited)).await.map_err(Error::Stream)?
}

/// Calls [`NodeDir::open`] on a thread of its own. It is public for the adapters.
///
/// # Errors
///
/// Fails like that call.
pub async fn open_log(dir: &NodeDir, keyring: Keyring) -> io::Result<Store> {
    let dir = dir.clone();
    Ok(on_thread(move |_| dir.open(&keyring)).await??)
}

/// Calls [`NodeDir::alert`] off the executor, and does not wait for it.
pub(crate) fn alert(dir: &NodeDir, alert: Alert) {
    let ((sender, receiver), own) = (std::sync::mpsc::channel(), dir.clone());
    let _ = thread::Builder::new().spawn(move || receiver.recv().map(|alert| own.alert(alert)));
    // Without a thread, blocking the executor is better than silence.
    sender.send(alert).unwrap_or_else(|unsent| dir.alert(unsent.0));
}

/// Runs `job` where no store has threads. Its argument tells it whether the caller still waits.
async fn on_thread<T: Send + 'static>(
    job: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, done) = oneshot::channel();
    thread::Builder::new().name("nodeseal-start".to_owned()).spawn(move || {
        let result = job(&|| !sender.is_canceled());
        drop(sender.send(result));
    })?;
    done.await.map_err(|_| panicked())
}

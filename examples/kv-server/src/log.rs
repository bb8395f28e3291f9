//! Messages on the standard error. Its reader may be gone or stuck, so a thread writes them, and drops what does not fit.

use std::io::{Write, stderr};
use std::sync::LazyLock;
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::thread;
use std::time::Duration;

/// The most messages that wait.
const BACKLOG: usize = 1024;

/// Each text's sender is dropped once it is written.
static QUEUE: LazyLock<SyncSender<(String, Sender<()>)>> = LazyLock::new(|| {
    let (queue, texts) = sync_channel::<(String, _)>(BACKLOG);
    thread::spawn(|| {
        texts.into_iter().for_each(|(text, _written)| drop(stderr().write_all(text.as_bytes())))
    });
    queue
});

fn send(text: String) -> Receiver<()> {
    let (written, told) = channel();
    let _ = QUEUE.try_send((text, written));
    told
}

pub(crate) fn line(text: impl std::fmt::Display) {
    send(format!("{text}\n"));
}

/// Waits up to a second for the earlier messages.
pub(crate) fn flush() {
    let _ = send(String::new()).recv_timeout(Duration::from_secs(1));
}

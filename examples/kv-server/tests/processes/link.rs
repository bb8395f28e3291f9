//! The link in front of a node, which can be slow, go silent, or lose a reply.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

#[derive(Default)]
pub(crate) struct Link {
    /// The rate toward the node, which all connections share. 0 is no limit.
    pub(crate) mbits: AtomicU64,
    /// The bytes that have crossed toward the node.
    pub(crate) carried: AtomicU64,
    /// A connection that carries anything while this is set never carries more, and is never closed.
    pub(crate) is_silent: AtomicBool,
    /// This counts down with each new connection. The one that takes it to 0 breaks in place of its second reply,
    /// which is that to a key command.
    pub(crate) lose_reply: AtomicU64,
    /// A reply was lost in that way.
    pub(crate) has_lost: AtomicBool,
    /// While this and `has_lost` are set, new connections break at once, so the caller cannot ask for that reply again.
    pub(crate) stays_down: AtomicBool,
    free_at: Mutex<Option<Instant>>,
    silenced: Mutex<Vec<TcpStream>>,
}

impl Link {
    pub(crate) fn new(front: &str, node: String) -> Arc<Self> {
        let (link, listener) = (Arc::<Self>::default(), TcpListener::bind(front).unwrap());
        let shared = Arc::clone(&link);
        thread::spawn(move || {
            for caller in listener.incoming().flatten() {
                if let Ok(node) = TcpStream::connect(&node) {
                    shared.join(caller, node);
                }
            }
        });
        link
    }

    fn join(self: &Arc<Self>, caller: TcpStream, node: TcpStream) {
        if self.stays_down.load(SeqCst) && self.has_lost.load(SeqCst) {
            return;
        }
        let loses = self.lose_reply.fetch_update(SeqCst, SeqCst, |it| it.checked_sub(1)) == Ok(1);
        // In TLS 1.3, the node's first bytes after the caller's second turn are its first reply.
        let (turns, is_dead) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        for (is_inward, from, to) in [(true, &caller, &node), (false, &node, &caller)] {
            let [mut from, mut to] = [from, to].map(|it| it.try_clone().unwrap());
            let (link, turns, is_dead) =
                (Arc::clone(self), Arc::clone(&turns), Arc::clone(&is_dead));
            thread::spawn(move || {
                let (mut buffer, _) = ([0; 16 << 10], to.set_nodelay(true));
                loop {
                    let len = from.read(&mut buffer).unwrap_or(0);
                    if is_dead.fetch_or(link.is_silent.load(SeqCst), SeqCst)
                        || link.is_silent.load(SeqCst)
                    {
                        return link.silenced.lock().unwrap().extend([from, to]);
                    }
                    let next =
                        |turn: u64| (turn.is_multiple_of(2) == is_inward).then_some(turn + 1);
                    let _ = turns.fetch_update(SeqCst, SeqCst, next);
                    if is_inward {
                        link.carry(len as u64);
                    }
                    let is_lost = loses && len > 0 && turns.load(SeqCst) > 5;
                    link.has_lost.fetch_or(is_lost, SeqCst);
                    if len == 0 || is_lost || to.write_all(&buffer[..len]).is_err() {
                        return drop(to.shutdown(Shutdown::Both));
                    }
                }
            });
        }
    }

    /// Waits until `bytes` have crossed.
    fn carry(&self, bytes: u64) {
        if let Some(nanos) = (bytes * 8000).checked_div(self.mbits.load(SeqCst)) {
            let mut free_at = self.free_at.lock().unwrap();
            // A millisecond of credit makes up for sleeps that end late.
            let earliest = Instant::now() - Duration::from_millis(1);
            let end = free_at.unwrap_or(earliest).max(earliest) + Duration::from_nanos(nanos);
            *free_at = Some(end);
            drop(free_at);
            thread::sleep(end.saturating_duration_since(Instant::now()));
        }
        self.carried.fetch_add(bytes, SeqCst);
    }
}

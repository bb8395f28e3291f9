//! The network between the nodes. It carries requests and replies as bytes, and reads neither.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::time::Duration;

use node::Id;
use nodeseal_openraft10::MAX_REQUEST;
use tokio::sync::oneshot;

use crate::cluster::{self, COPIES, Server};
use crate::oracle::{apart, progress};
use crate::report::count;
use crate::runtime::{
    Global, below, choose, micros, millis, now, one_in, pause, secs, spawn, up_to, within,
};
use crate::settings::{Break, KIB, is_broken, settings};
use crate::strangers;

/// An address at which each machine reaches itself.
pub const LOCAL: &str = "0.0.0.0:7000";
/// The least limit on a request's body with which a cluster must work.
pub const LEAST_BODY_LIMIT: u64 = 128 * KIB;
/// The error of a request that exceeds the limit.
pub const TOO_LARGE: &str = "413 Payload Too Large";
/// A write with this padding arrives as an entry that no node can decode.
pub const UNREADABLE: &str = "<unreadable>";
/// The speed of a link that is not slow, in bytes a microsecond.
const SPEED: u64 = 50;
/// TCP doubles this time after each attempt.
const FIRST_RETRANSMISSION: Duration = millis(200);

pub static NETWORK: Global<Network> = Global::new();

#[derive(Default)]
pub struct Network {
    pub partitions: Vec<Partition>,
    pub mishaps: Mishaps,
    /// Until then, this node and one of the second cluster get each other's requests.
    pub swapped: BTreeMap<Id, Duration>,
    pub body_limit: Option<u64>,
    /// The links of the nodes that have a bad one.
    pub slow_links: BTreeMap<Id, SlowLink>,
    /// Requests with [`UNREADABLE`] are damaged.
    pub garbles: bool,
    /// The bytes of all requests to each node, whether they arrived or not.
    pub sent_to: BTreeMap<Id, u64>,
    pub largest_delivered: u64,
}

pub struct Partition {
    pub side: Vec<Id>,
    /// The other side, or else all other nodes.
    pub others: Option<Vec<Id>>,
    pub blocks: Blocks,
    pub until: Duration,
}

#[derive(Debug, Clone, Copy)]
pub enum Blocks {
    Everything,
    /// The first side cannot call, but answers calls, as behind a firewall.
    Calls,
    /// Neither requests nor replies leave the first side.
    Sending,
}

/// Lost, late and repeated messages.
#[derive(Default)]
pub struct Mishaps {
    /// The chance of each kind, for each message.
    pub percent: usize,
    pub until: Duration,
}

/// A link that carries bytes for a while, is silent for a while, and so on. As with TCP, silence only
/// delays a message, until the first retransmission that follows it.
#[derive(Debug, Clone, Copy)]
pub struct SlowLink {
    pub bytes_per_second: u64,
    pub carries_for: Duration,
    pub silent_for: Duration,
}

#[derive(Clone, Copy, PartialEq)]
enum Message {
    Request,
    Reply,
}

impl Partition {
    fn blocks(&self, from: Id, to: Id, message: Message) -> bool {
        let is_other = |id| match &self.others {
            Some(others) => others.contains(&id),
            None => !self.side.contains(&id),
        };
        let leaves = self.side.contains(&from) && is_other(to);
        let enters = self.side.contains(&to) && is_other(from);
        self.until > now()
            && match self.blocks {
                Blocks::Everything => leaves || enters,
                Blocks::Calls => leaves && message == Message::Request,
                Blocks::Sending => leaves,
            }
    }
}

impl SlowLink {
    /// Returns the time that `len` bytes take from now.
    fn time_for(self, len: u64) -> Duration {
        let period = self.carries_for + self.silent_for;
        let (began, mut left) = (now(), micros(len * 1_000_000 / self.bytes_per_second));
        let (mut time, mut timeout) = (began, FIRST_RETRANSMISSION);
        loop {
            let phase = micros((time.as_micros() % period.as_micros()) as u64);
            match self.carries_for.checked_sub(phase).filter(|room| !room.is_zero()) {
                Some(room) if left <= room => return time + left - began,
                Some(room) => {
                    (time, left, timeout) = (time + room, left - room, FIRST_RETRANSMISSION)
                }
                None => (time, timeout) = (time + timeout, 2 * timeout),
            }
        }
    }
}

impl Network {
    /// Returns `true` if no fault lies between the two nodes.
    pub fn connects(&self, one: Id, other: Id) -> bool {
        self.mishaps.until <= now()
            && !self.garbles
            && self.receiver(one) == one
            && self.receiver(other) == other
            && self.body_limit.is_none_or(|limit| limit >= LEAST_BODY_LIMIT)
            && self.slow_link(one, other).is_none()
            && !self.blocks(one, other, Message::Request)
            && !self.blocks(other, one, Message::Request)
    }

    /// Ends all faults. A limit on bodies that the cluster must work with is none.
    pub fn heal(&mut self) {
        self.partitions.clear();
        self.swapped.clear();
        self.slow_links.clear();
        (self.mishaps, self.garbles) = (Mishaps::default(), false);
        self.body_limit.take_if(|limit| *limit < LEAST_BODY_LIMIT);
    }

    /// Returns the machine that gets the requests for `to`.
    fn receiver(&self, to: Id) -> Id {
        let swapped = self.swapped.iter().filter(|(_, until)| **until > now());
        let pairs =
            swapped.flat_map(|(&id, _)| [(id, strangers::twin(id)), (strangers::twin(id), id)]);
        pairs.into_iter().find(|(meant, _)| *meant == to).map_or(to, |(_, other)| other)
    }

    fn blocks(&self, from: Id, to: Id, message: Message) -> bool {
        self.partitions.iter().any(|it| it.blocks(from, to, message))
    }

    fn slow_link(&self, from: Id, to: Id) -> Option<SlowLink> {
        self.slow_links.get(&from).or(self.slow_links.get(&to)).copied()
    }
}

/// The nodes' `Transport::call`.
pub async fn call(from: Id, address: String, request: Vec<u8>) -> io::Result<Vec<u8>> {
    let meant = if address == LOCAL { Some(from) } else { cluster::at(&address) };
    // A copy that could call would vote twice, which nothing can prevent.
    let Some(meant) = meant.filter(|_| from < COPIES) else { return lose().await };
    if meant > COPIES {
        return call_copy(from, meant, request).await;
    }
    let to = NETWORK.lock().receiver(meant);
    let reply = carry(from, to, request).await?;
    if to != meant {
        apart::misdelivered(from, to, &reply);
    }
    Ok(reply)
}

/// A copy answers only while its original would too. Otherwise the cluster may rightly take it for the member.
async fn call_copy(from: Id, copy: Id, request: Vec<u8>) -> io::Result<Vec<u8>> {
    let original = || {
        let node =
            cluster::running(copy - COPIES).filter(|it| NETWORK.lock().connects(from, it.id))?;
        let answers =
            node.process.is_running() && node.disk.is_healthy() && node.manager.status().is_running;
        answers.then_some(std::ptr::from_ref(node.process).addr())
    };
    let before = original();
    let reply = carry(from, copy, request).await;
    // No fault is shorter.
    pause(millis(200)).await;
    if before.is_some() && before == original() { reply } else { lose().await }
}

async fn carry(from: Id, to: Id, mut request: Vec<u8>) -> io::Result<Vec<u8>> {
    let len = request.len() as u64;
    ensure!(request.len() <= MAX_REQUEST, RequestSize, "m{from} sends {len} bytes");
    *NETWORK.lock().sent_to.entry(to).or_default() += len;
    pause(settings().latency + up_to(millis(1)) + micros(len / SPEED)).await;
    cross(from, to, len, Message::Request).await;
    admit(&mut request)?;
    if is_broken(Break::NetworkIsSilent) && progress::last_write() > secs(3) {
        return lose().await;
    }
    if has_mishap() {
        if one_in(2) {
            count("late requests");
            deliver_later(to, request);
        }
        return lose().await;
    }
    if has_mishap() {
        count("repeated requests");
        deliver_later(to, request.clone());
    }
    maybe_delay().await;
    let reply = deliver(to, request).await?;
    cross(to, from, reply.len() as u64, Message::Reply).await;
    if has_mishap() {
        count("lost replies");
        return lose().await;
    }
    maybe_delay().await;
    Ok(reply)
}

/// Waits for a slow link, and forever at a partition.
async fn cross(from: Id, to: Id, len: u64, message: Message) {
    let link = NETWORK.lock().slow_link(from, to);
    if let Some(link) = link {
        pause(link.time_for(len)).await;
    }
    if NETWORK.lock().blocks(from, to, message) {
        pending::<()>().await;
    }
}

/// Does what a proxy in front of the receiver would do.
fn admit(request: &mut [u8]) -> io::Result<()> {
    let (mut network, len) = (NETWORK.lock(), request.len() as u64);
    if network.body_limit.is_some_and(|limit| len > limit) {
        count("requests over the limit");
        return Err(io::Error::other(TOO_LARGE));
    }
    network.largest_delivered = network.largest_delivered.max(len);
    let marker = UNREADABLE.as_bytes();
    if network.garbles
        && let Some(at) = request.windows(marker.len()).position(|bytes| bytes == marker)
    {
        // No text in UTF-8 has this byte.
        request[at] = 0xff;
    }
    Ok(())
}

fn has_mishap() -> bool {
    let Mishaps { percent, until } = NETWORK.lock().mishaps;
    until > now() && below(100) < percent
}

async fn maybe_delay() {
    if has_mishap() {
        pause(up_to(millis(1500))).await;
    }
}

/// The caller of a lost call gets an error, or nothing at all.
async fn lose<T>() -> io::Result<T> {
    pause(millis(1)).await;
    if one_in(2) { pending().await } else { Err(io::ErrorKind::ConnectionReset.into()) }
}

async fn deliver(to: Id, request: Vec<u8>) -> io::Result<Vec<u8>> {
    let (process, answer) = match cluster::with_node(to, |node| node.server.clone()) {
        Server::Listening { process, answer } => (process, answer),
        Server::Closed => return Err(io::ErrorKind::ConnectionRefused.into()),
        Server::Dark => return pending().await,
    };
    let (sender, reply) = oneshot::channel();
    let answer = answer(request);
    // The node finishes its answer even if the caller has given up.
    process.spawn(Box::pin(async move {
        let began = now();
        let reply = answer.await;
        if now() - began > millis(700) {
            note!("an answer took over 0.7 s, as it does on a frozen process");
        }
        drop(sender.send(reply));
    }));
    tokio::select! {
        biased;
        Ok(reply) = reply => Ok(reply),
        () = process.death() => lose().await,
    }
}

fn deliver_later(to: Id, request: Vec<u8>) {
    let delay = up_to(choose(&[millis(10), millis(500), secs(5), secs(40)]));
    spawn(async move {
        pause(delay).await;
        within(secs(5), deliver(to, request)).await;
    });
}

//! The clients. They tell the oracle all that they learn.

use std::time::Duration;

use node::{Id, Put, Written};

use crate::cluster::{self, Running};
use crate::oracle::{history, progress};
use crate::report::count;
use crate::runtime::{Global, below, choose, millis, now, one_in, pause, secs, spawn, up_to};
use crate::settings::{Break, is_broken, settings};

/// The clients share the rows below this one. Scripts use the others.
pub const ROWS: u8 = 12;
const TIMEOUT: Duration = secs(3);
/// The deadline of a client's `submit`.
const DEADLINE: Duration = secs(2);
/// The padding of each write of a flood.
const FLOOD_PADDING: usize = 100_000;

#[derive(Default)]
struct Load {
    /// Until then, writes are large and frequent.
    burst_until: Duration,
    has_ended: bool,
}

static LOAD: Global<Load> = Global::new();

pub fn start() {
    (0..settings().clients).for_each(|_| spawn(client()));
}

pub fn end() {
    LOAD.lock().has_ended = true;
}

pub fn have_ended() -> bool {
    LOAD.lock().has_ended
}

pub fn burst(lasts: Duration) {
    LOAD.lock().burst_until = now() + lasts;
}

/// Writes about this many bytes as fast as the cluster takes them, so that logs reach their bound.
pub async fn flood(bytes: u64) {
    let mut left = bytes / FLOOD_PADDING as u64;
    while left > 0 && !have_ended() {
        let put = new_put(any_row(), FLOOD_PADDING);
        let is_written = match cluster::leader() {
            Some(leader) => write(&leader, put, TIMEOUT).await,
            None => false,
        };
        left -= 1;
        if !is_written {
            pause(millis(200)).await;
        }
    }
}

pub fn any_row() -> u8 {
    below(ROWS.into()) as u8
}

pub fn new_put(row: u8, padding: usize) -> Put {
    Put { id: history::new_write(), row, padding: "x".repeat(padding) }
}

async fn client() {
    let mut server = cluster::members()[0];
    loop {
        let is_burst = LOAD.lock().burst_until > now();
        pause(up_to(if is_burst { millis(100) } else { settings().think_time })).await;
        if have_ended() {
            return;
        }
        let most = if is_burst { 600_000 } else { choose(&[10, 10, 500, settings().padding]) };
        let is_served = match cluster::running(server) {
            Some(node) if one_in(3) => read(&node, any_row()).await,
            Some(node) if one_in(2) => {
                let written = submit(&node, new_put(any_row(), below(most)), DEADLINE).await;
                matches!(written, Some(Written::At(_)))
            }
            Some(node) => write(&node, new_put(any_row(), below(most)), TIMEOUT).await,
            None => false,
        };
        if !is_served || one_in(20) {
            server = another_server();
        }
    }
}

/// Half of the time, a client tries any node, even one that was removed.
fn another_server() -> Id {
    match cluster::leader() {
        Some(leader) if one_in(2) => leader.id,
        _ => choose(&cluster::all()),
    }
}

/// Returns `true` if the node has served the read.
pub async fn read(node: &Running, row: u8) -> bool {
    let least = history::known_len(row);
    let linearizable =
        if one_in(3) { node.manager.ensure_linearizable() } else { node.manager.barrier() };
    let database = node.database.clone();
    let read = async move {
        (is_broken(Break::ReadsAreLocal) || linearizable.await).then(|| database.read(row))
    };
    let Some(Some(ids)) = node.process.run(TIMEOUT, Box::pin(read)).await else { return false };
    count(if node.leads() { "reads" } else { "reads on followers" });
    history::read(node.id, row, least, ids);
    true
}

/// Returns `true` if the write is acknowledged within `limit`.
pub async fn write(node: &Running, put: Put, limit: Duration) -> bool {
    let (id, row) = (put.id, put.row);
    let again = is_broken(Break::ClientRepeatsWrites).then(|| put.clone());
    let written = node.ask(limit, |it| it.write(put)).await;
    tell_oracle(node, id, row, written.as_ref());
    if let (None | Some(Written::Unknown(_)), Some(put), Some(leader)) =
        (&written, again, cluster::leader())
    {
        leader.ask(limit, |it| it.write(put)).await;
    }
    matches!(written, Some(Written::At(_)))
}

/// Writes on any node. Returns `None` if the process has ended, or is frozen.
pub async fn submit(node: &Running, put: Put, deadline: Duration) -> Option<Written> {
    let (id, row) = (put.id, put.row);
    let written = node.ask(deadline + secs(1), |it| it.submit(put, deadline)).await;
    tell_oracle(node, id, row, written.as_ref());
    if !node.leads() && matches!(written, Some(Written::At(_))) {
        count("writes on followers");
    }
    written
}

fn tell_oracle(node: &Running, id: u64, row: u8, written: Option<&Written>) {
    match written {
        Some(Written::At(place)) => {
            count("acknowledged writes");
            history::acknowledged(id, row, *place);
            progress::acknowledged();
        }
        Some(Written::WithoutReply) => {
            count("writes without a reply");
            history::written_without_reply(id);
        }
        Some(Written::Refused) => history::refused(id),
        _ if is_broken(Break::SilenceMeansRefusal) => history::refused(id),
        unknown => {
            trace!("write {id} on m{}: {unknown:?}", node.id);
            count("writes with an unknown outcome");
        }
    }
}

//! The events of a schedule, and what each does.

use std::time::Duration;

use node::Id;
use nodeseal::Reason;
use nodeseal::fs::Loss;

use crate::cluster::{self, Running};
use crate::disk::{Faults, PlannedCut, Space};
use crate::life::{self, End};
use crate::network::{Blocks, Mishaps, NETWORK, Partition};
use crate::operator::{self, Procedure, members};
use crate::runtime::{choose, millis, now, pause, secs, spawn, up_to};
use crate::{backups, clients, story};

#[derive(Debug, Clone, Copy)]
pub struct Step {
    /// The time since the previous step.
    pub after: Duration,
    pub event: Event,
}

#[derive(Debug, Clone, Copy)]
pub enum Event {
    /// Nothing happens.
    Wait,
    /// A fault of one node. For one that ends the process, `lasts` is the time until the next start.
    Fault {
        on: Target,
        fault: Fault,
        lasts: Duration,
    },
    /// All members lose power, each for a random time up to `longest`.
    Blackout {
        longest: Duration,
    },
    /// All members lose power as soon as a write is acknowledged, and the leader returns last.
    BlackoutAfterWrite {
        slow: Side,
    },
    Mishaps {
        percent: usize,
        lasts: Duration,
    },
    /// Longer requests fail, as with HTTP's status 413.
    BodyLimit {
        bytes: u64,
        lasts: Duration,
    },
    /// The clients write often, and up to 600 KB at a time.
    Burst {
        lasts: Duration,
    },
    Flood {
        bytes: u64,
    },
    Chore {
        on: Target,
        chore: Chore,
    },
    Keys(Procedure),
    Members(members::Change),
}

/// The members whose syncs are slow, so that they would still lack the write.
#[derive(Debug, Clone, Copy)]
pub enum Side {
    Leader,
    Followers,
}

/// A member, chosen when the event happens.
#[derive(Debug, Clone, Copy)]
pub enum Target {
    Leader,
    Follower,
    /// The member at this position, counted round and round.
    Member(usize),
}

#[derive(Debug, Clone, Copy)]
pub enum Fault {
    End(End),
    /// The power fails just before a later change on the disk.
    PowerCutAt {
        counts: crate::disk::Change,
        after: u64,
    },
    /// `SIGSTOP`.
    Freeze,
    /// A partition between this node and all others.
    Isolated(Blocks),
    /// A partition with a second, random member on this node's side.
    Split(Blocks),
    /// A partition whose first side is all other members.
    Shunned(Blocks),
    /// A partition between this node and all others but a random one.
    Bridged,
    /// This node and one of the second cluster get each other's requests.
    Swapped,
    DiskFull {
        room: u64,
    },
    DiskHogged,
    DiskSlow {
        delay: Duration,
    },
    NoDescriptors,
    /// One later change on the disk fails with `EIO`.
    IoError {
        after: u64,
    },
}

/// A call on one node.
#[derive(Debug, Clone, Copy)]
pub enum Chore {
    Snapshot,
    Purge,
    RotateDek,
    Backup(backups::Kind),
}

impl Target {
    /// Without a leader, any member takes its place.
    pub fn id(self) -> Id {
        let members = cluster::members();
        match self {
            Self::Leader => {
                let leader = cluster::leader().map(|node| node.id);
                leader.filter(|id| members.contains(id)).unwrap_or(members[0])
            }
            Self::Follower => cluster::followers()[0],
            Self::Member(position) => members[position % members.len()],
        }
    }
}

pub async fn play(steps: Vec<Step>) {
    steps.iter().for_each(|step| trace!("plan: {step:?}"));
    for Step { after, event } in steps {
        pause(after).await;
        happen(event);
    }
    pause(secs(3)).await;
}

pub fn happen(event: Event) {
    trace!("== {event:?}");
    match event {
        Event::Wait => {}
        Event::Fault { on, fault, lasts } => inflict(on.id(), fault, lasts),
        Event::Blackout { longest } => {
            for id in cluster::members() {
                life::order(id, End::PowerCut(choose(Loss::ALL)), up_to(longest));
            }
        }
        Event::BlackoutAfterWrite { slow } => spawn(blackout_after_write(slow)),
        Event::Mishaps { percent, lasts } => {
            NETWORK.lock().mishaps = Mishaps { percent, until: now() + lasts };
        }
        Event::BodyLimit { bytes, lasts } => {
            NETWORK.lock().body_limit = Some(bytes);
            later(lasts, || NETWORK.lock().body_limit = None);
        }
        Event::Burst { lasts } => clients::burst(lasts),
        Event::Flood { bytes } => spawn(clients::flood(bytes)),
        Event::Chore { on, chore } => {
            if let Some(node) = cluster::running(on.id()) {
                spawn(do_chore(node, chore));
            }
        }
        Event::Keys(procedure) => operator::request(procedure),
        Event::Members(change) => members::request(change),
    }
}

pub fn inflict(id: Id, fault: Fault, lasts: Duration) {
    trace!("m{id} suffers {fault:?} for {lasts:?}");
    let disk = cluster::disk(id);
    let others = Vec::from_iter(cluster::members().into_iter().filter(|other| *other != id));
    let part = |side, others, blocks| {
        NETWORK.lock().partitions.push(Partition { side, others, blocks, until: now() + lasts });
    };
    match fault {
        Fault::End(end) => life::order(id, end, lasts),
        Fault::PowerCutAt { counts, after } => {
            disk.state().faults.power_cut = Some(PlannedCut { counts, after, down: lasts });
        }
        Fault::Freeze => {
            if let Some(Running { process, .. }) = cluster::running(id) {
                process.freeze();
                later(lasts, || process.thaw());
            }
        }
        Fault::Isolated(blocks) => part(vec![id], None, blocks),
        Fault::Split(blocks) => part(vec![id, choose(&others)], None, blocks),
        Fault::Shunned(blocks) => part(others, None, blocks),
        Fault::Bridged => {
            let bridge = choose(&others);
            let unreached = others.into_iter().filter(|other| *other != bridge).collect();
            part(vec![id], Some(unreached), Blocks::Everything);
        }
        Fault::Swapped => _ = NETWORK.lock().swapped.insert(id, now() + lasts),
        Fault::DiskFull { room } => {
            disk.leave_room(room);
            mend_later(id, lasts, |faults| faults.space = Space::Plenty);
        }
        Fault::DiskHogged => {
            disk.state().faults.space = Space::Hogged;
            mend_later(id, lasts, |faults| faults.space = Space::Plenty);
        }
        Fault::DiskSlow { delay } => {
            disk.state().faults.sync_delay = delay;
            mend_later(id, lasts, |faults| faults.sync_delay = Duration::ZERO);
        }
        Fault::NoDescriptors => disk.state().faults.lacks_descriptors_until = now() + lasts,
        Fault::IoError { after } => disk.state().faults.io_error_after = Some(after),
    }
}

async fn blackout_after_write(slow: Side) {
    let Some(leader) = cluster::leader() else { return };
    let slow = match slow {
        Side::Leader => vec![leader.id],
        Side::Followers => cluster::followers(),
    };
    for id in slow {
        inflict(id, Fault::DiskSlow { delay: millis(200) }, secs(1));
    }
    let is_written =
        clients::write(&leader, clients::new_put(clients::any_row(), 0), secs(1)).await;
    if is_written && !story::is_healed() {
        for id in cluster::members() {
            let down = if id == leader.id { secs(4) } else { Duration::ZERO };
            life::order(id, End::PowerCut(Loss::Dropped), down);
        }
    }
}

fn later(delay: Duration, job: impl FnOnce() + Send + 'static) {
    spawn(async move {
        pause(delay).await;
        job();
    });
}

fn mend_later(id: Id, delay: Duration, mend: fn(&mut Faults)) {
    later(delay, move || {
        trace!("a fault of the disk of m{id} ends");
        mend(&mut cluster::disk(id).state().faults);
    });
}

pub async fn do_chore(node: Running, chore: Chore) {
    match chore {
        Chore::Snapshot => node.ask(secs(60), |it| it.trigger_snapshot()).await.unwrap_or(()),
        Chore::Purge => node.ask(secs(60), |it| it.trigger_purge()).await.unwrap_or(()),
        Chore::RotateDek => {
            let manager = node.manager.clone();
            node.process.block(move || drop(manager.keyring().rotate_dek(Reason::Requested))).await;
        }
        Chore::Backup(kind) => _ = backups::take(node, kind).await,
    }
}

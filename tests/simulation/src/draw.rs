//! Drawing the settings and the schedule of a seed.

use std::time::Duration;

use nodeseal::fs::Loss;
use nodeseal_openraft10::Encoding;
use scheduler::Random;

use crate::backups::Kind;
use crate::disk::Change;
use crate::event::{Chore, Event, Fault, Side, Step, Target};
use crate::life::End;
use crate::network::Blocks;
use crate::operator::members::{Change as Members, Farewell, Remade};
use crate::operator::slips::Slip;
use crate::operator::{Procedure, Sequel};
use crate::runtime::millis;
use crate::settings::{Durability, Founding, KIB, MIB, Settings};

/// One kind of something, which draws its own details.
type Draw<T> = fn(&mut Random) -> T;

const ANY_BLOCKS: [Blocks; 3] = [Blocks::Everything, Blocks::Calls, Blocks::Sending];

const FAULTS: &[Draw<Fault>] = &[
    |random| Fault::End(End::PowerCut(random.choose(Loss::ALL))),
    |_| Fault::End(End::Kill),
    |_| Fault::End(End::Stop),
    |random| Fault::PowerCutAt { counts: Change::Bytes, after: random.choose(&[0, 3, 10, 40]) },
    |random| Fault::PowerCutAt { counts: Change::Name, after: random.below(24) as u64 },
    |random| Fault::PowerCutAt { counts: Change::KeyName, after: random.below(15) as u64 },
    |_| Fault::Freeze,
    |random| Fault::Isolated(random.choose(&ANY_BLOCKS)),
    |random| Fault::Split(random.choose(&ANY_BLOCKS)),
    |random| Fault::Shunned(random.choose(&[Blocks::Calls, Blocks::Sending])),
    |_| Fault::Bridged,
    |random| Fault::DiskFull { room: random.choose(&[0, 16, 300, 3000, 20_000]) * KIB },
    |_| Fault::DiskHogged,
    |random| Fault::DiskSlow { delay: time(random, &[30, 300, 2000]) },
    |_| Fault::NoDescriptors,
    |random| Fault::IoError { after: random.choose(&[0, 2, 5, 9, 14, 20, 30, 50, 80]) },
];

/// Faults that are no single node's.
const TROUBLES: &[Draw<Event>] = &[
    |random| Event::Blackout { longest: duration(random) },
    |random| Event::BlackoutAfterWrite { slow: random.choose(&[Side::Leader, Side::Followers]) },
    |random| Event::Mishaps { percent: random.choose(&[2, 8, 25]), lasts: duration(random) },
];

/// What a cluster must bear without any fault. Rotations, leaks and joins are twice as likely.
const WORK: &[Draw<Event>] = &[
    |random| chore(random, Chore::Snapshot),
    |random| chore(random, Chore::Purge),
    |random| chore(random, Chore::RotateDek),
    |random| chore(random, Chore::Backup(Kind::WithMajority)),
    |random| chore(random, Chore::Backup(Kind::Alone)),
    |_| Event::Members(Members::Join),
    |random| Event::Members(random.choose(&[Members::Join, Members::JoinByHand])),
    |random| Event::Members(Members::Move(target(random))),
    |random| {
        let farewell = random.choose(&[Farewell::Evict, Farewell::Remove, Farewell::ByHand]);
        Event::Members(Members::Remove(target(random), farewell))
    },
    |random| {
        let remade = random.choose(&[Remade::ByHand, Remade::Invited, Remade::Founded]);
        Event::Members(Members::Empty(target(random), remade))
    },
    |_| Event::Keys(Procedure::Rotate(Sequel::Confirm)),
    |random| {
        let sequel = random.choose(&[Sequel::Confirm, Sequel::Wait, Sequel::Withdraw]);
        Event::Keys(Procedure::Rotate(sequel))
    },
    |_| Event::Keys(Procedure::Leak),
    |_| Event::Keys(Procedure::Leak),
    |_| Event::Keys(Procedure::Slip),
    |random| Event::Members(Members::Slip(target(random), Slip::Copy)),
    |random| {
        let slip = random.choose(&[Slip::Key, Slip::Key, Slip::Id, Slip::Address]);
        Event::Members(Members::Slip(target(random), slip))
    },
    |_| Event::Keys(Procedure::EnrollRecovery),
    |_| Event::Keys(Procedure::DropRecovery),
];

/// Much data costs much CPU time, so few schedules have it.
const LOADS: &[Draw<Event>] = &[
    |random| Event::Burst { lasts: time(random, &[500, 2000]) },
    |random| Event::Flood { bytes: random.choose(&[6, 12, 20]) * MIB },
];

pub fn schedule(seed: u64) -> (Settings, Vec<Step>) {
    let random = &mut Random::new(seed ^ 0x5eed_5eed);
    let settings = settings(random);
    let mut steps = if random.one_in(3) { one_fault_at_a_time(random) } else { storm(random) };
    if random.one_in(5) {
        let load = random.choose(LOADS)(random);
        insert(random, &mut steps, load);
    }
    for _ in 0..if settings.has_strangers { 3 } else { 0 } {
        let (on, lasts) = (target(random), duration(random));
        insert(random, &mut steps, Event::Fault { on, fault: Fault::Swapped, lasts });
    }
    if random.one_in(4) {
        let bytes = random.choose(&[128, 256]) * KIB;
        let lasts = time(random, &[5000, 40_000, 3_600_000]);
        steps.insert(0, Step { after: Duration::ZERO, event: Event::BodyLimit { bytes, lasts } });
    }
    // Otherwise, few leaks would find a recovery key.
    if random.one_in(3) {
        let event = Event::Keys(Procedure::EnrollRecovery);
        steps.insert(0, Step { after: Duration::ZERO, event });
    }
    (settings, steps)
}

fn settings(random: &mut Random) -> Settings {
    use Durability::{InMemory, SeldomSynced, Synced};
    Settings {
        nodes: random.choose(&[3, 3, 4, 5]),
        founding: random.choose(&[Founding::Invited, Founding::Invited, Founding::ByHand]),
        has_strangers: random.one_in(6),
        encoding: random.choose(&[Encoding::Postcard, Encoding::Postcard, Encoding::Json]),
        durability: random.choose(&[InMemory, Synced, Synced, SeldomSynced]),
        segment: random.choose(&[None, Some(64 * KIB), Some(256 * KIB), Some(MIB)]),
        snapshot_every: random.choose(&[None, None, Some(30), Some(200)]),
        has_quota: random.one_in(3),
        has_anchor: random.one_in(2),
        has_provider: random.one_in(2),
        has_attachment: random.one_in(2),
        gives_key_orders: !random.one_in(3),
        clients: 3,
        think_time: time(random, &[200, 600, 2000]),
        padding: random.choose(&[100, 5000, 60_000]),
        latency: time(random, &[0, 0, 20]),
        row_time: time(random, &[0, 5, 150]),
        ends_with_power_cut: random.one_in(2),
        broken: None,
    }
}

/// Overlapping events. Each storm has only half of the kinds, so that those meet more often.
fn storm(random: &mut Random) -> Vec<Step> {
    let faults = half_of(random, FAULTS);
    let others = half_of(random, &[TROUBLES, WORK].concat());
    let step = |random: &mut Random| {
        let kind = random.below(faults.len() + others.len() + 1);
        let event = if let Some(fault) = faults.get(kind) {
            Event::Fault { on: target(random), fault: fault(random), lasts: duration(random) }
        } else {
            others.get(kind - faults.len()).map_or(Event::Wait, |other| other(random))
        };
        Step { after: time(random, &[0, 10, 40, 150, 600, 1500, 4000, 9000]), event }
    };
    (0..random.choose(&[6, 12, 20, 30])).map(|_| step(random)).collect()
}

/// Three faults, each amid two pieces of work. Most leave a majority, which must keep writing.
fn one_fault_at_a_time(random: &mut Random) -> Vec<Step> {
    let mut steps = vec![Step { after: millis(1000), event: Event::Wait }];
    for _ in 0..3 {
        let lasts = time(random, &[1500, 5000, 14_000, 30_000]);
        let fault =
            Event::Fault { on: target(random), fault: random.choose(FAULTS)(random), lasts };
        for event in [random.choose(WORK)(random), fault, random.choose(WORK)(random)] {
            steps.push(Step { after: time(random, &[0, 20, 100, 400, 800, 1500]), event });
        }
        steps.push(Step { after: lasts + millis(4000), event: Event::Wait });
    }
    steps
}

fn insert(random: &mut Random, steps: &mut Vec<Step>, event: Event) {
    steps.insert(random.below(steps.len()), Step { after: Duration::ZERO, event });
}

fn half_of<T: Copy>(random: &mut Random, all: &[T]) -> Vec<T> {
    all.iter().copied().filter(|_| random.one_in(2)).collect()
}

fn chore(random: &mut Random, chore: Chore) -> Event {
    Event::Chore { on: target(random), chore }
}

fn target(random: &mut Random) -> Target {
    let any = Target::Member(random.below(5));
    random.choose(&[Target::Leader, Target::Leader, Target::Follower, any, any, any])
}

fn duration(random: &mut Random) -> Duration {
    time(random, &[0, 300, 2000, 5000, 12_000, 40_000])
}

fn time(random: &mut Random, milliseconds: &[u64]) -> Duration {
    millis(random.choose(milliseconds))
}

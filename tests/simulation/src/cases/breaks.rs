//! A schedule for each deliberate [`Break`]. Each passes, and must fail with `--break`.

use std::time::Duration;

use super::script::LEAK;
use super::{Case, case};
use crate::event::{Event, Fault, Step, Target, play};
use crate::life::End;
use crate::network::Blocks;
use crate::operator::{Procedure, Sequel};
use crate::runtime::{FOREVER, millis, secs};
use crate::settings::{Break, Settings};

pub fn cases() -> Vec<Case> {
    let on_follower = |fault, lasts| Event::Fault { on: Target::Follower, fault, lasts };
    let slow = |position| Event::Fault {
        on: Target::Member(position),
        fault: Fault::DiskSlow { delay: secs(4) },
        lasts: secs(1),
    };
    let rotate = Event::Keys(Procedure::Rotate(Sequel::Confirm));
    let isolate = on_follower(Fault::Isolated(Blocks::Everything), secs(9));
    let stop = on_follower(Fault::End(End::Stop), secs(6));
    let blackout = Event::Blackout { longest: millis(10) };
    let kill = on_follower(Fault::End(End::Kill), millis(100));
    let hog = on_follower(Fault::DiskHogged, FOREVER);
    vec![
        schedule("break-sync", Break::DiskSkipsSyncs, millis(600), &[blackout]),
        schedule("break-refusal", Break::SilenceMeansRefusal, millis(100), &[0, 1, 2].map(slow)),
        schedule("break-silence", Break::NetworkIsSilent, millis(600), &[]),
        schedule("break-read", Break::ReadsAreLocal, millis(20), &[isolate]),
        schedule("break-last", Break::DatabaseForgetsLast, millis(600), &[kill]),
        schedule("break-repeat", Break::ClientRepeatsWrites, millis(100), &[0, 1, 2].map(slow)),
        schedule("break-discard", Break::KeyIsDiscardedEarly, millis(600), &[stop, rotate]),
        schedule("break-key-file", Break::OldKeyFileStays, millis(600), &[Event::Keys(LEAK)]),
        schedule("break-free", Break::DiskIsNeverFreed, secs(9), &[hog, Event::Keys(LEAK)]),
    ]
}

/// Lets the clients work before and after the events.
fn schedule(name: &'static str, broken: Break, think_time: Duration, events: &[Event]) -> Case {
    let wait = |after| Step { after, event: Event::Wait };
    let events = events.iter().map(|&event| Step { after: millis(50), event });
    let steps = [wait(secs(2))].into_iter().chain(events).chain([wait(secs(6))]);
    let settings = Settings { broken: Some(broken), think_time, ..Settings::default() };
    case(name, settings, play(steps.collect()))
}

//! Tests of the command that need no Docker daemon.

#![allow(clippy::unwrap_used, reason = "a test that cannot set itself up fails")]

mod damage;
mod destination;
mod doctor;
mod embedded;
mod forged;
mod full_disk;
mod on_capture;
mod release;
mod slips;
mod support;
mod swarm;
mod upgrade;

use nodeseal::swarm::{Directory, Plan};
use nodeseal::time::Time;
use nodeseal_testkit::capture::Capture;

/// Renews the certificate of a capture, because the original is valid for only 90 days.
fn renewed(capture: Capture) -> Capture {
    let directory = Directory::open(capture.dir(), capture.key().as_ref()).unwrap();
    directory.renew_certificate(Time::now()).and_then(Plan::apply).unwrap();
    capture
}

//! Tests of the `swarm` module on state captured from real Docker managers.

#![cfg(feature = "swarm")]

mod captures;
mod doctor;
mod faults;
mod key_file;
mod manifest;
mod migrate;

use nodeseal::swarm::{Directory, Plan};
use nodeseal::time::Time;
use nodeseal_testkit::capture::Capture;

/// Renews the certificate of a capture, because the original is valid for only 90 days.
fn renewed(capture: Capture) -> Capture {
    let directory = Directory::open(capture.dir(), capture.key().as_ref()).unwrap();
    directory.renew_certificate(Time::now()).and_then(Plan::apply).unwrap();
    capture
}

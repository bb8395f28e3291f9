//! Tests of the command that need no Docker daemon.

#![allow(clippy::unwrap_used, reason = "a test that cannot set itself up fails")]
#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, unused_imports, reason = "for the tests that need Linux")
)]

mod damage;
mod destination;
mod doctor;
mod embedded;
mod forged;
mod full_disk;
mod on_capture;
mod release;
#[path = "../../../../tests/library/swarm/renewal.rs"]
mod renewal;
mod slips;
mod support;
mod survivor;
mod swarm;
mod upgrade;

use renewal::renewed;

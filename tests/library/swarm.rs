//! Tests of the `swarm` module on state captured from real Docker managers.

#![cfg(feature = "swarm")]

mod captures;
mod doctor;
mod faults;
mod key_file;
mod manifest;
mod migrate;
mod renewal;

use renewal::renewed;

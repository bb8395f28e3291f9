//! A model of key rotation, for embedders that keep sealed data in storage of their own.
//!
//! Implement [`Storage`] and call [`check`]. The model appends values while it changes the unlock key, declares a leak,
//! restarts and rotates the DEK. It repeats this with a crash before and during every operation of a [`SimFs`], and
//! recovers the node after a kill and after each kind of power cut. It checks that:
//!
//! - Every acknowledged value opens, even after a sweep that ran before re-sealing was complete.
//! - The rotation finishes: after one pass of re-sealing, a sweep drops every old DEK.
//! - A thief with an earlier key file and its unlock key then opens nothing. No file holds data under one of the
//!   thief's DEKs, or a value in plaintext.
//!
//! # Limits
//!
//! - The storage must do all its I/O through the given [`Fs`]. The model calls it from one thread.
//! - Every call must be durable when it returns, so the model passes no sync to [`Sweep::finish_after`]. A storage that
//!   defers its syncs must pass one in production, and the model does not check that.
//! - The model injects no crash into [`Storage::create`] or into a recovery, and no error that a process survives.
//! - Data that a sweep omits is lost, and so detected, only if nothing else keeps its DEK. The model therefore
//!   creates the storage and appends the first two values under three different DEKs.
//! - The search of the files does not find leftovers that are encoded or compressed.
//!
//! # Examples
//!
//! ```no_run
//! use nodeseal_testkit::rotation::{self, Result, Storage};
//!
//! mod sample {
#![doc = include_str!("rotation/sample.rs")]
//! }
//!
//! # fn main() {
//! rotation::check::<sample::Files>().unwrap();
//! # }
//! ```

use std::sync::Arc;

use nodeseal::fs::{Fault, Fs, SimFs};
use nodeseal::{Keyring, Sweep};

mod keys;
mod node;
#[cfg(test)]
mod sample;
#[cfg(test)]
mod tests;
mod thief;

use node::{Known, Node, Step};

/// The result of a call to a [`Storage`], with any error.
pub type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

/// An embedder's storage, seen as a list of values.
///
/// It may use any keyspace, and any path outside `/keys`. Spread the values over every kind of data that you store, or
/// write the other kinds along with them. Return errors instead of panicking: the model causes them on purpose.
pub trait Storage: Sized {
    /// Creates the storage durably, without values.
    fn create(fs: Arc<dyn Fs>, keyring: &Keyring) -> Result<Self>;

    /// Opens the storage, and makes what it finds durable: a killed process may have left it unsynced.
    fn open(fs: Arc<dyn Fs>, keyring: &Keyring) -> Result<Self>;

    /// Seals and stores one more value. `Ok` acknowledges it as durable. After an error it may be stored or absent.
    fn append(&mut self, value: &[u8]) -> Result<()>;

    /// Opens all stored data, including metadata, and returns the values in the order in which they were appended.
    fn read(&self) -> Result<Vec<Vec<u8>>>;

    /// Re-seals all stored data under the active DEK and removes the old copies, both durably.
    fn reseal(&mut self) -> Result<()>;

    /// Passes all stored data to [`Sweep::see`], and every keyspace to [`Sweep::shown`].
    fn show(&self, sweep: &mut Sweep) -> Result<()>;
}

/// The extent of a successful check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checked {
    /// The number of file operations in a run without a crash.
    pub operations: u64,
    /// The number of disks that were recovered.
    pub disks: u64,
}

/// The life of the node. At the first sweep each write has a DEK of its own, so that omitting one loses it.
const STEPS: [Step; 11] = [
    Step::ChangeKey(1),
    Step::Append,
    Step::ChangeKey(2),
    Step::Append,
    Step::Leak(3),
    Step::Sweep,
    Step::Restart,
    Step::Finish,
    Step::RotateDek,
    Step::Append,
    Step::Finish,
];

/// Checks a storage with a crash at every file operation.
///
/// # Errors
///
/// Describes the first violation: the crash, the step that revealed it, and what went wrong.
pub fn check<S: Storage>() -> Result<Checked, String> {
    check_every::<S>(1)
}

/// Checks a storage like [`check`], but crashes only one in every `stride` operations.
///
/// # Errors
///
/// Fails like [`check`].
///
/// # Panics
///
/// Panics if `stride` is 0.
pub fn check_every<S: Storage>(stride: usize) -> Result<Checked, String> {
    let operations = run::<S>().map_err(|error| format!("uninterrupted: {error}"))?;
    let mut disks = 0;
    for at in (0..=operations).step_by(stride) {
        for fault in [Fault::Crash, Fault::CrashAmid] {
            let place = format!("{fault:?} at operation {at}");
            let (disk, known) =
                crash::<S>(at, fault).map_err(|error| format!("{place}: {error}"))?;
            let during = known.unanswered.map(|step| format!(" in {step:?}")).unwrap_or_default();
            let killed = ("killed".to_owned(), disk.after_kill());
            for (loss, disk) in disk.power_cuts([at]).chain([killed]) {
                recover::<S>(&disk, known.clone())
                    .map_err(|error| format!("{place}{during}, {loss}: {error}"))?;
                disks += 1;
            }
        }
    }
    Ok(Checked { operations, disks })
}

/// Takes and verifies every step, and returns the number of their operations.
fn run<S: Storage>() -> Result<u64> {
    let (disk, mut known) = (SimFs::new(), Known::default());
    let node = Node::<S>::create(&disk)?;
    let before = disk.operations();
    node.take_verified(&STEPS, &mut known)?;
    Ok(disk.operations() - before)
}

/// Takes the steps up to a crash, and returns the disk and what the node's caller knows.
fn crash<S: Storage>(at: u64, fault: Fault) -> Result<(SimFs, Known)> {
    let (disk, mut known) = (SimFs::new(), Known::default());
    let node = Node::<S>::create(&disk)?;
    let fatal = disk.operations() + at;
    disk.inject(at, fault);
    match STEPS.into_iter().try_fold(node, |node, step| node.take(step, &mut known)) {
        Err(error) if disk.operations() <= fatal => Err(error),
        _ => Ok((disk, known)),
    }
}

/// Starts the node after a crash, and ends the rotation.
fn recover<S: Storage>(disk: &SimFs, mut known: Known) -> Result<()> {
    let node = Node::<S>::recover(disk, &mut known)?;
    // The sweep comes first, while an interrupted pass may have left single items under an old DEK.
    node.take_verified(&[Step::Sweep, Step::Append, Step::Finish], &mut known)
}

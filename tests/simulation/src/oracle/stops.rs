//! The rules for a node that stops, does not start, or complains.
//!
//! An alert carries openraft's text and no type, so some of these rules must read that text.

use std::fmt::Display;
use std::io;

use node::Id;

use crate::cluster::{self, Running};
use crate::disk::Disk;
use crate::settings::settings;

/// Parts of the texts of the disk's errors.
pub const IO_ERROR: &str = "other error";
const NO_SPACE: &str = "No space left";

/// Judges a node that has reported that it needs a restart.
pub fn stopped(id: Id, why: &str) {
    check_advice(why);
    let suffered = cluster::disk(id).suffered();
    let follows_failure = why.contains("an earlier write failed") || why.contains("write_failed");
    let excuse = if suffered.io_error && (follows_failure || why.contains(IO_ERROR)) {
        "after an I/O error"
    } else if suffered.no_space
        && settings().has_quota
        && (follows_failure || why.contains(NO_SPACE))
    {
        "under a quota"
    } else if suffered.no_space && why.contains("audit.log") {
        "with a full audit file"
    } else if suffered.shortage_in_keys_or_audit && is_poisoned_audit_file(id, why) {
        "after a shortage while the audit file got a new key"
    } else {
        fail!(KeepsRunning, "m{id} has stopped, with {suffered:?}: {why}")
    };
    let cause = why.rsplit("std::io::error::Error: ").next().unwrap_or(why);
    note!("a node stopped {excuse}: {cause}");
}

/// A poisoned store gives the same error, but is also a problem of its own.
fn is_poisoned_audit_file(id: Id, why: &str) -> bool {
    why.contains("an earlier write failed")
        && cluster::running(id).is_none_or(|node| node.problem("write_failed").is_none())
}

pub fn failed_start(id: Id, why: &str) {
    let disk = cluster::disk(id);
    ensure!(disk.suffered().any() && !is_wrong_key(why), Starts, "m{id}: {why}");
    complaint(&disk, "start", &why);
}

pub fn stop_returned(node: &Running, result: Option<io::Result<()>>) {
    let Some(result) = result else { fail!(KeepsRunning, "the stop of m{} hangs", node.id) };
    if let Err(error) = result {
        ensure!(node.disk.suffered().any(), KeepsRunning, "the stop of m{}: {error}", node.id);
        complaint(&node.disk, "stop", &error);
    }
}

/// Notes an error or an alert of the node with this disk.
pub fn complaint(disk: &Disk, source: &str, text: &dyn Display) {
    check_advice(&text.to_string());
    let circumstance = if disk.suffered().any() { " after a fault of the disk" } else { "" };
    note!("{source}{circumstance}: {text}");
}

/// No store is ever gone here, and forgetting one would lose its keys.
fn check_advice(text: &str) {
    ensure!(!text.contains("Keyring::forget"), SoundAdvice, "{text}");
}

pub fn is_wrong_key(why: &str) -> bool {
    why.ends_with("wrong key")
}

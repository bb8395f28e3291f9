//! A leak that the operator has begun to declare, and that the log does not have yet.
//!
//! The marker's length is the version of the lock record at that time. Unlike contents, that needs no room on a full
//! disk.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;

use nodeseal::cluster::{Cluster, Duty};

use crate::stdio;

const WARNING: &str = "warning: `unlock-key rotate --leaked` was begun, but did NOT change the unlock key: \
     keep the key that opens the store now, and repeat that command with a new file or name, \
     also in a store that is restored from this one";

const MARKER: &str = "leak.unfinished";

pub(super) fn mark(dir: &Path, version: u64) {
    let path = dir.join(MARKER);
    let file = File::options().append(true).create(true).open(&path);
    // The leak must not wait for this.
    if let Err(error) = file.and_then(|it| it.set_len(version)).and_then(|()| stdio::sync(&path)) {
        tell!(
            "warning: {}: {error}: `status` will not show it if this command fails",
            path.display()
        );
    }
}

pub(super) fn warn(dir: &Path, cluster: &Cluster) {
    if is_marked(dir, cluster) {
        tell!("{WARNING}");
    }
}

fn is_marked(dir: &Path, cluster: &Cluster) -> bool {
    let Some(record) = cluster.lock_record().filter(|it| it.is_locked()) else { return false };
    match fs::metadata(dir.join(MARKER)) {
        Ok(marker) => record.leaked() <= marker.len(),
        Err(error) => error.kind() != ErrorKind::NotFound,
    }
}

/// Removes the marker of a leak that the log has by now.
pub(super) fn tidy(dir: &Path, cluster: &Cluster) {
    if !is_marked(dir, cluster) {
        // If the marker cannot be removed, the next command checks it again.
        let _ = fs::remove_file(dir.join(MARKER));
    }
}

/// Puts the declaration before the library's duties, if it is due.
pub(super) fn with_duty(dir: &Path, cluster: &Cluster, mut duties: Vec<Duty>) -> Vec<Duty> {
    if is_marked(dir, cluster) && !duties.contains(&Duty::DeclareLeak) {
        duties.insert(0, Duty::DeclareLeak);
    }
    duties
}

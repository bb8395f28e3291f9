//! A file lock belongs to the process that took it, although a child shares the open file.

use std::io::{self, Read, Write};
use std::path::Path;

use nodeseal::fs::{Fs, Lock, RealFs};

use crate::{alone, in_both, pipe};

type TryLock = fn(&RealFs, &Path) -> io::Result<Option<Box<dyn Lock>>>;

/// Each kind of lock, and one that conflicts with it.
const KINDS: &[(TryLock, TryLock)] = &[
    (RealFs::try_lock, RealFs::try_lock),
    (RealFs::try_lock_shared, RealFs::try_lock),
    #[cfg(all(feature = "swarm", target_os = "linux"))]
    (RealFs::try_lock_open, RealFs::try_lock_open),
];

/// Any thread that spawns a program has such a child for a moment.
#[test]
fn a_dropped_lock_is_free_while_a_child_lives() {
    let _alone = alone();
    for (take, conflict) in KINDS {
        let (fs, file) = (RealFs::default(), tempfile::NamedTempFile::new().unwrap());
        let (mut wait, mut release) = pipe();
        let mut taken_again = None;
        in_both(
            take(&fs, file.path()).unwrap().unwrap(),
            |_lock| wait.read_exact(&mut [0]).ok().map(|()| Vec::new()),
            |lock| {
                drop(lock);
                taken_again = conflict(&fs, file.path()).ok().flatten();
                release.write_all(&[0]).unwrap();
                Vec::new()
            },
        );
        assert!(taken_again.is_some());
    }
}

#[test]
fn a_child_does_not_release_its_parents_lock() {
    let _alone = alone();
    for (take, conflict) in KINDS {
        let (fs, file) = (RealFs::default(), tempfile::NamedTempFile::new().unwrap());
        let mut lock = take(&fs, file.path()).unwrap();
        in_both(&mut lock, |lock| lock.take().map(|_dropped| Vec::new()), |_| Vec::new());
        assert!(conflict(&fs, file.path()).unwrap().is_none());
    }
}

//! A cluster's backup: only the one that was made with the unlock key opens, to the state that it was made of.
#![no_main]

use std::io::Write;

use libfuzzer_sys::fuzz_target;
use nodeseal::cluster::Backup;
use nodeseal::{Error, ErrorKind};
use nodeseal_fuzz::fixed;

const MADE: &[u8] = include_bytes!("../corpus/backup/locked");

fuzz_target!(|data: &[u8]| {
    let mut file = tempfile::NamedTempFile::new_in("/dev/shm").expect("a file in memory");
    file.write_all(data).expect("room for it");
    let opened = Backup::open(file.path()).and_then(|backup| backup.unlock(&fixed::unlock_key()));
    match opened {
        // The stream says where it ends.
        Ok(state) => assert!(data.starts_with(MADE) && state.applied() == 1),
        // Anyone can make one that is not locked.
        Err(Error::ExpectedLocked) => {}
        Err(error) => assert!(
            matches!(error.kind(), ErrorKind::Corrupted | ErrorKind::Unsupported | ErrorKind::Key),
            "{error}"
        ),
    }
});

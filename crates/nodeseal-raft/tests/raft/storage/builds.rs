//! Snapshots that cannot be built.

use std::io;

use nodeseal::fs::SimFs;
use nodeseal_raft::format::{FormatError, MAX_SNAPSHOT_META, Membership};

use crate::storage::{Meta, meta, on};

#[tokio::test]
async fn metadata_over_the_bound_is_refused_and_nothing_is_left() {
    let disk = SimFs::new();
    let snapshots = on(&disk).0.snapshots();
    let before = disk.paths();
    let nodes = (1..=5).map(|id| (id, "x".repeat(MAX_SNAPSHOT_META / 4))).collect();
    let meta = Meta { membership: Membership { configs: Vec::new(), nodes }, ..meta(9) };
    let refused = snapshots.build(&meta, |out| out.write_all(b"x")).await.err().unwrap();
    let refused = refused.downcast::<FormatError>();
    assert!(matches!(refused, Ok(FormatError::TooLarge { .. })), "{refused:?}");
    assert_eq!(disk.paths(), before);
}

#[tokio::test]
async fn a_build_that_fails_leaves_nothing() {
    let disk = SimFs::new();
    let snapshots = on(&disk).0.snapshots();
    let before = disk.paths();
    let meta = meta(9);
    let build = snapshots.build(&meta, |_| Err(io::Error::other("no state")));
    assert!(build.await.err().unwrap().to_string().contains("no state"));
    assert_eq!(disk.paths(), before);
}

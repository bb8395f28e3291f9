//! Two objects have one name, because the log has lost the removal of the first.

use std::collections::BTreeMap;

use nodeseal_testkit::segment;

use crate::cluster::{Cluster, Content};
use crate::daemon::Docker;

const KINDS: [&str; 2] = ["secret", "config"];

#[test]
#[ignore = "needs root and dockerd"]
fn the_choice_of_the_newest_is_reported() {
    let docker = Docker::find();
    let mut daemon = docker.daemon(1);
    daemon.init(&[]);
    for kind in KINDS {
        let create = |name, payload| {
            assert!(daemon.run(&[kind, "create", name, "-"], payload).status.success());
        };
        create("twice", b"old");
        daemon.docker(&[kind, "rm", "twice"]);
        create("twice", b"new");
        create("once", b"new");
    }
    daemon.stop();
    let cluster = Cluster::with(daemon, None, Content::default());

    let (log, wal) = (cluster.done(&["log"]), segment::only(&cluster.dir()));
    let entries = segment::frames(&wal).into_iter().filter(|frame| frame.kind == segment::ENTRY);
    let starts = BTreeMap::from_iter(entries.map(|frame| (frame.index(), frame.range.start)));
    for kind in KINDS {
        let removal = log.lines().find(|line| line.contains(&format!("remove {kind}"))).unwrap();
        let index: u64 = removal.split_whitespace().next().unwrap().parse().unwrap();
        segment::flip(&wal, starts[&index] + 60);
    }

    let messages = |kind, name| {
        let output = cluster.run(&[kind, name, "--reveal"]);
        assert_eq!((output.status.code(), &*output.stdout), (Some(4), &b"new"[..]));
        String::from_utf8_lossy(&output.stderr).lines().count()
    };
    assert_eq!(KINDS.map(|kind| messages(kind, "twice") - messages(kind, "once")), [1, 1]);
}

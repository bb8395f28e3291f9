//! Two objects have one name, because the log has lost the removal of the first.

use std::collections::BTreeMap;

use nodeseal_testkit::segment;

use crate::cluster::{Cluster, Content};
use crate::daemon::Docker;

const KINDS: [&str; 2] = ["secret", "config"];

#[test]
#[ignore = "needs root and dockerd"]
fn the_choice_of_the_newest_is_reported_and_hides_no_older_config() {
    let docker = Docker::find();
    let mut daemon = docker.daemon(1);
    daemon.init(&[]);
    let [_, older_config] = KINDS.map(|kind| {
        let create = |name, payload| {
            let output = daemon.run(&[kind, "create", name, "-"], payload);
            assert!(output.status.success());
            String::from_utf8(output.stdout).unwrap()
        };
        create("Twice", b"oldest");
        daemon.docker(&[kind, "rm", "Twice"]);
        let id = create("twice", b"old");
        daemon.docker(&[kind, "rm", "twice"]);
        create("twice", b"new");
        create("once", b"new");
        id
    });
    daemon.stop();
    let cluster = Cluster::with(daemon, None, Content::default());

    let (log, wal) = (cluster.done(&["log"]), segment::only(&cluster.dir()));
    let entries = segment::frames(&wal).into_iter().filter(|frame| frame.kind == segment::ENTRY);
    let starts = BTreeMap::from_iter(entries.map(|frame| (frame.index(), frame.range.start)));
    let is_removal =
        |line: &&str| KINDS.iter().any(|kind| line.contains(&format!("remove {kind}")));
    for removal in log.lines().filter(is_removal) {
        let index: u64 = removal.split_whitespace().next().unwrap().parse().unwrap();
        segment::flip(&wal, starts[&index] + 60);
    }

    let payload = |wanted| cluster.run(&["config", wanted, "--reveal"]).stdout;
    assert_eq!([older_config.trim(), "Twice"].map(payload), [&b"old"[..], b"oldest"]);

    let messages = |kind, name| {
        let output = cluster.run(&[kind, name, "--reveal"]);
        assert_eq!((output.status.code(), &*output.stdout), (Some(4), &b"new"[..]));
        String::from_utf8_lossy(&output.stderr).lines().count()
    };
    assert_eq!(KINDS.map(|kind| messages(kind, "twice") - messages(kind, "once")), [1, 1]);
}

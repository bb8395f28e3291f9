//! Frozen processes, and links that are slow, go silent or lose a reply.

use std::sync::atomic::Ordering::SeqCst;
use std::thread;

use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};

use crate::caller::Request;
use crate::cluster::Cluster;
use crate::until;

impl Cluster {
    /// Freezes a node once the key change `line` has reached a key file, and thaws it when the others have made the change.
    fn freeze_amid(&self, frozen: u64, line: &str) {
        let keys = || {
            self.members()
                .iter()
                .map(|id| self.read(&format!("machines/{id}/keys/node.keys")))
                .collect()
        };
        let before: Vec<_> = keys();
        thread::scope(|scope| {
            let change = scope.spawn(|| self.repeat(line));
            while keys() == before && !change.is_finished() {
                thread::yield_now();
            }
            self.signal(frozen, SIGSTOP);
        });
        self.await_writes();
        self.signal(frozen, SIGCONT);
    }
}

#[test]
#[ignore = "nemesis: it waits for the timeouts of frozen nodes"]
fn a_rotation_and_a_leak_end_although_the_leader_or_a_follower_freezes() {
    let mut cluster = Cluster::of(3);
    for (command, role) in [("rotate", 0), ("rotate", 1), ("leak", 0), ("leak", 1)] {
        let (key, frozen) = (cluster.new_key(), cluster.by_role()[role]);
        cluster.freeze_amid(frozen, &format!("{command} {key}"));
        let done = cluster.do_duties(|_, _| ());
        assert_eq!(done.last().unwrap(), "confirm FILE");
        let renewed = |id| done.contains(&format!("renew {id}"));
        assert_eq!([1, 2, 3].map(renewed), [command == "leak"; 3], "{done:?}");
    }
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=3).for_each(|id| cluster.start(id));
    cluster.verify();
}

#[test]
#[ignore = "nemesis: it depends on the timing of a slow link"]
fn a_follower_catches_up_at_40_mbits() {
    let mut cluster = Cluster::of(3);
    let [_, _, behind] = cluster.by_role();
    cluster.kill(behind);
    cluster.fill("small", 2000, 4 << 10);
    cluster.fill("large", 64, 63 << 10);
    let link = cluster.links[&behind].clone();
    link.mbits.store(40, SeqCst);
    let before = link.carried.load(SeqCst);
    cluster.start(behind);
    let mut to = cluster.client.connect(behind).unwrap();
    until(|| to.ask(&Request::Peek("large63")).unwrap().unwrap().is_some());
    // It lacked 12 MiB.
    let mebibytes = (link.carried.load(SeqCst) - before) >> 20;
    assert!((11..48).contains(&mebibytes), "{mebibytes}");
    cluster.verify();
}

#[test]
#[ignore = "nemesis: 100 MiB cross a slow link twice"]
fn a_joiner_gets_100_mib_at_40_mbits_also_if_the_link_goes_silent() {
    let mut cluster = Cluster::of(1);
    cluster.fill("large", 1630, 63 << 10);
    // This purges the log, so that a joiner needs the snapshot.
    let key = cluster.new_key();
    cluster.repeat(&format!("rotate {key}"));
    cluster.do_duties(|_, _| ());
    for (id, goes_silent) in [(2, false), (3, true)] {
        cluster.invite(id);
        let link = cluster.links[&id].clone();
        link.mbits.store(40, SeqCst);
        let mebibytes = || link.carried.load(SeqCst) >> 20;
        thread::scope(|scope| {
            scope.spawn(|| cluster.add(id));
            if goes_silent {
                until(|| mebibytes() >= 20);
                link.is_silent.store(true, SeqCst);
                // The joiner is no voter yet, so the cluster continues.
                until(|| crate::cluster::http(&cluster.probes(id), "/ready").unwrap().0 == 503);
                cluster.await_writes();
                link.is_silent.store(false, SeqCst);
            }
        });
        // A transfer that began again after the silence would carry 20 more.
        assert!((100..120).contains(&mebibytes()), "{}", mebibytes());
        let files = std::fs::read_dir(cluster.path(&format!("machines/{id}/raft"))).unwrap();
        assert!(files.flatten().any(|it| it.path().extension().is_some_and(|it| it == "snap")));
    }
    cluster.verify();
}

#[test]
#[ignore = "nemesis: it loses each reply of a key change in turn"]
fn a_lost_reply_to_a_key_change_is_fetched_again_or_the_change_can_be_repeated() {
    let (mut cluster, mut fetched_again, mut applied_unseen) = (Cluster::of(3), 0, 0);
    for (lost, stays_down) in (1..=4).flat_map(|lost| [(lost, false), (lost, true)]) {
        let ([leader, follower, _], key) = (cluster.by_role(), cluster.new_key());
        let rotate = format!("rotate {key} {}", cluster.only(follower));
        let link = cluster.links[&leader].clone();
        link.stays_down.store(stays_down, SeqCst);
        link.lose_reply.store(lost, SeqCst);
        let is_reported = cluster.run(&rotate).is_some();
        link.lose_reply.store(0, SeqCst);
        let has_lost = link.has_lost.swap(false, SeqCst);
        let is_applied = cluster.repeat("duties").contains("confirm FILE");
        assert!(if is_reported { is_applied } else { stays_down });
        fetched_again += u32::from(has_lost && !stays_down);
        applied_unseen += u32::from(is_applied && !is_reported);
        cluster.repeat(&rotate);
        assert_eq!(cluster.do_duties(|_, _| ()), ["confirm FILE"]);
    }
    assert!(fetched_again > 0 && applied_unseen > 0, "{fetched_again}, {applied_unseen}");
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=3).for_each(|id| cluster.start(id));
    cluster.verify();
}

//! The life of a cluster, as its README tells it.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering::SeqCst;
use std::thread;

use nix::sys::signal::Signal;

use crate::caller::{Caller, HELLO, is_closed};
use crate::cluster::{Cluster, PROGRAM, http, new_host};
use crate::until;

impl Cluster {
    /// Calls the node `id` with the first certificate of the node `other`.
    pub(crate) fn as_peer(&self, id: u64, other: u64) -> Caller {
        let identity = &self.identities[&other];
        Caller::connect(&self.address(id), id, identity, Some(identity)).unwrap()
    }

    #[track_caller]
    pub(crate) fn assert_refuses(&self, id: u64, other: u64) {
        assert!(is_closed(self.as_peer(id, other).exchange(HELLO)), "{id} accepts {other}");
    }

    /// Returns `true` if a stopped node starts with the unlock key of this number.
    fn opens(&mut self, id: u64, key: u32) -> bool {
        self.spawn(id, std::fs::File::open(self.path(&format!("key.{key}"))).unwrap());
        let mut has_exited = false;
        until(|| {
            has_exited = self.running.get_mut(&id).unwrap().try_wait().unwrap().is_some();
            has_exited || std::net::TcpStream::connect(self.address(id)).is_ok()
        });
        self.kill(id);
        !has_exited
    }
}

#[test]
fn the_demo_reads_what_it_wrote() {
    let mut demo = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/demo"));
    let output = demo.env("KV_SERVER", PROGRAM).env("KV_HOST", new_host()).output().unwrap();
    let (text, errors) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{text}{errors}");
    assert_eq!(text.lines().filter(|line| line.starts_with("written ")).count(), 2, "{text}");
}

#[test]
fn no_write_is_lost_when_the_leader_or_all_nodes_are_killed() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.leader();
    cluster.kill(leader);
    cluster.await_writes();
    cluster.start(leader);
    cluster.await_writes();
    (1..=3).for_each(|id| cluster.signal(id, Signal::SIGKILL));
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=3).for_each(|id| cluster.start(id));
    cluster.verify();
}

#[test]
fn the_probes_answer_from_the_locked_node_to_the_running_cluster() {
    let mut cluster = Cluster::of(2);
    cluster.signal(2, Signal::SIGTERM);
    assert!(cluster.running.remove(&2).unwrap().wait().unwrap().success());
    let codes = |cluster: &Cluster, id| {
        ["/ready", "/live", "/metrics", "/"]
            .map(|path| http(&cluster.probes(id), path).map_or(0, |it| it.0))
    };
    until(|| codes(&cluster, 1) == [503, 200, 200, 404]);
    cluster.spawn(2, Stdio::piped());
    until(|| codes(&cluster, 2) == [503, 200, 200, 404]);
    assert!(http(&cluster.probes(2), "/metrics").unwrap().1.contains("{kind=\"closed\"} 1\n"));
    let key = cluster.read("key.0");
    cluster.running.get_mut(&2).unwrap().stdin.take().unwrap().write_all(&key).unwrap();
    until(|| [1, 2].map(|id| codes(&cluster, id)) == [[200, 200, 200, 404]; 2]);
    cluster.verify();
}

#[test]
fn after_a_leak_every_node_refuses_the_old_certificates_also_after_a_restart() {
    let mut cluster = Cluster::of(3);
    let thieves = [1, 2, 3].map(|id| {
        let mut thief = cluster.as_peer(id, 1);
        thief.exchange(HELLO).unwrap();
        thread::spawn(move || until(|| is_closed(thief.exchange(HELLO))))
    });
    // It misses the leak, and the new certificates of the others.
    cluster.kill(3);
    let key = cluster.new_key();
    cluster.repeat(&format!("leak {key}"));
    let two = format!("--nodes 1@{},2@{}", cluster.address(1), cluster.address(2));
    until(|| cluster.repeat(&format!("duties {two}")).matches("kv-server renew").count() == 2);
    assert!(!thieves[0].is_finished() && !thieves[1].is_finished());
    for id in [1, 2] {
        cluster.repeat(&format!("renew {id} {two}"));
    }
    thieves.into_iter().for_each(|thief| thief.join().unwrap());
    cluster.as_peer(1, 3).exchange(HELLO).unwrap();
    // Only the node that is down may be removed.
    let duties = cluster.repeat(&format!("duties {two}"));
    let mut removable = duties.lines().filter(|line| line.contains("`remove`"));
    assert!(
        removable.clone().count() == 2 && removable.all(|it| it.ends_with(": node-3")),
        "{duties}"
    );
    cluster.start_with(3, 0);
    let done = cluster.do_duties(|cluster, command| {
        // No old certificate may see the last key.
        for id in (1..=3).filter(|_| command.starts_with("rotate")) {
            (1..=3).for_each(|other| cluster.assert_refuses(id, other));
        }
    });
    assert_eq!(done, ["renew 3", "rotate FILE", "confirm FILE"]);

    (1..=3).for_each(|id| cluster.kill(id));
    for id in 1..=3 {
        assert!(!cluster.opens(id, 0) && !cluster.opens(id, 1));
        // Alone, so that no leader can tell it.
        cluster.start(id);
        (1..=3).for_each(|other| cluster.assert_refuses(id, other));
        cluster.kill(id);
    }
    (1..=3).for_each(|id| cluster.start(id));
    cluster.invite(4);
    cluster.assert_refuses(4, 2);
    cluster.add(4);
    cluster.verify();
}

#[test]
fn a_removed_leader_is_refused_and_holds_up_no_rotation() {
    let mut cluster = Cluster::of(3);
    let [leader, first, second] = cluster.by_role();
    cluster.repeat(&format!("remove {leader}"));
    *cluster.client.members.lock().unwrap() = vec![first, second];
    let key = cluster.new_key();
    cluster.repeat(&format!("rotate {key}"));
    assert_eq!(cluster.do_duties(|_, _| ()), ["confirm FILE"]);
    [first, second].into_iter().for_each(|id| cluster.assert_refuses(id, leader));
    cluster.assert_fails(&format!("invite {leader}"), b"", " id");
    cluster.assert_fails(&format!("status {}", cluster.only(leader)), b"", "revoked");
    cluster.kill(first);
    assert!(!cluster.opens(first, 0));
    cluster.start(first);
    cluster.verify();
}

#[test]
fn a_restore_has_every_write_from_before_the_backup_and_refuses_the_old_nodes() {
    let mut cluster = Cluster::of(2);
    let before = cluster.client.acknowledged.lock().unwrap().clone();
    cluster.repeat("backup machines/backup");
    cluster.await_writes();
    (1..=2).for_each(|id| cluster.kill(id));
    let key = cluster.new_key();
    let old_id =
        cluster.run_with(&format!("restore {} machines/backup key.0 {key}", cluster.front(2)), b"");
    cluster.assert_fails("create machines/old-id", &old_id.stdout, " id");
    cluster.create(4, &format!("restore {} machines/backup key.0 {key}", cluster.front(4)));
    assert!(!cluster.opens(4, 0));
    *cluster.client.acknowledged.lock().unwrap() = before;
    *cluster.client.members.lock().unwrap() = vec![4];
    cluster.start(4);
    cluster.await_writes();
    cluster.assert_fails("invite 2", b"", " id");
    for id in [5, 6] {
        cluster.invite(id);
        cluster.add(id);
    }
    (4..=6).for_each(|id| cluster.assert_refuses(id, 1));
    // `duties` forwards a command, for which the joiners need the restored node's address.
    assert_eq!(cluster.do_duties(|_, _| ()), [""; 0]);
    cluster.verify();
}

#[test]
fn a_recovery_key_opens_a_node_and_a_backup_and_dropping_it_declines_nothing() {
    let mut cluster = Cluster::of(1);
    cluster.run("new-recovery recovery card").unwrap();
    assert!(cluster.run("new-recovery second card").is_none() && !cluster.path("second").exists());
    cluster.repeat("enroll-recovery card key.0");
    assert_eq!(cluster.do_duties(|_, _| ()), [""; 0]);
    cluster.kill(1);
    cluster.spawn(1, std::fs::File::open(cluster.path("recovery")).unwrap());
    cluster.await_writes();
    let before = cluster.client.acknowledged.lock().unwrap().clone();
    cluster.repeat("backup machines/backup");
    cluster.repeat("drop-recovery key.0");
    assert_eq!(cluster.do_duties(|_, _| ()), ["decline-recovery"]);

    cluster.kill(1);
    let key = cluster.new_key();
    cluster.create(4, &format!("restore {} machines/backup recovery {key}", cluster.front(4)));
    *cluster.client.acknowledged.lock().unwrap() = before;
    *cluster.client.members.lock().unwrap() = vec![4];
    cluster.start(4);
    cluster.verify();
}

#[test]
fn one_survivor_of_three_has_every_write() {
    let mut cluster = Cluster::of(3);
    cluster.await_writes();
    let [leader, one, other] = cluster.by_role();
    // Then each acknowledged write is on the survivor.
    cluster.kill(other);
    cluster.await_writes();
    cluster.kill(leader);
    cluster.assert_fails("backup --alone machines/rescue", b"", "--nodes");
    let said = cluster.repeat(&format!("backup --alone machines/rescue {}", cluster.only(one)));
    assert!(said.contains("term ") && said.contains("index "), "{said}");
    cluster.kill(one);
    let key = cluster.new_key();
    cluster.create(4, &format!("restore {} machines/rescue key.0 {key}", cluster.front(4)));
    *cluster.client.members.lock().unwrap() = vec![4];
    cluster.start(4);
    cluster.await_writes();
    cluster.verify();
}

/// `tests/data/a522161b/README.md` describes the fixture.
#[test]
fn a_backup_of_0_1_5_restores_its_snapshot_and_its_log() {
    let mut cluster = Cluster::of(1);
    cluster.kill(1);
    for name in ["backup", "unlock-key"] {
        let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/a522161b");
        std::fs::copy(format!("{fixtures}/{name}"), cluster.path(name)).unwrap();
    }
    let key = cluster.new_key();
    cluster.create(4, &format!("restore {} backup unlock-key {key}", cluster.front(4)));
    let rows = [("first", "in the snapshot"), ("second", "in the log")];
    *cluster.client.acknowledged.lock().unwrap() =
        rows.map(|(name, value)| (name.into(), value.into())).into();
    *cluster.client.members.lock().unwrap() = vec![4];
    cluster.start(4);
    cluster.await_writes();
    // The snapshot has the revocation of this id.
    cluster.assert_fails("invite 2", b"", " id");
    cluster.verify();
}

#[test]
fn a_node_that_never_joins_is_a_duty_until_it_is_removed() {
    let mut cluster = Cluster::of(1);
    cluster.create(2, "invite 2");
    assert!(cluster.repeat("duties").contains("node 2 "));
    cluster.repeat("remove 2");
    cluster.assert_refuses(1, 2);
    assert_eq!(cluster.do_duties(|_, _| ()), [""; 0]);
    cluster.verify();
}

#[test]
fn commands_pass_over_a_node_that_is_cut_off_from_the_others() {
    let mut cluster = Cluster::of(3);
    let [leader, follower, cut_off] = cluster.by_role();
    until(|| http(&cluster.probes(cut_off), "/ready").unwrap().0 == 200);
    cluster.links[&cut_off].is_silent.store(true, SeqCst);
    until(|| http(&cluster.probes(cut_off), "/ready").unwrap().0 == 503);
    *cluster.client.members.lock().unwrap() = vec![cut_off, follower, leader];
    let key = cluster.new_key();
    let said = cluster.run_with(&format!("rotate {key}"), b"").stderr;
    assert!(!said.starts_with(format!("error: node {cut_off}").as_bytes()));
    cluster.repeat(&format!("rotate {key}"));
    cluster.links[&cut_off].is_silent.store(false, SeqCst);
    assert_eq!(cluster.do_duties(|_, _| ()), ["confirm FILE"]);
    cluster.verify();
}

#[test]
fn a_node_runs_with_a_closed_or_a_full_standard_error() {
    use std::io::Write;
    use std::os::fd::OwnedFd;

    let mut cluster = Cluster::of(1);
    let (_reader, mut full) = std::os::unix::net::UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(&[0; 64]).is_ok() {}
    full.set_nonblocking(false).unwrap();
    let closed = std::io::pipe().unwrap().1;
    for errors in [OwnedFd::from(full), closed.into()] {
        cluster.kill(1);
        cluster.spawn_with(1, std::fs::File::open(cluster.path("key.0")).unwrap(), errors);
        cluster.repeat("status");
        cluster.await_writes();
    }
    cluster.verify();
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test's own files")]
fn a_rotated_audit_file_is_reported_and_its_restart_leaves_nothing_pending() {
    use nodeseal::{Identity, Keyring, Store, UnlockKey, store::Options};

    let mut cluster = Cluster::of(1);
    cluster.do_duties(|_, _| ());
    let dir = cluster.path("machines/1");
    std::fs::rename(dir.join("audit.log"), cluster.path("rotated")).unwrap();
    until(|| cluster.repeat("status").contains("action_pending"));
    cluster.kill(1);
    let me: Identity = Keyring::inspect(dir.join("keys")).unwrap().identity;
    let key = UnlockKey::from_saved(&cluster.read("key.0")).unwrap();
    let keyring = Keyring::unlock(dir.join("keys"), &me, &key).unwrap();
    let store = Store::open(dir.join("raft"), &keyring, Options::new("raft")).unwrap();
    nodeseal_openraft10::restart_audit(&store, dir.join("audit.log"), "alice").unwrap();
    drop((store, keyring));
    cluster.start(1);
    assert!(cluster.do_duties(|_, _| ()).is_empty());
    cluster.verify();
}

#[test]
fn status_fails_for_a_node_that_needs_a_restart_and_still_prints_it() {
    let cluster = Cluster::of(1);
    cluster.run("status").unwrap();
    let files = std::fs::read_dir(cluster.path("machines/1/raft")).unwrap();
    let segments =
        files.map(|it| it.unwrap().path()).filter(|it| it.extension() == Some("wal".as_ref()));
    segments.for_each(|path| std::fs::remove_file(path).unwrap());
    until(|| http(&cluster.probes(1), "/live").unwrap().0 == 503);
    let status = cluster.run_with("status", b"");
    assert!(!status.status.success() && status.stdout.starts_with(b"node 1: "));
}

#[test]
fn add_waits_for_a_node_that_is_about_to_listen() {
    let mut cluster = Cluster::of(1);
    cluster.create(2, "invite 2");
    let mut add = cluster.command(&format!("add {}", cluster.front(2))).spawn().unwrap();
    thread::sleep(std::time::Duration::from_secs(1));
    cluster.start(2);
    assert!(add.wait().unwrap().success());
    cluster.client.members.lock().unwrap().push(2);
    cluster.verify();
}

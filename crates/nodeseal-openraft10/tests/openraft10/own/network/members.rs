//! Creating nodes, and the refusals that the simulation's operator never meets.

use nodeseal::cluster::{KeyIntent, Request};
use nodeseal::keyring::Location;
use nodeseal::{Error, Identity};
use nodeseal_openraft10::{
    ClusterCommand, CreateError, Invitation, ManagerError, MemberError, MemberRefusal, Removal,
    SubmitError, found, join,
};

use super::super::rows::{Command, scratch};
use super::*;

const SAVED: &str = include_str!("../../../data/network-2/invitation.txt");

impl Cluster {
    /// Returns a founder that runs, beside empty machines.
    async fn founded(count: u64) -> Self {
        let mut cluster = Self::empty(count, UnlockKey::generate().unwrap());
        found::<Types>(&cluster.nodes[&1].dir, 1, BasicNode::default(), &cluster.key, &[]).unwrap();
        cluster.start(1).await;
        cluster
    }

    async fn join(&mut self, id: u64) -> Result<(), MemberError> {
        join(&self.nodes[&id].dir, self.manager(1).invite(id).await?, &[]).unwrap();
        self.start(id).await;
        self.manager(1).add("alice", id, BasicNode::default()).await
    }

    fn rename(&mut self, id: u64, name: &str) {
        let node = self.nodes.get_mut(&id).unwrap();
        let at = Location::on(Arc::new(node.disk.clone()), "/");
        node.dir = NodeDir::new(at, Identity::new("prod", name).unwrap(), drop);
    }
}

#[track_caller]
fn refusal<T>(result: Result<T, MemberError>) -> MemberRefusal {
    match result.err() {
        Some(MemberError::Refused(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_creation_changes_nothing() {
    let mut cluster = Cluster::founded(1).await;
    cluster.manager(1).submit(add("kept")).await.unwrap();
    let invitation = cluster.manager(1).invite(2).await.unwrap();
    cluster.stop(1).await;
    let (dir, other_key) = (&cluster.nodes[&1].dir, UnlockKey::generate().unwrap());
    for again in
        [found::<Types>(dir, 1, BasicNode::default(), &other_key, &[]), join(dir, invitation, &[])]
    {
        assert!(matches!(again, Err(CreateError::Failed(Error::Exists(_)))));
    }
    cluster.start(1).await;
    cluster.manager(1).barrier().await.unwrap();
    assert_eq!(cluster.nodes[&1].rows.all(), ["kept"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_is_free_once_its_member_is_removed_and_a_repeated_removal_spares_the_successor() {
    let mut cluster = Cluster::founded(3).await;
    cluster.join(2).await.unwrap();
    cluster.rename(3, "m2");
    assert_eq!(refusal(cluster.join(3).await), MemberRefusal::NameTaken("2".to_owned()));
    let first = cluster.manager(1);
    first.remove("alice", 2, Removal::default()).await.unwrap();
    cluster.stop(2).await;
    first.add("alice", 3, BasicNode::default()).await.unwrap();
    cluster.manager(3).maintain().await.unwrap();
    first.remove("alice", 2, Removal::default()).await.unwrap();
    assert!(first.view().node(&"m2".parse().unwrap()).is_some_and(|it| it.keys.is_some()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_missed_a_join_moves_that_member() {
    let mut cluster = Cluster::founded(4).await;
    for id in [2, 3] {
        cluster.join(id).await.unwrap();
    }
    cluster.lines[&3].is_cut.store(true, SeqCst);
    cluster.join(4).await.unwrap();
    let (behind, mend) =
        (cluster.manager(3), async { cluster.lines[&3].is_cut.store(false, SeqCst) });
    // The call begins first.
    tokio::join!(behind.move_to(4, BasicNode::new("line-4")), mend).0.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_not_moved_to_a_node_of_another_name() {
    let mut cluster = Cluster::founded(4).await;
    for id in [2, 3] {
        cluster.join(id).await.unwrap();
    }
    cluster.stop(3).await;
    // It has a log and the member's raft id, but knows no cluster, so it refuses nobody.
    let stranger = cluster.nodes.get_mut(&4).unwrap();
    stranger.dir.create(Protector::unlock_key(&cluster.key), &[]).unwrap();
    stranger.dir = stranger.dir.clone().migrating(true);
    cluster.lines[&3].is_cut.store(true, SeqCst);
    cluster.start_as(4, 3).await.unwrap();
    let stranger = cluster.manager(3);
    stranger.raft().initialize(BTreeMap::from([(3, BasicNode::default())])).await.unwrap();
    stranger.barrier().await.unwrap();
    *cluster.lines[&4].manager.lock().unwrap() = Some(stranger);
    let moved = cluster.manager(1).move_to(3, BasicNode::new("line-4")).await;
    assert!(matches!(refusal(moved), MemberRefusal::Unreachable(why) if why.contains("m4")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_that_still_runs_does_not_hold_up_a_key_change() {
    let mut cluster = Cluster::founded(2).await;
    cluster.join(2).await.unwrap();
    let (first, removed) = (cluster.manager(1), cluster.manager(2));
    first.remove("alice", 2, Removal::default()).await.unwrap();
    let back = Request::create_node("m2".parse().unwrap(), Default::default(), None);
    assert!(
        removed
            .clone()
            .with_deadline(Duration::from_secs(1))
            .propose("mallory", back)
            .await
            .is_err()
    );
    let Err(SubmitError::NotWritten(why)) = removed.submit(add("row")).await else { panic!() };
    assert_eq!(why.kind(), io::ErrorKind::PermissionDenied);
    let Err(ManagerError::Failed(why)) = removed.barrier().await else { panic!() };
    assert_eq!(why.kind(), io::ErrorKind::PermissionDenied);
    let key = UnlockKey::generate().unwrap();
    for intent in [KeyIntent::rotate(&key), KeyIntent::confirm(&key)] {
        first.change_keys("alice", &intent).await.unwrap();
    }
    until(async || first.duties().await.unwrap().is_empty()).await;
    assert!(
        first.view().node(&"m2".parse().unwrap()).is_none()
            && cluster.nodes[&1].rows.all().is_empty()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_gets_only_rafts_answers_replicates_and_writes_nothing() {
    let mut cluster = Cluster::founded(3).await;
    for id in [2, 3] {
        cluster.join(id).await.unwrap();
    }
    cluster.lines.values().for_each(|line| line.is_raft_only.store(true, SeqCst));
    let leader = (1..=3).find(|id| cluster.manager(*id).raft().is_leader()).unwrap();
    let id = leader % 3 + 1;
    let leaving = cluster.manager(id).with_deadline(Duration::from_secs(1));
    let worker = Request::create_node("w1".parse().unwrap(), Default::default(), None);
    assert!(leaving.propose("mallory", worker).await.is_err());
    assert!(matches!(leaving.submit(add("forwarded")).await, Err(SubmitError::NotWritten(_))));
    for other in 1..=3 {
        assert!(leaving.remove("mallory", other, Removal::default()).await.is_err());
    }
    assert!(leaving.move_to(leader, BasicNode::new("elsewhere")).await.is_err());
    cluster.write(&[1, 2, 3], "replicated").await;
    until(async || cluster.nodes[&id].rows.all() == ["replicated"]).await;
    assert!(leaving.view().node(&"w1".parse().unwrap()).is_none());
    let members = leaving.raft().metrics().borrow_watched().membership_config.clone();
    assert!(
        members.voter_ids().count() == 3
            && members.nodes().all(|(_, it)| *it == BasicNode::default())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_made_by_hand_is_added_unless_it_has_a_log() {
    let mut cluster = Cluster::founded(3).await;
    let first = cluster.manager(1);
    first.maintain().await.unwrap();
    for id in [2, 3] {
        let node = cluster.nodes.get_mut(&id).unwrap();
        node.dir.create(Protector::lock_record(first.view().lock_record().unwrap()), &[]).unwrap();
        // Otherwise the cluster of node 3 would get an id.
        node.dir = node.dir.clone().migrating(id == 3);
        cluster.start(id).await;
    }
    cluster
        .manager(3)
        .raft()
        .initialize(BTreeMap::from([(3, BasicNode::default())]))
        .await
        .unwrap();
    cluster.manager(3).barrier().await.unwrap();
    first.add("alice", 2, BasicNode::default()).await.unwrap();
    assert_eq!(refusal(first.add("alice", 3, BasicNode::default()).await), MemberRefusal::NotEmpty);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_submits_the_largest_command_and_gets_its_reply_but_refuses_what_write_does() {
    let (mut cluster, row) = (Cluster::founded(2).await, "x".repeat(1_040_000));
    cluster.join(2).await.unwrap();
    let follower = cluster.manager(2);
    assert!(
        follower.submit(add(&row)).await.unwrap() == row && cluster.nodes[&2].rows.all() == [&*row]
    );
    for command in [Command::Keys(ClusterCommand::default()), scratch(1 << 20)] {
        let Err(SubmitError::NotWritten(why)) = follower.submit(command).await else { panic!() };
        assert_eq!(why.kind(), io::ErrorKind::InvalidInput);
    }
    assert!(follower.write(add("row")).await.unwrap().is_err(), "`write` does not forward");
}

/// Returns the saved invitation with the raft id 3 in place of 2.
fn other_invitation() -> String {
    assert!(SAVED.contains(":ATI"));
    SAVED.trim_end().replace(":ATI", ":ATM")
}

#[test]
fn an_invitation_is_read_as_people_save_it() {
    let utf16 =
        Vec::from_iter(format!("\u{feff}{SAVED}").encode_utf16().flat_map(u16::to_le_bytes));
    let wrapped = format!("  {}\r\n{}\r\n", &SAVED[..60], &SAVED[60..]);
    let line = SAVED.trim_end();
    let narrow = String::from_iter(
        line.as_bytes().chunks(10).map(|it| format!("> {}\n", it.escape_ascii())),
    );
    let texts = [
        format!("'{line}'"),
        format!("export INVITATION=\"{line}\""),
        serde_json::json!({ "stdout": wrapped, "rc": 0 }).to_string(),
        format!("Welcome to m1\r\n{line}\r\nConnection to m1 closed.\r\n"),
        format!("# {}\n{line}\u{a0}", other_invitation()),
        format!("{narrow}Regards"),
        SAVED.repeat(2),
    ];
    let forms = [line.as_bytes(), wrapped.as_bytes(), &utf16, &utf16[2..]];
    for saved in forms.into_iter().chain(texts.iter().map(String::as_bytes)) {
        let invitation = Invitation::read(saved).unwrap();
        assert_eq!(
            (invitation.id(), invitation.encode().unwrap().expose()),
            ("2", SAVED.as_bytes())
        );
    }
}

#[test]
fn a_bad_invitation_is_refused_and_not_quoted() {
    let (secret, long) = (&SAVED[200..220], format!("{SAVED}{}", " ".repeat(64 << 10)));
    let changed = SAVED.replace(secret, &secret.to_lowercase());
    let cut = &SAVED[..SAVED.len() - 11];
    for (saved, cause) in [
        ("", "empty"),
        (cut, "cut short"),
        (&format!("{cut}\nConnection to m1 closed."), "cut short"),
        (&changed, "damaged"),
        (&SAVED[1..], "no invitation"),
        (&SAVED.replace("-1:", "-2:"), "later version"),
        (&format!("# {SAVED}"), "comment"),
        (&format!("{SAVED}{}", other_invitation()), "several"),
        (&long, "64 KiB"),
    ] {
        let error = Invitation::read(saved.as_bytes()).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert!(
            error.kind() == io::ErrorKind::InvalidData && !format!("{error:?}").contains(secret)
        );
    }
    assert!(format!("{:?}", Invitation::read(SAVED.as_bytes())).len() < 50);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for a terminal from /dev/ptmx")]
fn an_invitation_is_written_to_a_file_but_not_to_a_terminal() {
    let (invitation, file) =
        (Invitation::read(SAVED.as_bytes()).unwrap(), tempfile::NamedTempFile::new().unwrap());
    invitation.write_to(file.reopen().unwrap()).unwrap();
    assert_eq!(std::fs::read_to_string(file.path()).unwrap(), SAVED);
    let terminal = std::fs::File::options().read(true).write(true).open("/dev/ptmx").unwrap();
    assert_eq!(invitation.write_to(terminal).unwrap_err().kind(), io::ErrorKind::InvalidInput);
}

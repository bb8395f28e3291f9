//! A directory keeps its raft id, and no rightful member is refused. The simulation has the other clusters.

use nodeseal::store::{Accept, Options};
use nodeseal_openraft10::{
    Encoding, Import, MemberError, MemberRefusal, accept_loss, restart_audit,
};
use serde_json::{from_value, json};

use super::*;

impl Cluster {
    fn ids(&self, node: u64) -> Vec<String> {
        self.manager(node).view().ids().map(str::to_owned).collect()
    }

    /// Asserts that each node has one id of the cluster, takes a write, and has refused nothing.
    async fn assert_one(&self, nodes: &[u64]) {
        for id in nodes {
            until(async || self.manager(*id).submit(add("row")).await.is_ok()).await;
            until(async || !self.ids(*id).is_empty()).await;
            assert_eq!(self.ids(*id)[0], self.ids(nodes[0])[0]);
            let alerts = self.nodes[id].alerts.lock().unwrap();
            assert!(!alerts.iter().any(|it| matches!(it, Alert::RequestRefused(_))), "{alerts:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_starts_only_under_its_own_raft_id_but_a_first_slip_binds_nothing() {
    let mut cluster = Cluster::started(3).await;
    cluster.stop(2).await;
    cluster.stop(3).await;
    cluster.start_as(2, 3).await.unwrap();
    cluster.stop(3).await;
    cluster.start(2).await;
    cluster.found(2).await;
    cluster.manager(2).maintain().await.unwrap();
    cluster.stop(2).await;
    assert_eq!(cluster.start_as(2, 3).await.unwrap_err().kind(), io::ErrorKind::InvalidInput);
    let store = cluster.nodes[&2].dir.open(&cluster.unlock(2).await).unwrap();
    assert!(Rejoin::<Types>::new(3, store).is_err());
    cluster.start(2).await;
    cluster.assert_one(&[1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_founder_that_starts_long_after_the_others_is_taken_and_is_needed() {
    let mut cluster = Cluster::started(3).await;
    cluster.stop(3).await;
    let all = BTreeMap::from([1, 2, 3].map(|id| (id, BasicNode::default())));
    cluster.manager(1).raft().initialize(all.clone()).await.unwrap();
    cluster.assert_one(&[1, 2]).await;
    cluster.stop(1).await;
    cluster.start(3).await;
    // Many programs let each founder do this.
    let _ = cluster.manager(3).raft().initialize(all).await;
    cluster.assert_one(&[2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_accepted_the_loss_of_its_whole_log_is_taken() {
    let mut cluster = Cluster::started(2).await;
    let new = cluster.nodes[&2].disk.0.files.after_kill();
    cluster.found(2).await;
    cluster.manager(2).maintain().await.unwrap();
    for id in [2, 1] {
        cluster.stop(id).await;
    }
    let files = cluster.nodes[&2].disk.0.files.after_kill();
    for path in new.paths().iter().filter(|it| it.extension().is_some_and(|it| it == "wal")) {
        files.write_file(path, &new.read_file(path).unwrap()).unwrap();
    }
    cluster.nodes.insert(2, Node::on(2, &files));
    let options = || Options::new("raft").accept(Accept::HighWater).accept(Accept::Floor);
    let dir = cluster.nodes[&2].dir.clone().log("raft", options);
    let store = dir.open(&cluster.unlock(2).await).unwrap();
    assert_eq!(store.state().last, nodeseal::seal::LogId::START);
    accept_loss(&store).unwrap();
    restart_audit(&store, dir.audit_path(), "alice").unwrap();
    drop(store);
    for id in [1, 2] {
        cluster.start(id).await;
    }
    cluster.assert_one(&[1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_cluster_gets_its_id_only_after_the_migration() {
    let mut cluster = Cluster::empty(3, UnlockKey::generate().unwrap());
    let first = json!({ "leader_id": { "term": 4, "node_id": 2 }, "index": 0 });
    let nodes = BTreeMap::from([1, 2, 3].map(|id| (id, BasicNode::default())));
    let payload = json!({ "Membership": { "configs": [[1, 2, 3]], "nodes": nodes } });
    let entries = json!([{ "log_id": first, "payload": payload }]);
    let vote = json!({ "leader_id": { "term": 5, "node_id": 3 }, "committed": false });
    for id in 1..=3 {
        let node = cluster.nodes.get_mut(&id).unwrap();
        let (at, me) =
            (|path| super::super::at(&node.disk.0.files, path), super::super::identity(id));
        let keyring =
            Keyring::create(at("/keys"), &me, Protector::unlock_key(&cluster.key), &[]).unwrap();
        let (vote, committed, last) = from_value(json!([vote, first, first])).unwrap();
        let options = Options::new("raft");
        let begun = Import::<Types>::begin(
            at("/raft"),
            &keyring,
            options,
            Encoding::Postcard,
            vote,
            committed,
            last,
        );
        let mut import = begun.unwrap().unwrap();
        import.append(from_value::<Vec<_>>(entries.clone()).unwrap()).unwrap();
        import.finish().unwrap();
        drop(keyring);
        node.dir = node.dir.clone().migrating(true);
        cluster.start(id).await;
    }
    for manager in [1, 2, 3].map(|id| cluster.manager(id)) {
        until(async || manager.submit(add("row")).await.is_ok()).await;
        manager.barrier().await.unwrap();
        let refusal = manager.invite(4).await.unwrap_err();
        assert!(matches!(refusal, MemberError::Refused(MemberRefusal::Migrating)));
    }
    // The maintenance looks once a second.
    sleep(Duration::from_millis(1500)).await;
    assert!((1..=3).all(|id| cluster.ids(id).is_empty()));

    for id in 1..=3 {
        cluster.stop(id).await;
        let node = cluster.nodes.get_mut(&id).unwrap();
        node.dir = node.dir.clone().migrating(false);
        cluster.start(id).await;
    }
    cluster.assert_one(&[1, 2, 3]).await;
}

//! Restores, leases, limits and past revisions.

use std::time::Duration;

use nodeseal::data_keys::{
    DataKeysError, Database, DatabaseDuty, KeyChange, Permit, SharedKeys, StartOptions,
};
use nodeseal::secret::SecretKey;
use nodeseal::{DataKeys, Error, UnlockKey};
use nodeseal_etcd::{IdBytes, Prefixes};
use nodeseal_test_servers::EtcdCluster;

use super::Etcd;
use super::client::{
    Client, Compare, CompareOp, GetOptions, KeyValue, PutOptions, Txn, TxnOp, TxnOpResponse,
};

const NOW: &[Permit<'_>] = &[Permit::After(Duration::ZERO)];
const KEYS: &str = "/nodeseal/keys";

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|key| key.fill(byte)))
}

struct Site {
    cluster: EtcdCluster,
    client: Client,
    db: Etcd,
}

impl Site {
    async fn new() -> Self {
        let cluster = EtcdCluster::start(1);
        Self::at(&cluster.endpoints[0].clone(), cluster).await
    }

    async fn at(url: &str, cluster: EtcdCluster) -> Self {
        let client = Client::connect([url], None).await.unwrap();
        let db = Etcd::new(&client, Prefixes::new().label("s", "/s/", IdBytes::Key)).unwrap();
        Self { cluster, client, db }
    }

    async fn node(&self, max_age: Duration) -> SharedKeys<Etcd> {
        let options = StartOptions::new("prod").key(key(1)).max_age(max_age);
        SharedKeys::start(self.db.clone(), options.unsealed(|_, _, it| Some(it.into())))
            .await
            .unwrap()
    }

    async fn read(&self, key: &str) -> KeyValue {
        self.client.clone().get(key, None).await.unwrap().take_kvs().remove(0)
    }

    /// Does not use the package under test.
    async fn open(&self, id: &str) -> Vec<u8> {
        let keys = DataKeys::unlock(self.read(KEYS).await.value(), "prod", &key(1)).unwrap();
        keys.open("s", id, self.read(id).await.value()).unwrap().expose().into()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_repeats_a_revision_does_not_fool_the_guard() {
    let mut site = Site::new().await;
    let sleeper = site.node(Duration::MAX).await;
    site.cluster.etcdctl(&["snapshot", "save", "backup"]);
    sleeper.change(KeyChange::Rotate).await.unwrap();
    let revision = site.read(KEYS).await.mod_revision();
    site.cluster.restore("backup");
    site.node(Duration::ZERO).await.change(KeyChange::Rotate).await.unwrap();
    assert_eq!(site.read(KEYS).await.mod_revision(), revision);

    tokio::spawn(async move { sleeper.put("s", "/s/a", b"value").await }).await.unwrap().unwrap();
    assert_eq!(site.open("/s/a").await, b"value");
}

#[tokio::test]
async fn a_lease_survives_migration_resealing_and_a_put() {
    let mut site = Site::new().await;
    let lease = site.client.lease_grant(3600, None).await.unwrap().id();
    site.client.put("/s/a", "old", Some(PutOptions::new().with_lease(lease))).await.unwrap();
    let keys = site.node(Duration::ZERO).await;
    assert_eq!(keys.migrate(|_, _| None).await.unwrap().replaced, 1);
    keys.put("s", "/s/a", b"new").await.unwrap();
    keys.change(KeyChange::Rotate).await.unwrap();
    assert_eq!(keys.maintain().await.unwrap().replaced, 1);
    site.client.lease_revoke(lease).await.unwrap();
    assert!(keys.get("s", "/s/a").await.unwrap().is_none());
}

#[tokio::test]
async fn whatever_can_be_written_can_be_resealed() {
    let mut site = Site::new().await;
    let (id, value) = (format!("/s/{}", "k".repeat(2045)), vec![7; (3 << 19) - (24 << 10) - 56]);
    for (id, len) in [("a", 800_000), ("b", 1_400_000), ("c", 1_400_000), ("d", value.len() + 1)] {
        site.client.put(format!("/s/{id}"), vec![7; len], None).await.unwrap();
    }
    let keys = site.node(Duration::ZERO).await;
    let report = keys.migrate(|_, _| None).await.unwrap();
    assert_eq!((report.replaced, &report.listed[0].1[..]), (3, &b"/s/d"[..]));
    keys.put("s", &id, &value).await.unwrap();
    assert!(keys.put("s", &id, &[&value[..], &[7]].concat()).await.is_err());
    keys.change(KeyChange::Rotate).await.unwrap();
    assert_eq!(keys.maintain().await.unwrap().replaced, 4);
    assert!(site.open(&id).await == value);
}

#[tokio::test]
async fn the_size_of_a_page_follows_the_values() {
    let mut site = Site::new().await;
    let keys = site.node(Duration::ZERO).await;
    for n in 0..600 {
        site.client.put(format!("/s/{n}"), vec![7; 100_000], None).await.unwrap();
    }
    assert_eq!(keys.duties().await.unwrap(), [DatabaseDuty::Migrate("s".into(), 600)]);
    let built = site.cluster.metric("etcd_network_client_grpc_sent_bytes_total");
    assert!((60e6..120e6).contains(&built), "{built}");

    for n in 0..300 {
        site.client.put(format!("/s/small-{n}"), "", None).await.unwrap();
    }
    let page = async || site.db.page("s", Some(b"/s/small")).await.unwrap().len();
    assert!(page().await < page().await);
}

#[tokio::test]
async fn a_leak_ends_only_after_a_compaction() {
    leak_and_compact(Site::new().await).await;
}

#[tokio::test]
async fn a_compaction_is_recognized_through_the_proxy() {
    let cluster = EtcdCluster::start(1);
    let proxy = cluster.proxy();
    leak_and_compact(Site::at(&proxy.url, cluster).await).await;
}

async fn leak_and_compact(mut site: Site) {
    let keys = site.node(Duration::ZERO).await;
    keys.put("s", "/s/a", b"value").await.unwrap();
    let past = Some(GetOptions::new().with_revision(site.read("/s/a").await.mod_revision()));
    keys.change(KeyChange::Leaked(&key(2))).await.unwrap();
    let duties = keys.maintain().await.unwrap().duties;
    let [DatabaseDuty::Compact(revision), DatabaseDuty::Destroy(_)] = duties[..] else { panic!() };
    assert!(site.client.get("/s/a", past.clone()).await.is_ok());
    for upto in [revision - 1, revision] {
        let refused = keys.destroy(NOW).await;
        assert!(matches!(refused, Err(Error::DataKeys(DataKeysError::NotCompacted(_)))));
        site.cluster.etcdctl(&["compact", &upto.to_string()]);
    }
    assert_eq!(keys.destroy(NOW).await.unwrap(), 1);
    assert!(site.client.get("/s/a", past).await.is_err());
    assert!(!site.db.is_compacted(revision + 100).await.unwrap());
    site.cluster.etcdctl(&["defrag"]);
    assert_eq!(keys.duties().await.unwrap(), []);
}

#[tokio::test]
async fn the_callers_comparisons_and_revisions_pass_through() {
    let site = Site::new().await;
    let keys = site.node(Duration::MAX).await;
    for (value, is_created) in [(b"1", true), (b"2", false)] {
        let mut tx = site.db.transaction();
        let put =
            TxnOp::put("/s/a", keys.seal_in(&mut tx, "s", "/s/a", value).await.unwrap(), None);
        let txn = Txn::new().when([Compare::version("/s/a", CompareOp::Equal, 0)]).and_then([put]);
        let response = tx.commit(txn).await.unwrap();
        assert_eq!(response.succeeded(), is_created);
        if is_created {
            let [TxnOpResponse::Put(put)] = &response.op_responses()[..] else { panic!() };
            assert_eq!(put.header().unwrap().revision(), site.read("/s/a").await.mod_revision());
        }
    }
    assert_eq!(site.open("/s/a").await, b"1");
    assert!(keys.put("s", "/elsewhere", b"").await.is_err());
    for prefix in ["", "/", "/s/x", "/nodeseal/records/x"] {
        let prefixes =
            Prefixes::new().label("s", "/s/", IdBytes::Key).label("t", prefix, IdBytes::Key);
        assert!(Etcd::new(&site.client, prefixes).is_err(), "{prefix}");
    }
}

#[tokio::test]
async fn damaged_or_deleted_keys_are_repaired() {
    let mut site = Site::new().await;
    let keys = site.node(Duration::ZERO).await;
    keys.put("s", "/s/a", b"value").await.unwrap();
    for len in [0, 40, 255] {
        site.client.put(KEYS, &keys.stored_keys()[..len], None).await.unwrap();
        if len == 0 {
            site.client.delete(KEYS, None).await.unwrap();
        }
        assert!(keys.put("s", "/s/a", b"lost").await.is_err());
        assert_ne!(keys.repair(&[]).await.unwrap().duties, []);
        assert_eq!(site.open("/s/a").await, b"value");
    }
}

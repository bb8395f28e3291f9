//! Scans of many rows.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use nodeseal::data_keys::Database;
use nodeseal_etcd::{IdBytes, Prefixes};
use nodeseal_test_servers::EtcdCluster;

use super::Etcd;
use super::client::{Client, Txn, TxnOp};

type Shape = fn(u64) -> Vec<u8>;

const SHAPES: [(&str, Shape); 4] = [
    ("numbers", |n| n.to_string().into()),
    ("random bytes", |n| hash(n).to_be_bytes().into()),
    ("a long common start", |n| format!("{}{n:08}", "x".repeat(200)).into()),
    ("directories", |n| format!("{0:016x}{0:016x}/secret-{1}", hash(n / 300), n % 300).into()),
];

fn hash(n: u64) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(n)
}

async fn connect(cluster: &EtcdCluster) -> Client {
    Client::connect(&cluster.endpoints, None).await.unwrap()
}

async fn fill(client: &Client, prefix: &[u8], ids: &[Vec<u8>], len: usize) {
    for ids in ids.chunks(128.min(1_000_000 / len)) {
        let puts = ids.iter().map(|id| TxnOp::put([prefix, id].concat(), vec![7; len], None));
        client.clone().txn(Txn::new().and_then(Vec::from_iter(puts))).await.unwrap();
    }
}

async fn scan(client: &Client, prefix: &[u8]) -> Vec<Vec<u8>> {
    let db = Etcd::new(client, Prefixes::new().label("s", prefix, IdBytes::Suffix)).unwrap();
    let mut ids = Vec::<Vec<u8>>::new();
    loop {
        let page = db.page("s", ids.last().map(Vec::as_slice)).await.unwrap();
        if page.is_empty() {
            return ids;
        }
        ids.extend(page.into_iter().map(|(id, _)| id));
    }
}

#[tokio::test]
async fn a_scan_finds_each_row_of_its_label_and_no_other() {
    let cluster = EtcdCluster::start(1);
    let client = connect(&cluster).await;
    let edges = [&b""[..], b"\0", b"\0\0", b"\x7f\xff", b"\xff", b"\xff\xff\xff"].map(Vec::from);
    let ones: Shape = |n| [&[0xff; 3][..], &(!n).to_be_bytes()].concat();
    let prefixes = [&b"a"[..], b"b", b"c\xff", b"d", b"\xff"];
    let mut tables = Vec::new();
    for (prefix, shape) in prefixes.into_iter().zip(SHAPES.map(|it| it.1).into_iter().chain([ones]))
    {
        let ids = Vec::from_iter(BTreeSet::from_iter((0..9000).map(shape).chain(edges.clone())));
        fill(&client, prefix, &ids, 1).await;
        tables.push((prefix, ids));
    }
    for (prefix, ids) in tables {
        assert!(scan(&client, prefix).await == ids, "{prefix:?}");
    }
}

/// etcd builds a whole page in memory before the client can refuse it.
#[tokio::test]
async fn many_small_values_do_not_enlarge_the_pages_of_large_ones() {
    let cluster = EtcdCluster::start(1);
    let client = connect(&cluster).await;
    let ids = Vec::from_iter((0..10_600).map(|n| format!("{n:05}").into_bytes()));
    fill(&client, b"s", &ids[..10_000], 10).await;
    fill(&client, b"s", &ids[10_000..], 100_000).await;
    assert!(scan(&client, b"s").await == ids);
    let built = cluster.metric("etcd_network_client_grpc_sent_bytes_total");
    assert!((60e6..120e6).contains(&built), "{built}");
}

#[tokio::test]
#[ignore = "slow: it writes 200,000 rows four times"]
async fn a_long_scan_costs_etcd_about_as_much_as_many_short_ones() {
    for (name, shape) in SHAPES {
        let cluster = EtcdCluster::start(1);
        let client = connect(&cluster).await;
        let cost = async |prefix: &[u8], rows, scans| {
            let ids = Vec::from_iter((0..rows).map(shape));
            fill(&client, prefix, &ids, 100).await;
            let before = cluster.metric("process_cpu_seconds_total");
            for _ in 0..scans {
                assert_eq!(scan(&client, prefix).await.len(), ids.len());
            }
            cluster.metric("process_cpu_seconds_total") - before
        };
        let (long, short) = (cost(b"l", 200_000, 1).await, cost(b"s", 4000, 50).await);
        println!("{name}: {long:.2} processor seconds for 200,000 rows, {short:.2} for 50 × 4,000");
        assert!(long < 5.0 * short, "{name}");
    }
}

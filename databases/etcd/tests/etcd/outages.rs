//! Members that are down, and answers that are lost.

use std::time::Duration;

use nodeseal::UnlockKey;
use nodeseal::data_keys::{
    Database, DatabaseDuty, GuardedWrite, KeyChange, Permit, RowChange, SharedKeys, StartOptions,
    block_on,
};
use nodeseal::secret::SecretKey;
use nodeseal_etcd::{IdBytes, Prefixes};
use nodeseal_test_servers::EtcdCluster;
use tokio::io::{copy, copy_bidirectional};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};
use tokio::{join, select};

use super::Etcd;
use super::client::{Client, ConnectOptions, Txn, TxnOp};

/// A call that takes longer counts as hung.
pub(super) const HUNG: Duration = Duration::from_secs(60);

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|key| key.fill(byte)))
}

pub(super) fn database(client: &Client) -> Etcd {
    Etcd::new(client, Prefixes::new().label("s", "/s/", IdBytes::Suffix)).unwrap()
}

async fn connect(endpoints: &[String]) -> Etcd {
    database(&Client::connect(endpoints, None).await.unwrap())
}

pub(super) async fn node(db: &Etcd) -> SharedKeys<Etcd> {
    let options = StartOptions::new("prod").key(key(1)).max_age(Duration::ZERO);
    SharedKeys::start(db.clone(), options.unsealed(|_, _, it| Some(it.into()))).await.unwrap()
}

/// Sends each kind of request so often that it meets every member, and then answers a leak.
pub(super) async fn assert_all_calls_work(db: &Etcd) {
    const ROUNDS: u64 = 25;
    for n in 0..ROUNDS {
        let (keys, mut tx) = (node(db).await, db.transaction());
        let [a, b] = ["a", "b"].map(|it| format!("{it}{n}"));
        keys.put("s", &a, b"put").await.unwrap();
        let sealed = keys.seal_in(&mut tx, "s", &b, b"committed").await.unwrap();
        let puts = [(format!("/s/{b}"), sealed), (format!("/s/c{n}"), b"plain".into())];
        let puts = puts.map(|(key, value)| TxnOp::put(key, value, None));
        tx.commit(Txn::new().and_then(puts)).await.unwrap();
        assert_eq!(keys.get("s", &a).await.unwrap().unwrap().expose(), b"put");
        assert!(!db.is_compacted(db.revision().await.unwrap()).await.unwrap());
    }
    let keys = node(db).await;
    assert_eq!(keys.migrate(|_, _| None).await.unwrap().replaced, ROUNDS);
    keys.change(KeyChange::Leaked(&key(2))).await.unwrap();
    let report = keys.maintain().await.unwrap();
    assert_eq!((report.replaced, report.left), (3 * ROUNDS, 0));
    assert!(matches!(report.duties[..], [DatabaseDuty::Compact(_), DatabaseDuty::Destroy(_)]));
    let refused = keys.destroy(&[Permit::After(Duration::ZERO)]).await;
    assert!(matches!(refused, Err(nodeseal::Error::DataKeys(_))), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_while_one_member_of_three_stays_down() {
    let mut cluster = EtcdCluster::start(3);
    let db = connect(&cluster.endpoints).await;
    for _ in 0..30 {
        db.revision().await.unwrap();
    }
    // The first read then meets the election too.
    cluster.kill(cluster.leader());
    assert_all_calls_work(&db).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_while_a_member_is_a_learner() {
    let mut cluster = EtcdCluster::start(3);
    cluster.add_learner();
    assert_all_calls_work(&connect(&cluster.endpoints).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_fail_while_all_members_are_down_and_then_work_again() {
    let mut cluster = EtcdCluster::start(3);
    let db = connect(&cluster.endpoints).await;
    let keys = node(&db).await;
    (0..3).for_each(|member| cluster.kill(member));
    assert!(timeout(HUNG, keys.put("s", "a", b"a")).await.unwrap().is_err());
    assert!(timeout(HUNG, db.transaction().commit(Txn::new())).await.unwrap().is_err());
    // Only the client needs a runtime.
    let outside = std::thread::scope(|scope| scope.spawn(|| block_on(db.revision())).join());
    assert!(outside.unwrap().is_err());
    cluster.resume();
    keys.put("s", "a", b"a").await.unwrap();
}

#[tokio::test]
#[ignore = "slow: it waits for timeouts"]
async fn a_call_does_not_wait_again_and_again_for_a_machine_that_is_off() {
    // A full backlog drops further attempts to connect.
    let (socket, url) = port();
    let listener = socket.listen(1).unwrap();
    let (address, mut backlog) = (listener.local_addr().unwrap(), Vec::new());
    while let Ok(stream) = timeout(Duration::from_secs(1), TcpStream::connect(address)).await {
        backlog.push(stream.unwrap());
    }
    let options = ConnectOptions::new().with_connect_timeout(HUNG / 15);
    let db = database(&Client::connect([url], Some(options)).await.unwrap());
    assert!(timeout(HUNG, db.revision()).await.unwrap().is_err());
}

/// A dead member on the same machine refuses many times while the connection to a distant one is still being made.
#[tokio::test]
async fn quick_refusals_do_not_use_up_the_attempts() {
    let (cluster, (socket, url)) = (EtcdCluster::start(1), port());
    let db = connect(&[url]).await;
    let late = async {
        sleep(Duration::from_millis(200)).await;
        forward(&socket.listen(8).unwrap(), &cluster).await;
    };
    select! {
        revision = db.revision() => assert_eq!(revision.unwrap(), 1),
        () = late => unreachable!(),
    }
}

#[tokio::test]
async fn a_write_whose_answer_is_lost_is_not_repeated() {
    let cluster = EtcdCluster::start(1);
    let client = Client::connect(&cluster.endpoints, None).await.unwrap();
    let version = async |key| {
        let found = client.clone().get(key, None).await.unwrap();
        found.kvs().first().map(|it| it.version())
    };
    let arrival = async |key| {
        while version(key).await.is_none() {
            sleep(Duration::from_millis(10)).await;
        }
    };

    let txn = Txn::new().and_then([TxnOp::put("/s/a", "a", None)]);
    let commit = async |db: Etcd| db.transaction().commit(txn).await;
    assert!(with_lost_answer(&cluster, arrival("/s/a"), commit).await.is_err());
    assert_eq!(version("/s/a").await, Some(1));

    // A repetition would report that the row was not written.
    let rows = vec![RowChange { id: "b".into(), old: None, new: Some("b".into()) }];
    let write = GuardedWrite {
        guards: Vec::new(),
        label: "s".into(),
        rows,
        overwrites: false,
        as_caller: false,
    };
    let write = async |db: Etcd| db.write(&write).await;
    assert!(with_lost_answer(&cluster, arrival("/s/b"), write).await.is_err());
}

#[tokio::test]
async fn a_read_whose_answer_is_lost_is_repeated() {
    let cluster = EtcdCluster::start(1);
    cluster.etcdctl(&["put", "/s/a", "a"]);
    let get = async |db: Etcd| db.get("s", b"a").await;
    let found = with_lost_answer(&cluster, sleep(Duration::from_millis(200)), get).await;
    assert_eq!(found.unwrap().unwrap(), b"a");
}

/// Returns a port that refuses connections until it listens, and its URL.
fn port() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    (socket, url)
}

async fn accept(listener: &TcpListener, cluster: &EtcdCluster) -> (TcpStream, TcpStream) {
    let member = TcpStream::connect(cluster.endpoints[0].trim_start_matches("http://"));
    let (client, member) = join!(listener.accept(), member);
    (client.unwrap().0, member.unwrap())
}

async fn forward(listener: &TcpListener, cluster: &EtcdCluster) {
    loop {
        let (mut client, mut member) = accept(listener, cluster).await;
        _ = copy_bidirectional(&mut client, &mut member).await;
    }
}

/// Runs `call` on a connection that passes only requests, and breaks after `until`. Later connections work.
async fn with_lost_answer<T>(
    cluster: &EtcdCluster,
    until: impl Future<Output = ()>,
    call: impl AsyncFnOnce(Etcd) -> T,
) -> T {
    let (socket, url) = port();
    let listener = socket.listen(8).unwrap();
    let relay = async {
        let (mut client, mut member) = accept(&listener, cluster).await;
        select! {
            ended = copy(&mut client, &mut member) => panic!("{ended:?}"),
            () = until => drop(client),
        }
        forward(&listener, cluster).await;
    };
    select! {
        result = timeout(HUNG, call(connect(&[url]).await)) => result.unwrap(),
        () = relay => unreachable!(),
    }
}

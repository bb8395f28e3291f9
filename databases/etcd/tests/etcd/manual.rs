//! The manual's client, and its steps for a frozen member.

use std::time::Duration;

use nodeseal::data_keys::Database;
use nodeseal_test_servers::EtcdCluster;
use tokio::time::timeout;

use super::client::{Client, ConnectOptions};
use super::outages::{HUNG, assert_all_calls_work, database, node};

/// As in the example.
fn options() -> ConnectOptions {
    ConnectOptions::new()
        .with_connect_timeout(Duration::from_secs(2))
        .with_timeout(Duration::from_secs(10))
        .with_keep_alive(Duration::from_secs(10), Duration::from_secs(5))
        .with_keep_alive_while_idle(false)
        .with_auto_token_refresh(true)
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_password_calls_work_again_after_a_restart() {
    let mut cluster = EtcdCluster::start(1);
    cluster.require_password("hunter2");
    let mut nodes = Vec::new();
    for options in [options(), options().with_auto_token_refresh(false)] {
        let options = Some(options.with_user("root", "hunter2"));
        nodes.push(
            node(&database(&Client::connect(&cluster.endpoints, options).await.unwrap())).await,
        );
    }
    // Otherwise the logins are among the last entries of the log, which a restart replays.
    nodes[1].put("s", "a", b"old").await.unwrap();
    cluster.etcdctl(&["defrag"]);
    cluster.kill(0);
    cluster.resume();
    nodes[0].put("s", "a", b"a").await.unwrap();
    assert_eq!(nodes[0].get("s", "a").await.unwrap().unwrap().expose(), b"a");
    assert!(nodes[1].get("s", "a").await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: it waits for timeouts"]
async fn a_frozen_member_fails_calls_until_it_is_removed_or_killed() {
    for is_killed in [false, true] {
        let mut cluster = EtcdCluster::start(3);
        let client = Client::connect(&cluster.endpoints, Some(options())).await.unwrap();
        let (db, frozen) = (database(&client), cluster.leader());
        node(&db).await;
        cluster.freeze(frozen);
        // The first failure may be the election's.
        let calls = async {
            for _ in 0..2 {
                while db.revision().await.is_ok() {}
            }
        };
        timeout(HUNG, calls).await.unwrap();
        if is_killed {
            cluster.kill(frozen);
        } else {
            client.remove_endpoint(&cluster.endpoints[frozen]).await.unwrap();
        }
        assert_all_calls_work(&db).await;
    }
}

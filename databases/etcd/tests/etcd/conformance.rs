//! The test kit's suite.

use std::thread::sleep;
use std::time::Duration;

use nodeseal::data_keys::SharedKeys;
use nodeseal_etcd::{IdBytes, Prefixes};
use nodeseal_test_servers::EtcdCluster;
use nodeseal_testkit::database::{Subject, check, check_under_faults};
use tokio::runtime::Runtime;

use super::Etcd;
use super::client::{Client, Txn, TxnOp};

struct Connection(Client, Runtime);

fn connect(cluster: &EtcdCluster) -> Connection {
    let runtime = Runtime::new().unwrap();
    Connection(runtime.block_on(Client::connect(&cluster.endpoints, None)).unwrap(), runtime)
}

impl Subject for Connection {
    type Database = Etcd;

    fn connect(&self) -> Etcd {
        let prefixes = Prefixes::new().label("secrets", b"s\xff", IdBytes::Key);
        Etcd::new(&self.0, prefixes.label("tenants", "t", IdBytes::Suffix)).unwrap()
    }

    fn put_in_transaction(
        &self,
        keys: &SharedKeys<Etcd>,
        id: &[u8],
        value: &[u8],
        before_commit: &mut dyn FnMut(),
    ) -> bool {
        let put = async {
            let mut tx = self.connect().transaction();
            let sealed = keys.seal_in(&mut tx, "secrets", id, value).await?;
            before_commit();
            tx.commit(Txn::new().and_then([TxnOp::put(id, sealed, None)])).await
        };
        self.block_on(put).is_ok()
    }

    fn id(&self, number: u16) -> Vec<u8> {
        [*b"s\xff", number.to_le_bytes()].concat()
    }

    fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.1.block_on(future)
    }

    /// After a failure, the suite finds the duty again.
    fn compact(&self, revision: u64) {
        _ = self.block_on(self.0.clone().compact(revision.cast_signed(), None));
    }
}

#[test]
fn one_member() {
    assert_eq!(check(&connect(&EtcdCluster::start(1))), Ok(()));
}

#[test]
#[ignore = "slow: it kills the leader five times"]
fn a_killed_leader_loses_no_row() {
    let mut cluster = EtcdCluster::start(3);
    check_under_faults(&connect(&cluster), || {
        for round in 0..5 {
            sleep(Duration::from_millis(5000 + 370 * round));
            cluster.kill(cluster.leader());
            sleep(Duration::from_secs(4));
            cluster.resume();
        }
    });
}

//! The life of a database's keys, on a throwaway etcd: `databases/try etcd`.

use std::time::Duration;

use etcd_client::{Client, ConnectOptions, PutOptions, Txn, TxnOp};
use nodeseal::UnlockKey;
use nodeseal::data_keys::{
    DatabaseDuty, DatabaseResult, KeyChange, Permit, SharedKeys, StartOptions,
};
use nodeseal_etcd::client_0_21::Etcd;
use nodeseal_etcd::{IdBytes, Prefixes};
use nodeseal_test_servers::EtcdCluster;

#[tokio::main]
async fn main() -> DatabaseResult<()> {
    let cluster = EtcdCluster::start(1);
    let options = ConnectOptions::new()
        .with_connect_timeout(Duration::from_secs(2))
        .with_timeout(Duration::from_secs(10))
        .with_keep_alive(Duration::from_secs(10), Duration::from_secs(5))
        .with_keep_alive_while_idle(false)
        .with_auto_token_refresh(true);
    let mut client = Client::connect(&cluster.endpoints, Some(options)).await?;
    client.put("/secrets/old", "from before encryption", None).await?;
    let lease = PutOptions::new().with_lease(client.lease_grant(3600, None).await?.id());
    // A real program reads these from where its operator has saved them.
    let (unlock_key, new_key) = (UnlockKey::generate()?, UnlockKey::generate()?);
    let key_after_leak = UnlockKey::generate()?;

    let db = Etcd::new(&client, Prefixes::new().label("secrets", "/secrets/", IdBytes::Suffix))?;
    let options = StartOptions::new("prod").key(unlock_key);
    let options = options.unsealed(|_label, _id, plaintext| Some(plaintext.into()));
    let keys = SharedKeys::start(db.clone(), options).await?;

    keys.put("secrets", "password", b"hunter2").await?;

    let mut tx = db.transaction();
    let sealed = keys.seal_in(&mut tx, "secrets", "token", b"s3cr3t").await?;
    tx.commit(Txn::new().and_then([TxnOp::put("/secrets/token", sealed, Some(lease))])).await?;

    println!("migration: {}", keys.migrate(|_label, _id| None).await?);

    keys.change(KeyChange::Rotate).await?;
    println!("rotation: {}", keys.maintain().await?);

    keys.change(KeyChange::AddUnlockKey(&new_key)).await?;
    keys.change(KeyChange::KeepUnlockKey(&new_key)).await?;
    println!("new unlock key: {}", keys.maintain().await?);

    keys.change(KeyChange::Leaked(&key_after_leak)).await?;
    let report = keys.maintain().await?;
    println!("leak: {report}");
    for duty in report.duties {
        if let DatabaseDuty::Compact(revision) = duty {
            client.compact(revision.try_into()?, None).await?;
        }
    }

    // Without the permit, this is refused for a week.
    let destroyed = keys.destroy(&[Permit::After(Duration::ZERO)]).await?;
    println!("destruction: {destroyed} DEKs are gone");

    let restarted = SharedKeys::start(db, StartOptions::new("prod").key(key_after_leak)).await?;
    let rows = [("old", "from before encryption"), ("password", "hunter2"), ("token", "s3cr3t")];
    for (id, expected) in rows {
        let value = restarted.get("secrets", id).await?;
        assert!(value.is_some_and(|value| value.expose() == expected.as_bytes()));
    }
    assert_eq!(restarted.duties().await?, []);
    println!("restart: all {} rows open, and no duty is left", rows.len());
    Ok(())
}

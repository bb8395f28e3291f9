//! The story, and the mishaps that it does not meet.

use std::path::Path;

use nodeseal::keyring::{Exposed, FileAnchor, Way};
use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, RecoveryKey, Store};

use super::*;

#[test]
fn every_fact_of_the_life_cycle_holds() -> Result {
    main()
}

#[tokio::test]
async fn a_node_outlasts_an_outage_of_the_service_at_its_creation_and_at_a_start() -> Result {
    let (dir, key) = (tempfile::tempdir()?, UnlockKey::generate()?);
    let cluster = Cluster::new(dir.path().to_owned());
    cluster.service.state().is_down = true;
    assert!(cluster.create(1, Protector::unlock_key(&key)).await.is_err());
    cluster.service.state().is_down = false;
    cluster.start(1, Some(&key)).await?;
    assert_eq!(cluster.alerted(), [1]);
    cluster.dir(1)?.enroll(&cluster.keyring(1)?, "key-service")?;
    cluster.stop(1).await?;

    cluster.service.state().is_down = true;
    let repair = retry(async || {
        cluster.alerted().pop().ok_or("there is no alert")?;
        cluster.service.state().is_down = false;
        Ok(())
    });
    tokio::try_join!(cluster.start(1, None), repair)?;
    cluster.stop(1).await
}

/// These are the calls with which the example of 0.1.3 made a node.
#[tokio::test]
async fn a_node_that_the_lower_calls_made_starts_unattended() -> Result {
    let (dir, key) = (tempfile::tempdir()?, UnlockKey::generate()?);
    let cluster = Cluster::new(dir.path().to_owned());
    FileAnchor::create(cluster.anchor(1))?;
    let (path, me) = (cluster.path(1), Identity::new("prod", "m1")?);
    let keyring = Keyring::create(path.join("keys"), &me, Protector::unlock_key(&key), &[])?;
    let store = Store::create(path.join("raft"), &keyring, Options::new("raft"))?;
    keyring.add_provider(
        "key-service",
        &(cluster.service.clone() as _),
        Duration::from_secs(30),
    )?;
    drop((store, keyring));
    cluster.start(1, None).await?;
    assert!(cluster.alerted().is_empty());
    cluster.stop(1).await
}

async fn three_nodes(dir: &Path, key: &UnlockKey) -> Result<Cluster> {
    let cluster = Cluster::new(dir.to_owned());
    cluster.create(1, Protector::unlock_key(key)).await?;
    let alone = BTreeMap::from([(1, BasicNode::default())]);
    cluster.network.node(1)?.manager.raft().initialize(alone).await?;
    cluster.maintain().await?;
    cluster.join(2).await?;
    cluster.join(3).await?;
    Ok(cluster)
}

#[tokio::test]
async fn a_joiner_reboots_unattended_during_a_leak_and_after_missing_one() -> Result {
    let (dir, key) = (tempfile::tempdir()?, UnlockKey::generate()?);
    let cluster = three_nodes(dir.path(), &key).await?;
    cluster.stop(3).await?;
    cluster.change_keys(KeyIntent::leak(&UnlockKey::generate()?)).await?;
    cluster.start(3, None).await?;
    let duty = Duty::Replace(Exposed::Provider("key-service".to_owned()));
    assert!(cluster.maintain().await?.contains(&duty));

    cluster.reboot().await?;
    assert!(cluster.maintain().await?.contains(&duty) && cluster.alerted() == [1, 2, 3]);
    assert!(cluster.opened_by(&key, &[1, 2, 3])?.is_empty());
    cluster.stop_all().await.map(drop)
}

#[tokio::test]
async fn a_node_that_was_missed_keeps_its_duty_if_the_leaked_provider_is_disabled() -> Result {
    let (dir, key) = (tempfile::tempdir()?, UnlockKey::generate()?);
    let cluster = three_nodes(dir.path(), &key).await?;
    cluster.stop(3).await?;
    cluster.service.state().oldest = u8::MAX;
    for node in cluster.nodes() {
        operator::remove_provider(node.manager.keyring(), key.to_text().parse()?)?;
    }
    cluster.change_keys(KeyIntent::leak(&UnlockKey::generate()?)).await?;
    cluster.start(3, Some(&key)).await?;
    cluster.maintain().await?;
    assert!(cluster.pass_a_day()?.contains(&3));
    let duty = Duty::Replace(Exposed::Provider("key-service".to_owned()));
    assert!(cluster.maintain().await?.contains(&duty));
    cluster.stop_all().await.map(drop)
}

#[tokio::test]
async fn a_node_that_was_missed_keeps_its_duty_until_a_second_leak_shuts_the_provider_out() -> Result
{
    let (dir, key, second) = (tempfile::tempdir()?, UnlockKey::generate()?, UnlockKey::generate()?);
    let cluster = three_nodes(dir.path(), &key).await?;
    cluster.stop(3).await?;
    for node in cluster.nodes() {
        operator::remove_provider(node.manager.keyring(), key.to_text().parse()?)?;
    }
    cluster.change_keys(KeyIntent::leak(&second)).await?;
    cluster.start(3, None).await?;
    cluster.maintain().await?;
    let keyring = cluster.keyring(3)?;
    keyring.attach("tls-key", b"a new TLS key")?;
    cluster.pass_a_day()?;
    let provider = || Way::provider("key-service", cluster.service.clone());
    let duty = Duty::Replace(Exposed::Provider("key-service".to_owned()));
    assert!(keyring.drill(provider()).is_ok() && cluster.maintain().await?.contains(&duty));

    operator::remove_provider(&keyring, second)?;
    cluster.change_keys(KeyIntent::leak(&UnlockKey::generate()?)).await?;
    cluster.maintain().await?;
    assert!(keyring.drill(provider()).is_err());
    assert!(keyring.status().exposed().contains(&Exposed::Attachment("tls-key".to_owned())));
    cluster.stop_all().await.map(drop)
}

#[tokio::test]
async fn with_the_recovery_key_dropped_at_once_a_leak_takes_one_round() -> Result {
    let (dir, first) = (tempfile::tempdir()?, UnlockKey::generate()?);
    let (second, third) = (UnlockKey::generate()?, UnlockKey::generate()?);
    let cluster = three_nodes(dir.path(), &first).await?;
    let enroll =
        |key| RecoveryKey::generate().map(|it| KeyIntent::enroll_recovery(&it.card(), key));
    for intent in [enroll(&first)?, KeyIntent::leak(&second), KeyIntent::drop_recovery(&second)] {
        cluster.change_keys(intent).await?;
        cluster.maintain().await?;
    }
    for id in 1..=3 {
        cluster.keyring(id)?.attach("tls-key", tls_key()?.expose())?;
        cluster.dir(id)?.enroll(&cluster.keyring(id)?, "key-service")?;
    }
    for intent in [KeyIntent::rotate(&third), KeyIntent::confirm(&third), enroll(&third)?] {
        cluster.maintain().await?;
        cluster.change_keys(intent).await?;
    }
    assert_eq!(cluster.maintain().await?, []);
    cluster.stop_all().await.map(drop)
}

//! The story, and the mishaps that it does not meet.

use std::path::Path;

use nodeseal::keyring::{Exposed, FileAnchor, Way, WayError};
use nodeseal::store::Options;
use nodeseal::{Error, Identity, Keyring, Protector, RecoveryKey, Store};
use nodeseal_openraft10::CreateError;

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
    let refusal = cluster.found(1, &key).await.err().ok_or("the provider is enrolled")?;
    assert!(matches!(refusal.downcast_ref(), Some(CreateError::NotEnrolled { .. })));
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

#[tokio::test]
async fn a_node_that_is_restored_on_its_old_machine_needs_a_new_anchor() -> Result {
    let (dir, old_key, key) =
        (tempfile::tempdir()?, UnlockKey::generate()?, UnlockKey::generate()?);
    let cluster = three_nodes(dir.path(), &old_key).await?;
    cluster.put("web", json!(3)).await?;
    let path = dir.path().join("backup");
    retry(async || Ok(cluster.peers.node(1)?.manager.backup(&path).await?)).await?;
    // Two hours of the timer's work.
    for _ in 0..8 {
        cluster.keyring(1)?.checkpoint()?;
    }
    cluster.stop_all().await?;
    let (old_anchor, anchored) = (cluster.anchor(1), std::fs::read(cluster.anchor(1))?);
    let restore = |id, node: &_, anchor: &Path| {
        let backup = StoreBackup::open(&path)?.unlock(&old_key)?;
        operator::restore((id, "m1:7000"), node, anchor, backup, &key, b"a TLS key")
    };

    let node = node::describe(&cluster.path(4), "m4", &old_anchor, cluster.service.clone(), drop)?;
    let refusal = restore(4, &node, &old_anchor).err().ok_or("the old anchor was replaced")?;
    assert!(matches!(refusal.downcast_ref(), Some(Error::Exists(_))), "{refusal}");
    let refusal = cluster.start_in(4, node, Some(&key)).await.err().ok_or("it has started")?;
    assert!(matches!(refusal.downcast_ref(), Some(WayError::File(Error::RolledBack { .. }))));
    assert_eq!(std::fs::read(&old_anchor)?, anchored);

    restore(5, &cluster.dir(5)?, &cluster.anchor(5))?;
    cluster.start(5, None).await?;
    assert_eq!(cluster.maintain().await?, []);
    assert_eq!(cluster.peers.node(5)?.rows.lock()["web"], json!(3));
    cluster.stop(5).await
}

async fn three_nodes(dir: &Path, key: &UnlockKey) -> Result<Cluster> {
    let cluster = Cluster::new(dir.to_owned());
    cluster.found(1, key).await?;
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

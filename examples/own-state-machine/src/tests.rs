//! The story, and the mishaps that it does not meet.

use std::path::Path;
use std::time::Duration;

use nodeseal::keyring::{Anchor, Exposed, FileAnchor, Way};
use nodeseal::{Error, Keyring};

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
    cluster.home(1)?.enroll(&cluster.network.node(1)?.keyring)?;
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

#[tokio::test]
async fn repeated_starts_do_not_make_an_old_key_file_current() -> Result {
    let (dir, key) = (tempfile::tempdir()?, UnlockKey::generate()?);
    let cluster = Cluster::new(dir.path().to_owned());
    let home = cluster.home(1)?;
    home.create(Protector::unlock_key(&key), b"TLS key")?;
    let epoch = Keyring::unlock(home.dir.join("keys"), &home.me, &key)?.epoch();
    FileAnchor::open(&home.anchor).raise(epoch + 1)?;
    for version in 0..3 {
        cluster.service.state().newest = version;
        let error =
            home.start(None, cluster.network.clone()).await.err().ok_or("it has started")?;
        assert!(matches!(error.downcast_ref(), Some(Error::RolledBack { .. })), "{error}");
    }
    Ok(())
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
    let duty = Duty::Replace(Exposed::Provider(node::SLOT.to_owned()));
    assert!(cluster.maintain().await?.contains(&duty));

    cluster.reboot().await?;
    assert!(!cluster.maintain().await?.contains(&duty) && cluster.alerted().is_empty());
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
        operator::remove_provider(&node.keyring, key.to_text().parse()?)?;
    }
    cluster.change_keys(KeyIntent::leak(&UnlockKey::generate()?)).await?;
    cluster.start(3, Some(&key)).await?;
    cluster.maintain().await?;
    assert!(cluster.pass_a_day().await?.contains(&3));
    let duty = Duty::Replace(Exposed::Provider(node::SLOT.to_owned()));
    assert!(cluster.maintain().await?.contains(&duty));
    cluster.stop_all().await.map(drop)
}

#[tokio::test]
async fn a_second_leak_shuts_the_provider_out_of_a_node_that_is_found_late() -> Result {
    let (dir, key, second) = (tempfile::tempdir()?, UnlockKey::generate()?, UnlockKey::generate()?);
    let cluster = three_nodes(dir.path(), &key).await?;
    cluster.stop(3).await?;
    for node in cluster.nodes() {
        operator::remove_provider(&node.keyring, key.to_text().parse()?)?;
    }
    cluster.change_keys(KeyIntent::leak(&second)).await?;
    cluster.start(3, None).await?;
    cluster.maintain().await?;
    let keyring = cluster.network.node(3)?.keyring;
    keyring.attach("tls-key", b"a new TLS key")?;
    cluster.pass_a_day().await?;
    let provider = || Way::provider(node::SLOT, cluster.service.clone());
    assert!(keyring.drill(provider()).is_ok() && keyring.status().exposed().is_empty());

    operator::remove_provider(&keyring, second)?;
    cluster.change_keys(KeyIntent::leak(&UnlockKey::generate()?)).await?;
    cluster.maintain().await?;
    assert!(keyring.drill(provider()).is_err());
    assert!(keyring.status().exposed().contains(&Exposed::Attachment("tls-key".to_owned())));
    cluster.stop_all().await.map(drop)
}

#[tokio::test]
async fn the_timer_of_a_running_node_notices_a_dead_slot() -> Result {
    let (dir, key) = (tempfile::tempdir()?, UnlockKey::generate()?);
    let cluster = Cluster::new(dir.path().to_owned());
    let home = node::Home { check_every: Duration::from_millis(50), ..cluster.home(1)? };
    home.create(Protector::unlock_key(&key), b"TLS key")?;
    let node = home.start(None, cluster.network.clone()).await?;
    assert!(cluster.alerted().is_empty());
    cluster.service.state().oldest = 1;
    retry(async || Ok(cluster.alerted().pop().ok_or("there is no alert")?)).await?;
    Ok(node.manager.stop().await?)
}

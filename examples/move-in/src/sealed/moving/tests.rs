//! The starts and refusals that the example's story does not meet.

use nodeseal::Store;
use openraft::entry::RaftEntry;
use openraft::type_config::alias::EntryOf;
use openraft::{LogId, Vote};

use super::*;
use crate::cluster::identity;

fn locked() -> nodeseal::Result<Protector> {
    Ok(Protector::unlock_key(&UnlockKey::generate()?))
}

fn keyring(dir: &Path) -> nodeseal::Result<Keyring> {
    create_keys(dir, &identity(1)?, locked()?)
}

async fn open(dir: &Path, keyring: &Keyring) -> Result<Store> {
    import(dir, keyring).await?;
    Ok(node_dir(dir, keyring.identity()).open(keyring)?)
}

/// An interrupted `join` leaves these, and so does a program that knew of no old log.
#[tokio::test]
async fn a_store_beside_a_missing_or_empty_log_bars_the_old_program() -> Result {
    for has_log in [false, true] {
        let temp = tempfile::tempdir()?;
        let (dir, keyring) = (temp.path(), keyring(temp.path())?);
        Store::create(dir.join("sealed"), &keyring, Options::new("raft"))?;
        if has_log {
            Disk::<Types>::open(&dir.join(LOG))?;
        }
        open(dir, &keyring).await?;
        assert!(Disk::<Types>::open(&dir.join(LOG)).is_err());
    }
    Ok(())
}

#[tokio::test]
async fn no_missing_file_makes_a_node_new() -> Result {
    let temp = tempfile::tempdir()?;
    let (dir, keyring) = (temp.path(), keyring(temp.path())?);
    assert!(open(dir, &keyring).await.is_err());
    retire(dir)?;
    assert!(open(dir, &keyring).await.is_err());
    assert!(keyring.status().keyspaces.is_empty());
    Ok(())
}

#[tokio::test]
async fn a_node_with_a_vote_an_entry_or_a_snapshot_is_not_made_new() -> Result {
    for part in ["vote", "entry", "snapshot", "nothing"] {
        let temp = tempfile::tempdir()?;
        let (dir, vote) = (temp.path(), Vote::new(1, 1));
        let mut old = Disk::<Types>::open(&dir.join(LOG))?;
        match part {
            "vote" => old.save_vote(&vote).await?,
            "entry" => {
                let entry = EntryOf::<Types>::new_blank(LogId::new(vote.leader_id, 0));
                old.insert([Ok(entry)].into_iter())?;
            }
            "snapshot" => old.save_snapshot(&Default::default(), b"restored rows")?,
            _ => {}
        }
        drop(old);
        let joined = join(dir, &identity(1)?, locked()?).await.is_ok();
        let is_barred = Disk::<Types>::open(&dir.join(LOG)).is_err();
        assert_eq!(
            [joined, is_barred, dir.join("keys").exists()],
            [part == "nothing"; 3],
            "{part}"
        );
        assert!(join(dir, &identity(1)?, locked()?).await.is_err());
    }
    Ok(())
}

/// The old program's tool for disasters has replaced the marker.
#[tokio::test]
async fn a_recovered_snapshot_beside_a_store_stops_the_start_and_is_kept() -> Result {
    let temp = tempfile::tempdir()?;
    let (dir, log) = (temp.path(), temp.path().join(LOG));
    let keyring = join(dir, &identity(1)?, locked()?).await?;
    fs::remove_file(&log)?;
    Disk::<Types>::open(&log)?.save_snapshot(&Default::default(), b"restored rows")?;
    assert!(open(dir, &keyring).await.is_err());
    assert!(Disk::<Types>::open(&log)?.snapshot()?.is_some());
    Ok(())
}

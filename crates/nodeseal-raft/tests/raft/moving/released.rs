//! Opens what release 0f4c5d8d stored. `tests/data/0f4c5d8d/README.md` describes the fixtures.

use nodeseal::UnlockKey;
use nodeseal::secret::SecretKey;
use nodeseal::store::StoreBackup;
use nodeseal_raft::machine::restore_with;

use super::*;
use crate::fixture::unpack;

pub fn key() -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|key| key.fill(3)))
}

fn source() -> Old {
    let mut old = Old { last: Some(id(2, 10)), ..Old::new(Some(5)) };
    old.entries.push(Entry { id: id(2, 10), payload: Payload::Membership(members()) });
    old
}

#[tokio::test]
async fn the_imported_store_is_whole_and_remembers_its_source_and_encoding() {
    let disk = unpack("0f4c5d8d", "imported");
    assert!(!source().import(&disk).unwrap());
    assert!(Old::new(Some(5)).import(&disk).is_err());
    assert_eq!(Old::export(&disk.after_kill()).unwrap(), source());

    let (log, _, found) = start(&disk).await;
    assert_eq!(found, rows(9));
    // postcard cannot hold this entry.
    log.append([entry(11)], drop).await.unwrap();
}

#[test]
fn the_exported_store_starts_no_node_and_exports_again() {
    let disk = unpack("0f4c5d8d", "exported");
    assert!(Log::<u64>::new(store(&disk).unwrap()).is_err());
    assert!(source().import(&disk).is_err() && Old::default().import(&disk).is_err());

    let back = Old::export(&disk).unwrap();
    let (meta, found) = back.snapshot.unwrap();
    assert_eq!((meta.last, meta.membership, found), (Some(id(2, 11)), members(), rows(9)));
    assert_eq!(back.entries, [Entry { id: id(2, 12), payload: Payload::Blank }, entry(13)]);
    assert_eq!((back.vote, back.committed), (source().vote, Some(id(2, 13))));
}

#[tokio::test]
async fn the_backup_has_no_attachment_and_restores_both_parts() {
    let backup = StoreBackup::open_in(&unpack("0f4c5d8d", "backup"), "/backup".as_ref()).unwrap();
    let (backup, disk) = (backup.unlock(&key()).unwrap(), SimFs::new());
    assert_eq!(backup.keyring().status().attachments, []);
    let create = |protector| {
        drop(Keyring::create(at(&disk, "/keys"), &Identity::new("prod", "m1")?, protector, &[])?);
        Ok((store(&disk)?, Rows::default()))
    };
    restore_with(backup, None, id(1, 0).leader, members(), create).unwrap();

    let (_, machine, found) = start(&disk).await;
    assert_eq!(found, rows(9) + "private 13;");
    let nodes = machine.replica().view().nodes();
    assert_eq!(Vec::from_iter(nodes.iter().map(|node| node.id.as_str())), ["w1", "w2"]);
}

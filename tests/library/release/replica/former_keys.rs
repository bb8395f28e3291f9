//! Replicas of release 3a447242, whose states list retired unlock keys, and whose recovery key was dropped.

use std::fs;
use std::path::Path;

use nodeseal::cluster::{Cluster, Command, Duty, KeyIntent, KeyRefusal, Replica};

use super::super::unpack;
use super::contents::{self, recovery_key, unlock_key};
use super::store;

/// Returns the kinds of the commands that a start replays after the snapshot, of those that dropped the key.
fn logged_drop(dir: &Path) -> Vec<String> {
    let (store, mut kinds) = (store(dir), Vec::new());
    let read = store.read(store.snapshot_at().unwrap().index + 1.., |_, entry| {
        Command::decode(entry).map(|command| {
            kinds.extend((command.by == "bob").then(|| contents::kind(&command.request)));
        })
    });
    read.unwrap();
    kinds
}

/// Checks what all these replicas share, and returns whether this one asks for a recovery key.
fn asks_for_recovery_key(dir: &Path) -> bool {
    let sent = fs::read(dir.join("state")).unwrap();
    assert_eq!(sent[0], 2, "the version");
    let replayed = Replica::read(&store(dir)).unwrap();
    assert_eq!(replayed.encode().expose(), Cluster::decode(&sent).unwrap().encode().expose());

    let replica = Replica::open(store(dir), dir.join("audit.log")).unwrap();
    replica.maintain().unwrap();
    let record = replica.view().lock_record().unwrap().clone();
    assert!(record.is_for(&unlock_key(4)) && !record.has_recovery());
    let refusal = |intent| replica.next_step(replica.store(), &intent).unwrap().err();
    let enroll = |byte| KeyIntent::enroll_recovery(&recovery_key(byte).card(), &unlock_key(4));
    for retired in [2, 3] {
        assert_eq!(refusal(KeyIntent::rotate(&unlock_key(retired))), Some(KeyRefusal::RetiredKey));
    }
    assert_eq!(refusal(KeyIntent::rotate(&unlock_key(5))), None);
    assert_eq!([refusal(enroll(6)), refusal(enroll(7))], [Some(KeyRefusal::RecoveryKeyUsed), None]);
    replica.duties(replica.store()).contains(&Duty::EnrollRecoveryKey)
}

/// The release's plain drop also declined, with a second command.
#[test]
fn a_logged_drop_of_a_recovery_key_declines_only_if_it_did_in_the_release() {
    let temp = unpack("3a447242/replica/former-keys.tar.xz");
    let (plain, leaked) = (temp.path().join("dropped"), temp.path().join("dropped-leaked"));
    assert_eq!(logged_drop(&plain), ["SetLock", "PutReferrer"]);
    assert!(!asks_for_recovery_key(&plain));
    assert_eq!(logged_drop(&leaked), ["SetLock"]);
    assert!(asks_for_recovery_key(&leaked));
}

#[test]
fn a_snapshot_remembers_retired_keys_and_a_declined_recovery_key() {
    let temp = unpack("3a447242/replica/former-keys.tar.xz");
    let dir = temp.path().join("declined");
    assert!(logged_drop(&dir).is_empty());
    assert!(!asks_for_recovery_key(&dir));
}

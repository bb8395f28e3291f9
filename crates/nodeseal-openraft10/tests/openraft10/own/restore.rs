//! Backups with the application's rows, and restores under a new key.

use std::path::Path;

use nodeseal::cluster::{Duty, KeyIntent, KeyRefusal};
use nodeseal::fs::Fs;
use nodeseal::store::{StoreBackup, VerifiedBackup};
use nodeseal::{Misuse, RecoveryKey};
use nodeseal_openraft10::{ManagerError, accept_loss, restart_audit};

use super::engines::again;
use super::group::Group;
use super::rows::{FILE, Rows};
use super::*;

pub fn open(disk: &SimFs, key: &impl Credential) -> VerifiedBackup {
    StoreBackup::open_in(disk, Path::new(BACKUP)).unwrap().unlock(key).unwrap()
}

/// Replaces the cluster with a restored one under a new key, whose nodes have the ids of the old ones.
fn restore(group: &mut Group, backup: VerifiedBackup) {
    let had_recovery = backup.keyring().lock_record().has_recovery();
    let (key, disk) = (group.next_key(), SimFs::new());
    let audit_key = group.up.values().next().unwrap().0.attachment("audit-key").unwrap();
    Vec::from_iter(group.up.keys().copied()).into_iter().for_each(|id| group.stop(id));
    group.disks.clear();
    let home = |protector| (create(&disk, 1, protector), Rows::new(&disk, group.setup.is_on_disk));
    let (store, _) = group.engine.restore(backup, Some(&key), 1, &home).unwrap();
    group.run(1, store, disk);
    (2..=3).for_each(|id| group.join(id, true));
    if had_recovery {
        // The joiners know of the loss too.
        let asking =
            group.settle().into_iter().filter(|(_, duty)| *duty == Duty::EnrollRecoveryKey);
        assert_eq!(Vec::from_iter(asking.map(|(id, _)| id)), [1, 2, 3]);
        group.change(&KeyIntent::decline_recovery());
    }
    group.judge();
    assert_eq!(group.opened_by(&key), [1, 2, 3]);
    for (id, (keyring, _)) in &group.up {
        let own = format!("private TLS key {id}");
        assert_eq!(keyring.attachment("tls-key").unwrap().expose(), own.as_bytes());
        assert!(keyring.attachment("audit-key").unwrap().expose() != audit_key.expose());
    }
}

fn assert_refused(group: &Group, backup: VerifiedBackup, key: Option<&UnlockKey>) {
    let restored = group.engine.restore(backup, key, 1, &|_| panic!("it creates files"));
    assert!(matches!(restored.err(), Some(Error::Misuse(Misuse::State(_)))));
}

#[test]
fn a_restore_under_a_new_key_has_every_row_and_no_earlier_key() {
    in_every_setup(|setup| {
        let (mut group, recovery) = (Group::new(setup, 2), RecoveryKey::generate().unwrap());
        group.leak();
        group.do_duties();
        let (leaked, current) = (Arc::clone(&group.keys[0]), Arc::clone(&group.keys[2]));
        group.change(&KeyIntent::enroll_recovery(&recovery.card(), &current));
        (0..20).for_each(|_| group.write());
        group.on(2, |node| node.back_up());
        let (disk, before) = (group.disks[&2].after_kill(), group.on(2, |node| node.synced()));
        for key in [&leaked, &current] {
            assert_refused(&group, open(&disk, &current), Some(key));
        }

        restore(&mut group, open(&disk, &recovery));
        assert!(group.opened_by(&recovery).is_empty());
        let payload_keys = group.on(1, |node| node.synced()).payload_keys();
        assert!(payload_keys[0].version > before.payload_key().unwrap().version());
        for key in [&leaked, &current] {
            let back = again(|| group.engine.node(1).change(&KeyIntent::rotate(key)));
            assert!(matches!(back, Err(ManagerError::Keys(KeyRefusal::LeakedKey))), "{back:?}");
        }
    });
}

#[test]
fn a_node_without_a_majority_backs_up_its_rows() {
    in_every_setup(|setup| {
        let mut group = Group::new(setup, 2);
        (0..5).for_each(|_| group.write());
        group.on(2, |node| node.synced());
        group.stop(1);
        assert!(group.engine.node(2).back_up().is_err(), "no leader can confirm the state");
        group.engine.node(2).back_up_alone();
        let backup = || open(&group.disks[&2].after_kill(), &group.keys[0]);
        let as_machine =
            nodeseal_raft::machine::state_in::<u64, openraft::BasicNode>(backup(), None);
        assert!(matches!(as_machine, Err(Error::Misuse(Misuse::State(_)))));
        let backup = backup();
        restore(&mut group, backup);
    });
}

#[test]
fn the_first_backup_after_a_restore_keeps_the_one_that_was_restored() {
    let mut group = Group::new(Setup { is_nine: false, is_on_disk: false }, 1);
    group.on(1, |node| node.back_up());
    let (old, first) = (group.disks[&1].after_kill(), Arc::clone(&group.keys[0]));
    restore(&mut group, open(&old, &first));

    let (disk, path) = (group.disks[&1].clone(), Path::new(BACKUP));
    let earlier = old.read_file(path).unwrap();
    disk.write_file(path, &earlier).unwrap();
    (0..2).for_each(|_| group.on(1, |node| node.back_up()));
    let kept = StoreBackup::open_in(&disk, path).unwrap().info().kept.clone();
    assert!(kept.iter().map(|it| disk.read_file(it).unwrap()).eq([earlier]));
}

#[test]
fn a_backup_whose_key_file_lagged_brings_back_no_key_of_its_log() {
    in_every_setup(|setup| {
        let (mut group, disk) = (Group::new(setup, 1), SimFs::new());
        let first = Arc::clone(&group.keys[0]);
        let store = create(&disk, 2, Protector::unlock_key(&first));
        // The key file follows no leak while one of its stores is closed.
        let other = Options::new("other").segment_size(4096);
        drop(Store::create(at(&disk, "/other"), store.keyring(), other).unwrap());
        group.run(2, store.clone(), disk.clone());
        group.admit(2, false);
        group.leak();
        group.rotate();
        group.on(2, |node| node.synced());
        assert_eq!(group.opened_by(&first), [2]);
        assert!(group.engine.node(2).back_up().is_err(), "new rows are under the leaked key");

        store.backup(BACKUP).unwrap();
        let disk = disk.after_kill();
        for key in [None, Some(&*first), Some(&*group.keys[2])] {
            assert_refused(&group, open(&disk, &first), key);
        }
        restore(&mut group, open(&disk, &first));
    });
}

#[test]
fn no_other_way_to_restore_a_young_cluster_starts_a_node() {
    let mut group = Group::new(Setup { is_nine: false, is_on_disk: true }, 1);
    group.on(1, |node| node.back_up());
    let (old, first, key) = (group.disks[&1].after_kill(), Arc::clone(&group.keys[0]), new_key());

    let disk = SimFs::new();
    let keyring =
        Keyring::create(at(&disk, "/keys"), &identity(9), Protector::unlock_key(&key), &[]);
    let options = Options::new("raft").segment_size(4096);
    let copy = open(&old, &first).restore(at(&disk, "/raft"), &keyring.unwrap(), options).unwrap();
    accept_loss(&copy).unwrap();
    restart_audit(&copy, AUDIT, "alice").unwrap();
    assert!(group.engine.start(9, copy, Rows::default()).is_err());

    let own_protector =
        |_| (create(&SimFs::new(), 9, Protector::unlock_key(&key)), Rows::default());
    assert!(group.engine.restore(open(&old, &first), Some(&key), 9, &own_protector).is_err());
    let old_rows = |protector| (create(&SimFs::new(), 9, protector), Rows::new(&old, true));
    assert!(group.engine.restore(open(&old, &first), Some(&key), 9, &old_rows).is_err());

    // The application fails amid the restore.
    let (disk, broken) = (SimFs::new(), SimFs::new());
    broken.create_dir(Path::new(FILE)).unwrap();
    let failing = |protector| (create(&disk, 9, protector), Rows::new(&broken, true));
    assert!(group.engine.restore(open(&old, &first), Some(&key), 9, &failing).is_err());
    let disk = disk.after_kill();
    let unfinished = store(&disk, &unlock(&disk, 9, &key).unwrap());
    assert!(group.engine.start(9, unfinished, Rows::default()).is_err());

    restore(&mut group, open(&old, &first));
}

#[test]
fn a_node_that_is_replaced_under_its_name_keeps_the_earlier_backup() {
    let (setup, path) = (Setup { is_nine: false, is_on_disk: false }, Path::new(BACKUP));
    let mut group = Group::new(setup, 1);
    group.join(2, false);
    group.on(2, |node| node.back_up());
    let earlier = group.disks[&2].read_file(path).unwrap();
    group.stop(2);
    group.on(1, |node| node.dismiss_learner(2));

    let (disk, view) = (SimFs::new(), group.on(1, |node| node.synced()));
    group.run(
        3,
        create(&disk, 2, Protector::lock_record(view.lock_record().unwrap())),
        disk.clone(),
    );
    group.admit(3, false);
    group.disks[&1].write_file(path, &earlier).unwrap();
    assert!(group.engine.node(1).back_up().is_err(), "that path is another node's");
    disk.write_file(path, &earlier).unwrap();
    (0..2).for_each(|_| group.on(3, |node| node.back_up()));
    let kept = StoreBackup::open_in(&disk, path).unwrap().info().kept.clone();
    assert!(kept.iter().map(|it| disk.read_file(it).unwrap()).eq([earlier]));
}

#[test]
fn no_backup_has_a_key_that_outlives_it() {
    in_every_setup(|setup| {
        let mut group = Group::new(setup, 1);
        let saved = |group: &Group| open(&group.disks[&1].after_kill(), &group.keys[0]);
        group.on(1, |node| node.back_up());
        let backup = saved(&group);
        assert!(backup.keyring().status().attachments.is_empty());
        restore(&mut group, backup);
    });
}

//! Row keys: their room, their secrecy towards operators, and their stored form.

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};

use super::*;
use crate::key::{Protection, ROW_KEY};
use crate::store::{Options, Store, StoreBackup};

fn managed() -> (SimFs, Keyring) {
    let (disk, keyring) = locked();
    keyring.manage_rows();
    (disk, keyring)
}

fn row(keyring: &Keyring) -> Result<Vec<u8>> {
    keyring.row_keys(None).seal("table", "name", b"value")
}

fn opens(keyring: &Keyring, row: &[u8]) -> bool {
    keyring.row_keys(None).open("table", "name", row).is_ok_and(|it| it.expose() == b"value")
}

fn leak(keyring: &Keyring, n: u8) {
    let version = keyring.lock_record().version() + 1;
    _ = keyring.reconcile(&LockRecord::locked(version, &key(n)).with_leak()).unwrap();
    round(keyring, &mut []);
}

fn rotate(keyring: &Keyring) {
    _ = keyring.rotate_dek(Reason::Requested).unwrap();
    round(keyring, &mut []);
}

/// Adds row keys as `docs/formats.md` describes them, until the file has `count`.
fn fill(keyring: &Keyring, count: usize) {
    let mut writer = keyring.shared.writer();
    let mut set = writer.set.clone();
    for n in set.attachments.keys().filter(|it| it.starts_with(ROW_KEY)).count()..count {
        let name = format!("nodeseal.row-key.{n}.{n:016x}");
        set.attachments.insert(name.clone(), Arc::new(crate::secret::GuardedBytes::key(&[7; 32])));
        set.lifecycle.attachments.insert(name, false);
    }
    keyring.shared.write(&mut writer, set).unwrap();
}

#[test]
fn a_row_in_the_documented_layout_opens_only_in_its_place() {
    let (disk, keyring) = locked();
    fill(&keyring, 2);
    let aad = [&5_u64.to_le_bytes()[..], b"table", &4_u64.to_le_bytes(), b"name"].concat();
    let (cipher, mut text) = (XChaCha20Poly1305::new(&[7; 32].into()), *b"value");
    let tag = cipher.encrypt_inout_detached(&[9; 24].into(), &aad, (&mut text[..]).into()).unwrap();
    let row = [&[3, 0, 0, 0, 0, 0, 0, 0, 1][..], &[9; 24], &tag, &text].concat();
    let keyring = restart(&disk, keyring, &key(1));
    let keys = keyring.row_keys(None);
    assert!(opens(&keyring, &row) && !opens(&managed().1, &row));
    assert!(
        keys.open("tabl", "ename", &row).is_err() && keys.open("table", "other", &row).is_err()
    );
    assert!((0..row.len()).all(|len| !opens(&keyring, &row[..len])));
    drop(keyring);
    assert!(matches!(keys.open("table", "name", &row), Err(Error::Misuse(Misuse::State(_)))));
}

#[test]
fn an_operator_neither_sees_nor_changes_them() {
    let (_, keyring) = managed();
    let (before, sealed) = (keyring.status().attachments, row(&keyring).unwrap());
    let name = format!("nodeseal.row-key.0.{}", keyring.status().deks[0].id);
    assert!(keyring.shared.writer().set.attachments.contains_key(&name));
    assert!(keyring.attach(&name, b"x").is_err() && keyring.attach_public(&name, b"x").is_err());
    assert!(keyring.detach(&name).is_err() && keyring.attachment(&name).is_none());
    assert!(
        Keyring::create(place(&SimFs::new()), &me(), Protector::none(), &[(&name, b"x")]).is_err()
    );
    assert!(keyring.status().attachments == before && opens(&keyring, &sealed));
}

#[test]
fn exposed_rows_count_only_where_something_rebuilds_them() {
    let (disk, keyring) = managed();
    keyring.status().attachments.iter().for_each(|(name, _)| _ = keyring.detach(name).unwrap());
    let sealed = row(&keyring).unwrap();
    leak(&keyring, 2);
    let status = keyring.status();
    assert_eq!((status.protection, status.exposed()), (Protection::Locking, vec![Exposed::Rows]));
    drop(keyring);
    let keyring = unlock(&disk, &key(2)).unwrap();
    let status = keyring.status();
    assert_eq!((status.protection, status.exposed()), (Protection::Locked, vec![]));
    assert!(
        opens(&keyring, &sealed) && matches!(row(&keyring), Err(Error::Misuse(Misuse::State(_))))
    );
}

#[test]
fn leaked_keys_are_refused_in_one_write_and_for_good() {
    let (disk, keyring) = managed();
    let old = [(); 3].map(|()| (row(&keyring).unwrap(), rotate(&keyring)).0);
    leak(&keyring, 2);
    let (new, held, epoch) = (row(&keyring).unwrap(), keyring.hold_row_keys(), keyring.epoch());
    keyring.refuse_leaked_row_keys(&held).unwrap();
    assert!(keyring.epoch() == epoch + 1 && old.iter().all(|it| opens(&keyring, it)));
    let keyring = restart(&disk, keyring, &key(2));
    assert!(opens(&keyring, &new) && !old.iter().any(|it| opens(&keyring, it)));
    assert!(old.iter().all(|it| keyring.row_keys(None).open_leaked("table", "name", it).is_ok()));
}

#[test]
fn attachments_cannot_take_their_room_and_a_leak_has_room_of_its_own() {
    let (disk, names) = (SimFs::new(), Vec::from_iter((0..4096).map(|n| format!("{n:064}"))));
    let attachments = Vec::from_iter(names.iter().map(|name| (&**name, &[1; 256][..])));
    let keyring =
        Keyring::create(place(&disk), &me(), Protector::unlock_key(&key(1)), &attachments).unwrap();
    keyring.manage_rows();
    assert!(keyring.attach("more", b"").is_err() && keyring.attach(&names[0], &[1; 257]).is_err());
    fill(&keyring, 3839);
    let last = row(&keyring).unwrap();
    rotate(&keyring);
    assert!(row(&keyring).unwrap()[..9] == last[..9] && keyring.row_key_failure().is_some());
    leak(&keyring, 2);
    assert!(row(&keyring).unwrap()[..9] != last[..9] && keyring.row_key_failure().is_none());
    fill(&keyring, 4096);
    leak(&keyring, 3);
    assert!(row(&keyring).is_err(), "every key has leaked");
    assert!(keyring.row_key_failure().is_none(), "nothing is sealed under an old key");
    drop(keyring);
    assert!(opens(&unlock(&disk, &key(3)).unwrap(), &last));
}

#[test]
fn a_key_is_durable_before_its_first_row_and_a_full_disk_never_means_a_leaked_one() {
    for at in 0.. {
        let (disk, keyring) = managed();
        let old = row(&keyring).unwrap();
        leak(&keyring, 2);
        disk.fail_at(at, std::io::ErrorKind::StorageFull);
        let (before, sealed) = (disk.operations(), row(&keyring));
        let has_failed = disk.operations() > before + at;
        let after = unlock(&disk.after_power_cut(crate::fs::Loss::ALL[0], at), &key(2)).unwrap();
        assert!(opens(&after, &old));
        assert!(sealed.map_or(has_failed, |it| it[..9] != old[..9] && opens(&after, &it)), "{at}");
        if !has_failed {
            assert!(at > 3);
            break;
        }
    }
}

#[test]
fn a_plain_backup_keeps_them() {
    let (disk, keyring) = managed();
    let at = |path| Location::on(Arc::new(disk.clone()), path);
    let (sealed, store) =
        (row(&keyring).unwrap(), Store::create(at("/log"), &keyring, Options::new("log")).unwrap());
    store.backup("/backup").unwrap();
    let restored = Keyring::create(at("/new"), &me(), Protector::unlock_key(&key(2)), &[]).unwrap();
    let backup =
        StoreBackup::open_in(&disk, Path::new("/backup")).unwrap().unlock(&key(1)).unwrap();
    backup.restore(at("/new-log"), &restored, Options::new("log")).unwrap();
    assert!(opens(&restored, &sealed));
}

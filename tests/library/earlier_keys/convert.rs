//! The conversion of key files and lock records.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use base64ct::{Base64Unpadded, Encoding};
use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};
use nodeseal::fs::{Fault, Fs, SimFs};
use nodeseal::key::Reconciled;
use nodeseal::keyring::{Exposed, Location, SlotInfo};
use nodeseal::secret::SecretBytes;
use nodeseal::upgrade::{EarlierKeys, KeyFileUpgrade, lock_record};
use nodeseal::{Costs, Error, Keyring, LockRecord, Misuse, Passphrase, Protection, UnlockKey};
use sha2::{Digest, Sha256};

use super::{case, files, key, me, unpack};

pub(super) fn with(key: &UnlockKey) -> KeyFileUpgrade<'_> {
    KeyFileUpgrade::new().unlock_key(key)
}

/// Checks the attachment, and the cells from before and after the case's change.
pub(super) fn assert_whole(keyring: &Keyring, dir: &Path) {
    assert_eq!(keyring.attachment("tls-key").unwrap().expose(), b"private");
    let (old, name) = (EarlierKeys::of(keyring).unwrap(), dir.file_name().unwrap().display());
    for row in ["before", "after"] {
        let sealed = fs::read(dir.join(format!("{row}.cell"))).unwrap();
        let opened = old.open_cell("rows", row.as_bytes(), &sealed).unwrap();
        assert_eq!(opened.expose(), format!("{name} {row}").as_bytes());
    }
}

pub(super) fn disk_with(key_file: &[u8]) -> SimFs {
    let disk = SimFs::new();
    disk.write_file(Path::new("/node.keys"), key_file).unwrap();
    disk
}

pub(super) fn at(disk: &SimFs) -> Location {
    Location::on(Arc::new(disk.clone()), "/")
}

/// Returns the error of a conversion of these lines with their checksum. It must have changed nothing.
fn refused_text(upgrade: &KeyFileUpgrade<'_>, above: &str) -> Error {
    let mut hex = [0; 64];
    let check = base16ct::lower::encode_str(&Sha256::digest(above), &mut hex).unwrap();
    let text = format!("{above}check {check}\n");
    let disk = disk_with(text.as_bytes());
    let error = upgrade.run(at(&disk), &me()).unwrap_err();
    assert_eq!(disk.paths().len(), 1);
    assert!(disk.read_file(Path::new("/node.keys")).unwrap() == text.as_bytes());
    error
}

fn phrases() -> [Passphrase; 3] {
    ["pin", "cafe\u{301} cr\u{e8}me", "another"]
        .map(|text| Passphrase::new(SecretBytes::from(text.as_bytes())).unwrap())
}

/// Returns the error of a conversion, which must have changed nothing.
fn refused(upgrade: &KeyFileUpgrade<'_>, dir: &Path) -> Error {
    let before = files(dir);
    let error = upgrade.run(dir, &me()).unwrap_err();
    assert!(files(dir) == before, "{error}");
    error
}

#[test]
fn every_state_converts_with_its_lock_and_its_exposure() {
    let both = || vec![Exposed::EarlierDeks, Exposed::Attachment("tls-key".into())];
    let locked = |version, byte| LockRecord::locked(version, &key(byte));
    for (name, byte, record, protection, exposed) in [
        ("clear", None, LockRecord::off(3), Protection::Clear, both()),
        ("locked", Some(1), locked(3, 1), Protection::Locked, vec![]),
        ("rotating-dek", Some(1), locked(3, 1), Protection::Locked, vec![]),
        ("rotating-key", Some(2), locked(4, 2), Protection::Locking, vec![Exposed::EarlierDeks]),
        ("locking", Some(2), locked(4, 2), Protection::Locking, both()),
        ("leaked", Some(2), locked(4, 2), Protection::Locking, both()),
        ("unlocking", Some(1), LockRecord::off(4), Protection::Unlocking, vec![]),
    ] {
        let ((_temp, dir), key) = (case(name), byte.map(key));
        let old = fs::read_to_string(dir.join("node.keys")).unwrap();
        let upgrade = key.as_ref().map_or_else(KeyFileUpgrade::new, with);
        drop(upgrade.run(&dir, &me()).unwrap());
        assert_eq!(Keyring::inspect(&dir).unwrap().is_locked(), key.is_some(), "{name}");
        let keyring = upgrade.run(&dir, &me()).unwrap();
        assert_whole(&keyring, &dir);
        assert_eq!(keyring.reconcile(&record).unwrap(), Reconciled::Unchanged, "{name}");
        let status = keyring.status();
        let mut found = status.exposed();
        found.retain(|it| key.is_some() || !matches!(it, Exposed::Dek(_)));
        assert_eq!((status.protection, found), (protection, exposed), "{name}");
        assert!(old.contains(&format!("\nepoch {}\n", status.epoch - 1)), "{name}");
        assert!(fs::read_to_string(dir.join("node.keys.earlier")).unwrap() == old, "{name}");
    }
}

#[test]
fn the_key_file_of_a_data_directory_converts() {
    let temp = unpack("rotated/state.tar.xz");
    let (dir, text) = (
        temp.path().join("data/keys"),
        include_str!("../../data/releases/ad94381/rotated/unlock.key"),
    );
    let key = UnlockKey::from_text(text.trim()).unwrap();
    let old = fs::read_to_string(dir.join("node.keys")).unwrap();
    let fact = |name| old.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    let identity = nodeseal::Identity::new(fact("cluster "), fact("node ")).unwrap();
    drop(with(&key).run(&dir, &identity).unwrap());
    assert!(Keyring::unlock(&dir, &identity, &key).unwrap().status().holds_earlier_deks());
}

#[test]
fn a_refusal_changes_nothing() {
    let (temp, dir) = case("rotating-key");
    assert!(matches!(refused(&KeyFileUpgrade::new(), &dir), Error::KeyRequired));
    assert!(matches!(refused(&with(&key(1)), &dir), Error::WrongKey));
    let other = refused(&with(&key(2)).renamed_from("prod", "m2"), &dir);
    assert!(matches!(other, Error::OtherIdentity { what: "node", .. }));
    assert!(matches!(refused(&with(&key(2)), &temp.path().join("clear")), Error::ExpectedLocked));

    let lock = nodeseal::fs::RealFs::default().try_lock(&dir.join("node.keys.lock")).unwrap();
    assert!(matches!(refused(&with(&key(2)), &dir), Error::Busy(_)));
    drop(lock);

    // The spare has the only copy of the new DEK once the old file is put back.
    drop(with(&key(2)).run(&dir, &me()).unwrap());
    fs::copy(dir.join("node.keys.earlier"), dir.join("node.keys")).unwrap();
    assert!(matches!(refused(&with(&key(2)), &dir), Error::Exists(_)));
}

#[test]
fn a_header_that_was_altered_does_not_convert() {
    let (_temp, dir) = case("passphrases");
    let text = fs::read_to_string(dir.join("node.keys")).unwrap();
    let kept = |line: &&str| !line.starts_with("slot passphrase") && !line.starts_with("check");
    let above: String = text.split_inclusive('\n').filter(kept).collect();
    let error = refused_text(&with(&key(1)), &above);
    assert!(matches!(error, Error::Unauthentic), "{error:?}");
}

#[test]
fn a_slot_above_the_ceiling_is_not_tried() {
    let ((_temp, dir), [pin, ..]) = (case("passphrases"), phrases());
    let text = fs::read_to_string(dir.join("node.keys")).unwrap();
    let above = text.split_once("check ").unwrap().0.replace(" 8192,1,1 ", " 8192,1,5 ");
    let upgrade = KeyFileUpgrade::new().passphrase(&pin);
    assert!(matches!(refused_text(&upgrade, &above), Error::TooCostly { .. }));
    // The slot was made with other costs.
    let raised = upgrade.ceiling(Costs::new(8192, 1, 5).unwrap());
    assert!(matches!(refused_text(&raised, &above), Error::WrongKey));
}

#[test]
fn attachments_that_leave_no_room_for_the_old_deks_are_refused() {
    let (_temp, dir) = case("clear");
    let text = fs::read_to_string(dir.join("node.keys")).unwrap();
    let decode = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        Base64Unpadded::decode_vec(line).unwrap()
    };
    let cipher = XChaCha20Poly1305::new_from_slice(&decode("slot none ")).unwrap();
    let (header, sealed) = (&text[..=text.find("\nsealed ").unwrap()], decode("sealed "));
    let (nonce, rest) = sealed.split_first_chunk::<24>().unwrap();
    let (tag, set) = rest.split_first_chunk::<16>().unwrap();
    let (aad, mut set) = (header.as_bytes(), set.to_vec());
    cipher
        .decrypt_inout_detached(&(*nonce).into(), aad, set.as_mut_slice().into(), &(*tag).into())
        .unwrap();
    // With `tls-key`, they are 9 bytes short of 1 MiB.
    for name in b'a'..=b'p' {
        set.push(5);
        set.extend((3 + 65_535_u32).to_le_bytes());
        set.extend([0, 1, name]);
        set.resize(set.len() + 65_535, 7);
    }
    let tag =
        cipher.encrypt_inout_detached(&(*nonce).into(), aad, set.as_mut_slice().into()).unwrap();
    let sealed = Base64Unpadded::encode_string(&[&nonce[..], &tag[..], &set[..]].concat());
    let error = refused_text(&KeyFileUpgrade::new(), &format!("{header}sealed {sealed}\n"));
    assert!(matches!(error, Error::Misuse(Misuse::TooLarge { .. })), "{error:?}");
}

#[test]
fn every_passphrase_is_converted_or_given_up() {
    let ((_temp, dir), key, [pin, mixed, wrong]) = (case("passphrases"), key(1), phrases());
    let left = refused(&with(&key).passphrase(&pin), &dir);
    assert!(matches!(left, Error::Misuse(Misuse::PassphraseLeft)));
    assert!(matches!(refused(&with(&key).passphrase(&wrong), &dir), Error::WrongKey));
    let alone = KeyFileUpgrade::new().passphrase(&pin).drop_other_passphrases();
    assert!(matches!(refused(&alone, &dir), Error::KeyRequired));

    drop(with(&key).passphrase(&mixed).passphrase(&pin).run(&dir, &me()).unwrap());
    let floor = SlotInfo::Passphrase(Costs::FLOOR);
    assert_eq!(Keyring::inspect(&dir).unwrap().slots, [SlotInfo::Unlock, floor.clone(), floor]);
    for passphrase in [&mixed, &pin] {
        let keyring = Keyring::unlock(&dir, &me(), passphrase).unwrap();
        assert_eq!(keyring.status().protection, Protection::Locked);
        assert_whole(&keyring, &dir);
    }
}

#[test]
fn a_passphrase_replaces_a_lost_unlock_key() {
    let ((_temp, dir), new, [pin, ..]) = (case("passphrases"), key(9), phrases());
    let upgrade = KeyFileUpgrade::new().passphrase(&pin).drop_other_passphrases();
    drop(upgrade.replace_unlock_key(&new).run(&dir, &me()).unwrap());
    assert!(matches!(Keyring::unlock(&dir, &me(), &key(1)), Err(Error::WrongKey)));
    let keyring = Keyring::unlock(&dir, &me(), &new).unwrap();
    assert_whole(&keyring, &dir);
    let status = keyring.status();
    assert_eq!((status.passphrases, status.exposed()), (1, vec![Exposed::EarlierDeks]));
}

#[test]
fn names_that_are_no_longer_valid_are_changed_on_request() {
    let (_temp, dir) = case("odd-names");
    assert!(matches!(refused(&KeyFileUpgrade::new(), &dir), Error::OtherIdentity { .. }));
    let renamed = || KeyFileUpgrade::new().renamed_from("_prod", ".m1");
    for name in ["-odd", "peer-shares"] {
        assert!(matches!(refused(&renamed().rename_attachment(name, "a"), &dir), Error::Misuse(_)));
    }
    let to =
        |name| renamed().rename_attachment("-odd", "odd").rename_attachment("peer-shares", name);
    assert!(matches!(refused(&to("tls-key"), &dir), Error::Misuse(Misuse::State(_))));
    let keyring = to("mine").run(&dir, &me()).unwrap();
    assert_whole(&keyring, &dir);
    for name in ["odd", "mine"] {
        assert_eq!(keyring.attachment(name).unwrap().expose(), name.as_bytes());
    }
}

#[test]
fn any_fault_leaves_a_whole_file_and_another_run_finishes() {
    let key = key(1);
    for (name, upgrade) in [("clear", KeyFileUpgrade::new()), ("locked", with(&key))] {
        let (_temp, dir) = case(name);
        let old = fs::read(dir.join("node.keys")).unwrap();
        let run = |disk: &SimFs| upgrade.run(at(disk), &me());
        let calm = disk_with(&old);
        run(&calm).unwrap();
        for n in 0..calm.operations() {
            for fault in [Fault::CrashAmid, Fault::Full, Fault::ShortWrite, Fault::Broken] {
                let disk = disk_with(&old);
                disk.inject(n, fault);
                let succeeded = run(&disk).is_ok();
                for (loss, up) in disk.power_cuts(0..2) {
                    let what = format!("{name}: {fault:?} at {n}, {loss}");
                    assert!(!succeeded || Keyring::inspect(at(&up)).is_ok(), "{what}");
                    assert_whole(&run(&up).expect(&what), &dir);
                    let kept = up.read_file(Path::new("/node.keys.earlier")).unwrap();
                    assert!(kept == old, "{what}");
                }
            }
        }
    }
}

#[test]
fn lock_records_convert_with_their_key() {
    let (_temp, dir) = case("");
    let convert = |name: &str, key: Option<&UnlockKey>| {
        let bytes = fs::read(dir.join(format!("{name}.lock-record"))).unwrap();
        lock_record(&bytes, key).map(|record| record.encode().expose().to_vec())
    };
    for (name, given, expected) in [
        ("off", None, LockRecord::off(3)),
        ("on", Some(key(1)), LockRecord::locked(3, &key(1))),
        ("retrievable", None, LockRecord::retrievable(3, &key(1))),
    ] {
        assert!(convert(name, given.as_ref()).unwrap() == expected.encode().expose(), "{name}");
    }
    assert!(matches!(convert("on", None), Err(Error::KeyRequired)));
    assert!(matches!(convert("on", Some(&key(2))), Err(Error::WrongKey)));
}

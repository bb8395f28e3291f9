//! Key files, their anchor, lock records, cards and the text forms of keys.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nodeseal::key::{Reasons, RecoveryCard, RecoveryShare};
use nodeseal::keyring::{Anchor, FileAnchor, Order, Provider, Way, WayError};
use nodeseal::secret::{SecretBytes, SecretKey};
use nodeseal::{
    Error, Keyring, LockPolicy, LockRecord, Opened, Passphrase, Protection, Protector, RecoveryKey,
    UnlockKey,
};
use serde_json::{Map, Value, json};

use super::{expected, identity, items, number, text, unhex, unpack, utf8};

const PATIENCE: Duration = Duration::from_secs(600);

/// A provider whose blob is the context followed by the secret, so it notices another context.
pub(super) struct Token;

impl Provider for Token {
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        Ok([context, secret.expose()].concat())
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        let secret = blob.strip_prefix(context).ok_or(WayError::Wrong)?;
        Ok(SecretKey::init(|key| key.copy_from_slice(secret)))
    }
}

fn secret(name: &str) -> Value {
    expected("964e6d2f/keys/secrets.json")[name].take()
}

fn key(name: &str) -> SecretKey {
    SecretKey::init(|key| key.copy_from_slice(&unhex(&secret(name)["bytes"])))
}

fn hex(bytes: &[u8]) -> String {
    format!("{:x}", base16ct::HexDisplay(bytes))
}

fn open(dir: &Path, with: &str) -> Keyring {
    let locked = match Keyring::open(dir, &identity("m1"), LockPolicy::Any).unwrap() {
        Opened::Unlocked(keyring) if with == "nothing" => return keyring,
        Opened::Unlocked(_) => panic!("the file is not locked"),
        Opened::Locked(locked) => locked,
    };
    let written = &secret(with)["text"];
    let way = match with {
        "first" | "second" => Way::key(UnlockKey::from_text(text(written)).unwrap()),
        "cluster" | "own" => Way::key(RecoveryKey::from_text(text(written)).unwrap()),
        "passphrase" => {
            Way::key(Passphrase::new(SecretBytes::from(text(written).as_bytes())).unwrap())
        }
        provider => Way::provider(provider, Arc::new(Token)),
    };
    locked.unlock_any(vec![way.within(PATIENCE)], Order::InTurn).expect(with).keyring
}

/// Describes a record by the names that its keys have in `secrets.json`.
fn describe_record(record: &LockRecord) -> Value {
    let keys = ["first", "second"].map(|name| (name, UnlockKey::from_key(key(name))));
    let find = |is: &dyn Fn(&UnlockKey) -> bool| {
        keys.iter().find(|(_, key)| is(key)).map_or("another", |(name, _)| name)
    };
    let held = |key: Option<&UnlockKey>| key.map(|key| find(&|other| other.ct_eq(key)));
    let is_ours = || record.is_recovered_with(&RecoveryKey::from_key(key("cluster")));
    json!({
        "version": record.version(),
        "leaked": record.leaked(),
        "locked": record.is_locked(),
        "current": record.is_locked().then(|| find(&|key| record.is_for(key))),
        "pending": record.has_pending().then(|| find(&|key| record.is_pending_for(key))),
        "recovery": record.has_recovery().then(|| if is_ours() { "cluster" } else { "another" }),
        "retrievable": [held(record.unlock_key()), held(record.pending_unlock_key())],
    })
}

fn describe(keyring: &Keyring) -> Value {
    let status = keyring.status();
    let names = |reasons: Reasons| {
        let mut names: Vec<_> = reasons.iter().map(|reason| format!("{reason:?}")).collect();
        names.sort();
        names
    };
    let deks = status.deks.iter().map(|dek| {
        (hex(&dek.id.to_bytes()), json!({"active": dek.active, "exposed": dek.exposed}))
    });
    let attachments = status.attachments.iter().map(|(name, exposed)| {
        let bytes = keyring.attachment(name).unwrap();
        (name.clone(), json!({"bytes": utf8(bytes.expose()), "exposed": exposed}))
    });
    let keyspaces = status.keyspaces.iter().map(|keyspace| {
        assert!(keyspace.made && !keyspace.store);
        (keyspace.name.clone(), json!(hex(&keyspace.id.to_bytes())))
    });
    let slots = status.slots.iter().map(|slot| {
        (format!("{:?}", slot.kind), json!({"provider": slot.provider, "exposed": slot.exposed}))
    });
    json!({
        "protection": format!("{:?}", status.protection),
        "kek_version": status.kek_version,
        "lock_record": describe_record(&keyring.lock_record()),
        "deks": deks.collect::<Map<_, _>>(),
        "running": names(status.running),
        "queued": names(status.queued),
        "attachments": attachments.collect::<Map<_, _>>(),
        "keyspaces": keyspaces.collect::<Map<_, _>>(),
        "slots": slots.collect::<Map<_, _>>(),
    })
}

/// Checks the cells, of which each DEK sealed one.
fn check_cells(keyring: &Keyring, sealed: &[Vec<u8>], case: &Value) {
    let cells = keyring.keyspace("app").unwrap().cells();
    for (sealed, cell) in sealed.iter().zip(items(&case["cells"])) {
        assert_eq!(utf8(cells.open("table", b"row", sealed).unwrap().expose()), cell["plaintext"]);
    }
}

/// Re-seals the cells until one DEK is left. A queued request takes a second round.
fn finish_rotation(keyring: &Keyring, sealed: &mut [Vec<u8>]) {
    let cells = keyring.keyspace("app").unwrap().cells();
    for _ in 0..2 {
        for cell in &mut *sealed {
            if let Some(new) = cells.reseal("table", b"row", cell).unwrap() {
                *cell = new.bytes().to_vec();
                new.durable();
            }
        }
        let mut sweep = keyring.sweep().unwrap();
        sealed.iter().for_each(|cell| sweep.see(cell).unwrap());
        sweep.shown("app");
        sweep.shown("unused");
        sweep.finish_after(|| Ok(())).unwrap();
    }
    assert_eq!(keyring.status().deks.len(), 1);
}

fn check(name: &str) {
    let (temp, case) =
        (unpack("964e6d2f/keys/files.tar.xz"), &expected("964e6d2f/keys/files.json")[name]);
    let (dir, ways) = (temp.path().join(name), items(&case["opens_with"]));
    let mut sealed: Vec<_> = items(&case["cells"]).iter().map(|c| unhex(&c["sealed"])).collect();
    let made = number(&case["made_between"][0])..=number(&case["made_between"][1]);
    for way in ways {
        let keyring = open(&dir, text(way));
        assert_eq!(describe(&keyring), case["contents"], "{way}");
        assert_eq!(keyring.epoch(), case["epoch"]);
        for dek in keyring.status().deks {
            assert!(made.contains(&dek.made_at) && dek.uses >= 1, "{dek:?}");
        }
        check_cells(&keyring, &sealed, case);
    }

    let keyring = open(&dir, text(&ways[0]));
    keyring.attach("later", b"attached later").unwrap();
    finish_rotation(&keyring, &mut sealed);
    let (written, is_clear) =
        (describe(&keyring), keyring.status().protection == Protection::Clear);
    assert_eq!(is_clear, case["contents"]["lock_record"]["locked"] == false);
    assert_eq!(written["attachments"]["later"]["bytes"], "attached later");
    drop(keyring);
    // These writes wrapped the file for the stored cards.
    for way in ways {
        let keyring = open(&dir, if is_clear { "nothing" } else { text(way) });
        assert_eq!(describe(&keyring), written, "{way}");
        check_cells(&keyring, &sealed, case);
    }
}

#[test]
fn an_unlocked_file() {
    check("clear");
}

#[test]
fn a_file_with_every_kind_of_slot() {
    check("slots");
}

#[test]
fn a_file_with_two_retiring_deks_and_a_queued_rotation() {
    check("rotating");
}

#[test]
fn a_file_that_is_being_locked() {
    check("locking");
}

#[test]
fn a_file_that_is_being_unlocked() {
    check("unlocking");
}

#[test]
fn a_file_after_a_leak_and_the_renewal_of_a_slot() {
    check("leaked");
}

#[test]
fn a_file_whose_exposed_slot_was_dropped() {
    check("exposed");
}

#[test]
fn an_anchor_refuses_the_older_file_and_follows_the_current_one() {
    let temp = unpack("964e6d2f/keys/files.tar.xz");
    let anchor = || Arc::new(FileAnchor::open(temp.path().join("slots.anchor")));
    let epoch = number(&expected("964e6d2f/keys/files.json")["slots"]["epoch"]);
    assert_eq!(anchor().epoch().unwrap(), epoch);
    let older = open(&temp.path().join("slots-older"), "first").set_anchor(anchor(), PATIENCE);
    assert!(matches!(older, Err(Error::RolledBack { .. })), "{older:?}");
    open(&temp.path().join("slots"), "first").set_anchor(anchor(), PATIENCE).unwrap();
    assert!(anchor().epoch().unwrap() > epoch);
}

#[test]
fn lock_records_decode_and_lock_a_new_file() {
    let (temp, records) =
        (unpack("964e6d2f/keys/files.tar.xz"), expected("964e6d2f/keys/lock-records.json"));
    for (name, ways) in [
        ("off", &["nothing"][..]),
        ("locked", &["first"]),
        ("pending", &["first", "second", "cluster"]),
        ("retrievable", &["first", "second"]),
    ] {
        let bytes = fs::read(temp.path().join(format!("{name}.lock-record"))).unwrap();
        let record = LockRecord::decode(&bytes).unwrap();
        assert_eq!(describe_record(&record), records[name]);
        let again = LockRecord::decode(record.encode().expose()).unwrap();
        assert_eq!(describe_record(&again), records[name]);

        let dir = temp.path().join(format!("new-{name}"));
        let attached = [("name", name.as_bytes())];
        Keyring::create(&dir, &identity("m1"), Protector::lock_record(&record), &attached).unwrap();
        for way in ways {
            assert_eq!(utf8(open(&dir, way).attachment("name").unwrap().expose()), name);
        }
    }
}

#[test]
fn a_recovery_card_belongs_to_its_key() {
    let temp = unpack("964e6d2f/keys/files.tar.xz");
    let card = fs::read(temp.path().join("cluster.recovery-card")).unwrap();
    let card = RecoveryCard::from_bytes(&card).unwrap();
    let record = LockRecord::locked(1, &UnlockKey::from_key(key("first"))).with_recovery(&card);
    assert!(record.unwrap().is_recovered_with(&RecoveryKey::from_key(key("cluster"))));
}

#[test]
#[cfg(feature = "cluster")]
fn a_nodes_card_belongs_to_its_key() {
    use nodeseal::grant::{NodeCard, NodeKey};

    let temp = unpack("964e6d2f/keys/files.tar.xz");
    let card = NodeCard::from_bytes(&fs::read(temp.path().join("m1.node-card")).unwrap()).unwrap();
    let outbox = card.outbox_v2(&identity("m1"), [7; 16]).unwrap();
    assert!(NodeKey::from_bytes(key("node").expose()).unwrap().card().is_for(&outbox));
}

#[test]
fn texts_and_shares_give_their_keys() {
    let parsed = UnlockKey::from_text(text(&secret("first")["text"])).unwrap();
    assert!(parsed.secret().ct_eq(&key("first")));
    let recovery = RecoveryKey::from_key(key("cluster")).to_text();
    let parsed = RecoveryKey::from_text(text(&secret("cluster")["text"])).unwrap();
    assert_eq!(parsed.to_text(), recovery);

    let set = secret("shares");
    let parse = |share| RecoveryShare::from_text(text(share)).unwrap();
    let shares: Vec<_> = items(&set["texts"]).iter().map(parse).collect();
    for (share, position) in shares.iter().zip(1..) {
        assert_eq!(share.number(), position);
        assert_eq!(share.threshold(), set["threshold"]);
        assert_eq!(share.fingerprint(), set["fingerprint"]);
    }
    for three in shares.windows(3) {
        assert_eq!(RecoveryKey::combine(three).unwrap().to_text(), recovery);
    }
}

#[cfg(feature = "upgrade")]
#[test]
fn a_converted_key_file_holds_the_deks_of_the_first_release() {
    let (temp, old) =
        (unpack("5043cca3/keys/converted.tar.xz"), unpack("ad94381/keys/files.tar.xz"));
    let keyring = super::unlock(temp.path(), "m1", &expected("5043cca3/keys/converted.json"));
    let cell = fs::read(old.path().join("rotating-dek/before.cell")).unwrap();
    let held = nodeseal::upgrade::EarlierKeys::of(&keyring).unwrap();
    assert_eq!(held.open_cell("rows", b"before", &cell).unwrap().expose(), b"rotating-dek before");
    keyring.sweep().unwrap().finish_after(|| Ok(())).unwrap();
    assert!(keyring.release_earlier_deks().unwrap());
    assert!(!temp.path().join("node.keys.earlier").exists());
}

//! The key of the audit file was exposed. The attacker has it, and can write to the disk.

use nodeseal::audit::Sink;
use nodeseal::audit_file::{AuditKey, FileSink};
use nodeseal::key::{LockRecord, RotateDek};
use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Reason, Store, UnlockKey};

use super::*;

/// Opens the key file of the store, while no command runs.
pub(super) fn keyring(data: &Data) -> Keyring {
    let me = Identity::new("default", "node").unwrap();
    let dir = Path::new(&data.path()).join("keys");
    match Keyring::open(dir, &me, LockPolicy::Any).unwrap() {
        Opened::Unlocked(keyring) => keyring,
        Opened::Locked(locked) => {
            let key = UnlockKey::from_text(data.key.as_ref().unwrap().trim_end()).unwrap();
            locked.unlock(&key).unwrap()
        }
    }
}

/// Opens the log: no leak can be declared while it is shut.
pub(super) fn open_store(data: &Data, keyring: &Keyring) -> Store {
    let dir = Path::new(&data.path()).join("log");
    Store::open(dir, keyring, Options::new("cluster")).unwrap()
}

pub(super) fn audit_key(keyring: &Keyring) -> AuditKey {
    AuditKey::from_bytes(keyring.attachment("audit-key").unwrap().expose()).unwrap()
}

fn replaced(data: &Data) -> usize {
    let text = fs::read_to_string(data.audit_file()).unwrap();
    text.matches("\"action\":\"audit-key.rotate\"").count()
}

#[test]
fn after_a_leak_the_next_command_replaces_the_key_and_the_old_one_forges_nothing() {
    let data = Data::locked();
    data.ok_with(&["secret", "create", "a", "-"], PAYLOAD);
    data.ok(&["secret", "rm", "a"]);
    let keys = keyring(&data);
    let (leaked, store) = (audit_key(&keys), open_store(&data, &keys));
    assert_eq!(keys.rotate_dek(Reason::Leaked).unwrap(), RotateDek::Rotated);
    assert_eq!(keys.status().attachments, [("audit-key".to_owned(), true)]);
    drop((store, keys));
    assert_eq!(replaced(&data), 0);
    data.ok(&["secret", "ls"]);
    data.ok_with(&["secret", "create", "b", "-"], PAYLOAD);
    assert_eq!(replaced(&data), 1, "once");
    assert_eq!(keyring(&data).status().attachments, [("audit-key".to_owned(), false)]);
    data.ok(&["audit", "verify"]);

    // A removal that never was, in a file that is whole to the leaked key.
    let files = ["audit.log", "audit.log.end"].map(|name| Path::new(&data.path()).join(name));
    let genuine = files.clone().map(|path| fs::read(path).unwrap());
    let forged = data.dir.path().join("forged");
    let sink = FileSink::create(&forged, &leaked).unwrap();
    let lines = genuine[0].split(|byte| *byte == b'\n').count();
    (0..lines).for_each(|_| {
        sink.record(&Event::new(Action::SecretRemoved, Time::from_seconds(1))).unwrap();
    });
    drop(sink);
    write(&files[0], &fs::read(&forged).unwrap());
    assert_eq!(data.fails(&["audit", "verify"], "").0, 4);
    write(&files[1], &fs::read(forged.with_extension("end")).unwrap());
    assert_eq!(data.fails(&["audit", "verify"], "").0, 4);
    // A line from before the leak.
    write(&files[1], &genuine[1]);
    let altered = String::from_utf8(genuine[0].clone()).unwrap();
    write(&files[0], altered.replacen("secret.remove", "secret.create", 1).as_bytes());
    let (code, said) = data.fails(&["audit", "verify"], "");
    assert!(code == 4 && said.contains("from before the key was replaced"), "{said}");
    write(&files[0], &genuine[0]);
    data.ok(&["audit", "verify"]);
}

#[test]
fn a_key_that_was_never_locked_is_replaced_once_it_is() {
    let mut data = Data::new();
    data.ok_with(&["secret", "create", "a", "-"], PAYLOAD);
    data.ok(&["secret", "ls"]);
    assert_eq!(replaced(&data), 0, "a new key would be as exposed");
    let key = UnlockKey::generate().unwrap();
    let keys = keyring(&data);
    let store = open_store(&data, &keys);
    let _ = keys.reconcile(&LockRecord::locked(1, &key)).unwrap();
    drop((store, keys));
    data.key = Some(key.to_text().to_string());
    data.ok(&["secret", "ls"]);
    assert_eq!(replaced(&data), 0, "a look changes nothing");
    for node in ["w1", "w2", "w3"] {
        data.ok(&["node", "add", node]);
        assert_eq!(replaced(&data), 1);
    }
    data.ok(&["audit", "verify"]);
}

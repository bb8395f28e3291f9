//! Wrote `files.tar.xz`, built against ad94381. It runs in an empty directory.

use std::fs;
use std::io::{Cursor, Write};

use nodeseal::seal::{Era, LogId, State};
use nodeseal::secret::{SecretBytes, SecretKey};
use nodeseal::{Costs, Identity, Keyring, LockRecord, Passphrase, Protector, Reason, Rekey, UnlockKey};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(byte)))
}

/// Seals a cell before and after `change`.
fn case(dir: &str, lock: LockRecord, change: impl FnOnce(&Keyring) -> Result) -> Result {
    let (cluster, node) = if dir == "odd-names" { ("_prod", ".m1") } else { ("prod", "m1") };
    let me = Identity::new(cluster, node)?;
    let keyring = Keyring::create(dir, &me, Protector::lock_record(&lock), &[("tls-key", b"private")])?;
    let cell = |row: &str| -> Result {
        let sealed = keyring.cells().seal("rows", row.as_bytes(), format!("{dir} {row}").as_bytes())?;
        Ok(fs::write(format!("{dir}/{row}.cell"), sealed.bytes())?)
    };
    cell("before")?;
    change(&keyring)?;
    cell("after")
}

fn sealed(keyring: &Keyring) -> Result {
    let (log, leader) = (keyring.log("raft")?, Era::of_leader(b"leader 2"));
    let eras = [Era::NONE, Era::term(1), Era::term(1), Era::term(1), leader, leader, leader];
    let id = |index: usize| LogId::new(index as u64, eras[index]);
    for first in [1, 5] {
        let mut batch = log.batch(id(first - 1));
        for index in first..(first + 4).min(7) {
            batch.push(id(index), |out| out.extend_from_slice(format!("entry {index}").as_bytes()))?;
        }
        for record in batch.seal()?.records() {
            fs::write(format!("rotating-dek/{}.record", record.id.index), record.bytes)?;
        }
        // The second request is queued.
        keyring.rotate_dek(Reason::Requested)?;
    }
    let mut snapshot = None;
    for (name, len) in [("empty", 0), ("snapshot", 65_636)] {
        let mut writer = keyring.streams().create(name, Cursor::new(Vec::new()))?;
        writer.write_all(&(0..251).cycle().take(len).collect::<Vec<u8>>())?;
        let (mut file, _) = writer.finish(id(2), b"meta")?;
        fs::write(format!("rotating-dek/{name}.stream"), file.get_ref())?;
        file.set_position(0);
        snapshot = Some(keyring.streams().open(name, file)?.info().id);
    }
    fs::create_dir("older")?;
    fs::copy("rotating-dek/node.keys", "older/node.keys")?;
    keyring.attach("later", b"one more write")?;
    let state = State { last: id(6), committed: id(5), purged: id(0), snapshot, sequence: 9, vote: b"m2".into() };
    Ok(fs::write("rotating-dek/state.cell", keyring.cells().seal_state("raft", &state)?.bytes())?)
}

fn main() -> Result {
    let (off, locked) = (|| LockRecord::off(3), || LockRecord::locked(3, &key(1)));
    let next = LockRecord::locked(4, &key(2));
    case("clear", off(), |_| Ok(()))?;
    case("locked", locked(), |_| Ok(()))?;
    case("rotating-dek", locked(), sealed)?;
    case("rotating-key", locked(), |keys| Ok(keys.reconcile(&next).map(drop)?))?;
    case("locking", off(), |keys| Ok(keys.reconcile(&next).map(drop)?))?;
    case("leaked", locked(), |keys| Ok(keys.reconcile_with(&next, Rekey::Leaked).map(drop)?))?;
    case("unlocking", locked(), |keys| Ok(keys.reconcile(&LockRecord::off(4)).map(drop)?))?;
    case("passphrases", locked(), |keys| {
        ["pin", "cafe\u{301} cr\u{e8}me"].into_iter().try_for_each(|text| {
            let passphrase = Passphrase::new(SecretBytes::from(text.as_bytes()))?;
            Ok(keys.add_passphrase(&passphrase, Costs::new(8192, 1, 1)?)?)
        })
    })?;
    case("odd-names", off(), |keys| {
        keys.attach("-odd", b"odd")?;
        Ok(keys.attach("peer-shares", b"mine")?)
    })?;
    for (name, record) in [("off", off()), ("on", locked()), ("retrievable", LockRecord::retrievable(3, &key(1)))] {
        fs::write(format!("{name}.lock-record"), record.encode().expose())?;
    }
    Ok(())
}

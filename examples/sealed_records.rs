//! Seals log entries without a store, opens them after a restart, and rotates the keys.
//!
//! `cargo run --example sealed_records`

use nodeseal::seal::{Era, LogId};
use nodeseal::secret::SecretBytes;
use nodeseal::{Identity, Keyring, Protector, UnlockKey};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let me = Identity::new("prod", "m1")?;

    // The first start of the first node. The key is shown to the operator once and never stored.
    let unlock_key = UnlockKey::generate()?;
    println!("unlock key: {}", &*unlock_key.to_text());
    let protector = Protector::unlock_key(&unlock_key);
    let keyring = Keyring::create(
        dir.path(),
        &me,
        protector,
        &[("tls-key", b"-----BEGIN PRIVATE KEY-----")],
    )?;

    // A batch of log entries: one draw of randomness, 41 bytes of overhead per entry.
    let log = keyring.keyspace("raft")?.log();
    let term = Era::term(1);
    let mut batch = log.batch(LogId::START);
    batch.push(LogId::new(1, term), |out| out.extend_from_slice(b"create secret db_password"))?;
    batch.push(LogId::new(2, term), |out| out.extend_from_slice(b"create service web"))?;
    let sealed = batch.seal()?;
    let mut stored: Vec<Vec<u8>> = sealed.records().map(|record| record.bytes.to_vec()).collect();
    sealed.durable(); // once they are on the disk
    drop((log, keyring));

    // The next start.
    let keyring = Keyring::unlock(dir.path(), &me, &unlock_key)?;
    let log = keyring.existing_keyspace("raft")?.log();
    let mut second = SecretBytes::from(&stored[1][..]); // wipes the plaintext when it is dropped
    assert_eq!(
        log.open_in_place(LogId::new(2, term), term, second.expose_mut())?,
        b"create service web"
    );

    // One write rewraps the key file for a new unlock key, and adds a new DEK for later entries. The log
    // is not touched.
    let next = UnlockKey::generate()?;
    keyring.change_unlock_key(&next)?;

    // Later, re-seal the stored entries. A sweep confirms that nothing uses the old DEK, and drops it.
    for (record, (index, prev)) in stored.iter_mut().zip([(1, Era::NONE), (2, term)]) {
        if let Some(in_flight) = log.reseal(LogId::new(index, term), prev, record)? {
            in_flight.durable(); // once it is on the disk
        }
    }
    let mut sweep = keyring.sweep()?; // before a read transaction is opened
    stored.iter().try_for_each(|sealed| sweep.see(sealed))?;
    sweep.shown("raft");
    // Sync your storage in this closure: a crash must not bring back what the scan no longer saw. A vector needs none.
    let left = sweep.finish_after(|| Ok(()))?;
    assert!(left.is_empty(), "nothing uses the old DEK");
    Ok(())
}

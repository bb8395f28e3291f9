use nodeseal::seal::{Era, LogId};
use nodeseal::{Identity, Keyring, LockPolicy, LockRecord, Opened, Protector, UnlockKey};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let me = Identity::new("prod", "m1")?;

    // The first start of the first node. The key is shown to the operator once and kept nowhere.
    let unlock_key = UnlockKey::generate()?;
    println!("unlock key: {}", &*unlock_key.to_text());
    let protector = Protector::unlock_key(&unlock_key);
    let keyring = Keyring::create(dir.path(), &me, protector, &[("tls-key", b"-----BEGIN PRIVATE KEY-----")])?;

    // A batch of log entries: one draw of randomness, 41 bytes more an entry.
    let log = keyring.log("raft")?;
    let term = Era::term(1);
    let mut batch = log.batch(LogId::START);
    batch.push(LogId::new(1, term), |out| out.extend_from_slice(b"create secret db_password"))?;
    batch.push(LogId::new(2, term), |out| out.extend_from_slice(b"create service web"))?;
    let sealed = batch.seal()?;
    let mut stored: Vec<Vec<u8>> = sealed.records().map(|record| record.bytes.to_vec()).collect();
    sealed.durable(); // once they are on the disk
    drop((log, keyring));

    // The next start.
    let keyring = match Keyring::open(dir.path(), &me, LockPolicy::Locked)? {
        Opened::Locked(locked) => locked.unlock(&unlock_key)?,
        Opened::Unlocked(keyring) => keyring,
    };
    let log = keyring.log("raft")?;
    let mut second = stored[1].clone();
    assert_eq!(log.open_in_place(LogId::new(2, term), term, &mut second)?, b"create service web");

    // Another unlock key, through the record that the cluster replicates: rewrapped in one write,
    // with a new DEK for what is sealed from now on. The log is not touched.
    let next = UnlockKey::generate()?;
    keyring.reconcile(&LockRecord::locked(1, &next))?;

    // When it suits, what is stored is re-sealed and shown to a sweep, and the old DEK goes.
    for (record, (index, prev)) in stored.iter_mut().zip([(1, Era::NONE), (2, term)]) {
        if let Some(in_flight) = log.reseal(LogId::new(index, term), prev, record)? {
            in_flight.durable(); // once it is on the disk
        }
    }
    let mut sweep = keyring.sweep()?;
    stored.iter().try_for_each(|sealed| sweep.see(sealed))?;
    assert!(sweep.finish()?.is_empty(), "nothing names the old DEK");
    Ok(())
}

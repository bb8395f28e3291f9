//! A tour of the library that checks each claim as it prints it.
//!
//! ```text
//! cargo run -p quickstart
//! ```

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use nodeseal::keyring::{Way, WayError};
use nodeseal::seal::{Era, LogId, RECORD_OVERHEAD};
use nodeseal::secret::SecretBytes;
use nodeseal::store::{Change, RotationStep};
use nodeseal::swarm;
use nodeseal::{DekId, Error, Identity, Keyring, NodeDir, Protector, Reason, Store, UnlockKey};
use sha2::{Digest, Sha256};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const ENTRIES: usize = 1000;
const PAYLOAD: &str = "correct horse battery staple";

/// Prints a claim if it holds, and returns an error otherwise.
macro_rules! fact {
    ($holds:expr, $($text:tt)+) => {
        if $holds {
            println!("  ok  {}", format_args!($($text)+));
        } else {
            return Err(format!("check failed: {}", format_args!($($text)+)).into());
        }
    };
}

fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let me = Identity::new("prod", "m1")?;
    let unlock_key = first_steps(dir.path(), &me)?;
    attacks_and_rotations(dir.path(), &me, unlock_key)?;
    docker_swarm(dir.path())?;
    println!("All checks passed.");
    Ok(())
}

/// Creates a node, writes to its log and restarts it, as a program would. Returns its unlock key.
fn first_steps(dir: &Path, me: &Identity) -> Result<UnlockKey> {
    println!("A node's keys");
    let node = NodeDir::new(dir, me.clone(), |alert| eprintln!("{alert}"));
    let (keys, raft) = (dir.join("keys"), dir.join("raft"));
    let unlock_key = UnlockKey::generate()?;
    let store =
        node.create(Protector::unlock_key(&unlock_key), &[("tls-key", PAYLOAD.as_bytes())])?;
    let shown = unlock_key.to_text();
    fact!(Keyring::inspect(&keys)?.is_locked(), "created, locked; unlock key {}", &*shown);

    println!("A sealed log");
    let texts: Vec<String> = (0..ENTRIES).map(|n| format!("{PAYLOAD} {n}")).collect();
    store.apply(entries(1, 1, &texts)?)?;
    let sizes = texts.iter().map(|text| text.len() + RECORD_OVERHEAD).sum::<usize>();
    let sealed = store.stats().deks.values().map(|dek| dek.bytes_sealed).sum::<u64>();
    fact!(
        sealed == u64::try_from(sizes)? && store.stats().fsyncs == 1,
        "{ENTRIES} entries sealed with one fsync, {RECORD_OVERHEAD} bytes of overhead each"
    );
    let finds = count(&[&raft, &keys], PAYLOAD)? + count(&[&raft, &keys], &shown)?;
    fact!(finds == 0, "searched the disk for the payload and the unlock key: {finds} matches");
    drop(store);

    println!("A restart");
    let refused = node.unlock(Some(Way::key(UnlockKey::generate()?)), || true);
    fact!(matches!(refused, Err(WayError::Wrong)), "reopened locked; a wrong key is refused");
    let keyring = node.unlock(Some(Way::read_saved(shown.as_bytes())?), || true)?;
    let store = node.open(&keyring)?;
    fact!(
        read(&store)?.iter().map(SecretBytes::expose).eq(texts.iter().map(String::as_bytes)),
        "unlocked; {ENTRIES} entries opened"
    );
    Ok(unlock_key)
}

/// Tampers with the node's files, and replaces its unlock key and its DEK.
fn attacks_and_rotations(dir: &Path, me: &Identity, unlock_key: UnlockKey) -> Result<()> {
    let (key_file, raft) = (dir.join("keys/node.keys"), dir.join("raft"));
    // Otherwise a timer would finish the rotations that this steps through by hand.
    let node = NodeDir::new(dir, me.clone(), |alert| eprintln!("{alert}")).rotate_after(None);
    let unlock =
        |key: &UnlockKey| node.unlock(Some(Way::read_saved(key.to_text().as_bytes())?), || true);
    let keyring = unlock(&unlock_key)?;

    println!("An attacker with access to the disk");
    let (segment, whole) = only_segment(&raft)?;
    put(&segment, &altered(&whole))?;
    let refused = node.open(&keyring);
    fact!(matches!(refused, Err(Error::Corrupted { .. })), "a modified entry is refused");
    put(&segment, &whole)?;
    let store = node.open(&keyring)?;
    store.apply(entries(ENTRIES + 1, 1, &["a vote, or an entry"])?)?;
    drop(store);
    let (_, newer) = only_segment(&raft)?;
    put(&segment, &whole)?;
    let refused = node.open(&keyring);
    fact!(matches!(refused, Err(Error::RolledBack { .. })), "a rolled-back log is refused");
    put(&segment, &newer)?;
    moved(&keyring)?;

    println!("Unlock key rotation");
    let store = node.open(&keyring)?;
    let (old_key, old_file, old_log) = (unlock_key, fs::read(&key_file)?, fs::read(&segment)?);
    let unlock_key = UnlockKey::generate()?;
    keyring.change_unlock_key(&unlock_key)?;
    // The preallocated space after the entries now holds a state with the key file's new epoch.
    let end = old_log.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let untouched = fs::read(&segment)?.starts_with(&old_log[..end]);
    fact!(untouched, "rotated without rewriting any entry");
    store.apply(entries(ENTRIES + 2, 2, &["after the change"])?)?;
    drop((store, keyring));
    let new_file = fs::read(&key_file)?;
    put(&key_file, &old_file)?;
    let thief = unlock(&old_key)?;
    let opened = node.open(&thief);
    fact!(matches!(opened, Err(Error::UnknownDek(_))), "old key file + old key: opens nothing new");
    drop(thief);
    put(&key_file, &new_file)?;
    let refused = matches!(unlock(&old_key), Err(WayError::Wrong));
    fact!(refused, "the new key file does not open with the old key");
    let keyring = unlock(&unlock_key)?;

    println!("DEK rotation");
    let store = node.open(&keyring)?;
    let old: Vec<DekId> = keyring.status().deks.iter().map(|dek| dek.id).collect();
    // Queued behind the rotation that the new unlock key began. The steps below complete both.
    let _ = keyring.rotate_dek(Reason::Requested)?;
    let mut rotation = store.rotation();
    let mut next = ENTRIES + 3;
    while rotation.step()? != RotationStep::Done {
        store.apply(entries(next, 2, &["written while it rotates"])?)?;
        next += 1;
    }
    let mut named = 0;
    for file in files(&raft)? {
        let bytes = fs::read(file)?;
        let names = |id: &DekId| bytes.windows(8).any(|found| found == id.to_bytes());
        named += old.iter().filter(|id| names(id)).count();
    }
    fact!(named == 0, "rotated while writing; no log file uses the {} old DEKs", old.len());
    let gone = keyring.status().deks.iter().all(|dek| !old.contains(&dek.id));
    fact!(gone, "they are gone from the key file");
    fact!(read(&store)?.len() == next - 1, "all {} entries open", next - 1);
    Ok(())
}

/// Shows that records are bound to their position even without the store's checks.
fn moved(keyring: &Keyring) -> Result<()> {
    let (log, term) = (keyring.keyspace("records")?.log(), Era::term(1));
    let seal = |index| log.seal(LogId::new(index, term), term, PAYLOAD.as_bytes());
    // No sweep runs here, so the guards are not needed.
    let ((seventh, _), (eighth, _)) = (seal(7)?, seal(8)?);
    let moved = log.open(LogId::new(9, term), term, &seventh);
    fact!(matches!(moved, Err(Error::Unauthentic)), "a record moved to another index is refused");
    let replaced = log.open(LogId::new(7, term), term, &eighth);
    fact!(matches!(replaced, Err(Error::Unauthentic)), "a record swapped for another is refused");
    let opened = log.open(LogId::new(7, term), term, &seventh)?;
    fact!(opened.expose() == PAYLOAD.as_bytes(), "the record opens at its own index");
    drop(log);
    fact!(keyring.forget("records")?, "the unused keyspace is removed");
    Ok(())
}

fn docker_swarm(dir: &Path) -> Result<()> {
    println!("A real Docker Swarm manager, autolocked");
    let archive = dir.join("state.tar.xz");
    put(&archive, include_bytes!("../tests/data/swarm/1-autolocked/state.tar.xz"))?;
    let unpacked = Command::new("tar").arg("-xJf").arg(archive).arg("-C").arg(dir).status()?;
    fact!(unpacked.success(), "unpacked the directory as dockerd left it");
    let expected: serde_json::Value =
        serde_json::from_str(include_str!("../tests/data/swarm/1-autolocked/expected.json"))?;
    let state_dir = dir.join("swarm");

    let without = swarm::Directory::open(&state_dir, None).and_then(|it| it.state());
    fact!(matches!(without, Err(Error::KeyRequired)), "locked: nothing opens without a key");
    let wrong =
        swarm::Directory::open(&state_dir, Some(&UnlockKey::generate()?)).and_then(|it| it.state());
    fact!(matches!(wrong, Err(Error::WrongKey)), "a wrong key is refused");
    let unlock_key = UnlockKey::from_text(expected["unlock_key"].as_str().ok_or("no key")?)?;
    let state = swarm::Directory::open(&state_dir, Some(&unlock_key)).and_then(|it| it.state())?;
    fact!(state.is_complete(), "opened with its unlock key, complete");

    let listed = expected["secrets"].as_array().ok_or("no secrets")?;
    fact!(state.objects.secrets.len() == listed.len(), "{} secrets", listed.len());
    for known in listed {
        let id = known["id"].as_str().ok_or("no id")?;
        let secret = state.objects.secrets.get(id).ok_or("a secret is missing")?;
        let hash = Sha256::digest(secret.payload.expose());
        let hash: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        fact!(
            known["sha256"] == *hash && known["name"] == *secret.facts.name,
            "{:<12} {:>5} bytes, SHA-256 {}… matches the original",
            secret.facts.name,
            secret.payload.len(),
            &hash[..16]
        );
    }
    Ok(())
}

/// Returns a change that appends `texts` in one term, starting at index `first`.
fn entries(first: usize, term: u64, texts: &[impl AsRef<str>]) -> Result<Change> {
    let mut change = Change::new();
    for (index, text) in (u64::try_from(first)?..).zip(texts) {
        let id = LogId::new(index, Era::term(term));
        change.push(id, |out| out.extend_from_slice(text.as_ref().as_bytes()))?;
    }
    Ok(change)
}

fn read(store: &Store) -> Result<Vec<SecretBytes>> {
    let mut texts = Vec::new();
    store.read(.., |_, entry| {
        texts.push(SecretBytes::from(entry));
        Ok::<(), Error>(())
    })?;
    Ok(texts)
}

fn files(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.path()));
    Ok(entries.collect::<std::io::Result<_>>()?)
}

fn only_segment(raft: &Path) -> Result<(PathBuf, Vec<u8>)> {
    let files = files(raft)?.into_iter();
    let mut segments = files.filter(|path| path.extension().is_some_and(|ext| ext == "wal"));
    let segment = segments.next().ok_or("no segment")?;
    Ok((segment.clone(), fs::read(segment)?))
}

/// Flips one bit of an entry in the middle of the segment.
fn altered(segment: &[u8]) -> Vec<u8> {
    let mut bytes = segment.to_vec();
    bytes[60_000] ^= 1;
    bytes
}

#[expect(clippy::disallowed_methods, reason = "these files need not be durable")]
fn put(path: &Path, bytes: &[u8]) -> Result<()> {
    Ok(fs::write(path, bytes)?)
}

fn count(dirs: &[&PathBuf], text: &str) -> Result<usize> {
    let mut finds = 0;
    for dir in dirs {
        for file in files(dir)? {
            finds += fs::read(file)?.windows(text.len()).filter(|w| *w == text.as_bytes()).count();
        }
    }
    Ok(finds)
}

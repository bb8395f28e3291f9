//! A thief who copies the disk of a locked node while it runs.

use std::io::Write;
use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::seal::{Era, LogId};
use nodeseal::secret::SecretBytes;
use nodeseal::store::{Change, Options};
use nodeseal::{Costs, Identity, Keyring, Passphrase, Protector, Store, UnlockKey};

/// Data that must be in no file, in any form that was given to the crate.
fn secrets(key: &UnlockKey) -> Vec<Vec<u8>> {
    let texts = ["the entry of a log", "a vote", "the value of metadata", "a state in a snapshot"];
    let others = ["the node's TLS key", "correct horse battery"];
    let text = key.to_text().as_bytes().to_vec();
    let texts = texts.into_iter().chain(others).map(|text| text.as_bytes().to_vec());
    texts.chain([text]).collect()
}

#[test]
fn a_thief_finds_no_secret_on_the_disk() {
    let disk = SimFs::new();
    let at = |dir: &str| Location::on(Arc::new(disk.clone()), dir);
    let key = UnlockKey::generate().unwrap();
    let [entry, vote, meta, state, tls, phrase, text] = &secrets(&key)[..] else { unreachable!() };
    let me = Identity::new("prod", "m1").unwrap();
    let keyring =
        Keyring::create(at("/keys"), &me, Protector::unlock_key(&key), &[("tls", tls)]).unwrap();
    let phrase = Passphrase::new(SecretBytes::from(&phrase[..])).unwrap();
    keyring.add_passphrase(&phrase, Costs::FLOOR).unwrap();
    let store = Store::create(at("/raft"), &keyring, Options::new("raft")).unwrap();
    let id = LogId::new(1, Era::term(1));
    let mut change = Change::new();
    change.push(id, |out| out.extend_from_slice(entry)).unwrap();
    change.vote(vote).put_meta("name", meta);
    store.apply(change).unwrap();
    let mut snapshot = store.write_snapshot().unwrap();
    snapshot.write_all(state).unwrap();
    store.install(snapshot.finish(id, b"").unwrap(), Change::new()).unwrap();

    let files: Vec<Vec<u8>> = disk.paths().iter().filter_map(|path| disk.read_file(path)).collect();
    let holds = |what: &[u8]| files.iter().any(|file| file.windows(what.len()).any(|w| w == what));
    assert!(holds(b"cluster prod") && holds(b"nodeseal snapshot 1"), "the files are searched");
    for secret in secrets(&key) {
        assert!(!holds(&secret), "{}", String::from_utf8_lossy(&secret));
    }
    assert!(!holds(&text[9..]), "the unlock key without what its text begins with");
}

//! Peer unlock: the slot of `m1`, its shares at `m2` and `m3`, and the messages between them.
//!
//! Both shares are needed. `m1` has restarted once since it gave them away.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use chacha20poly1305::ChaCha20Poly1305;
use chacha20poly1305::aead::{AeadInOut, KeyInit};
use hkdf::Hkdf;
use nodeseal::audit::{Event, Sink};
use nodeseal::id::NodeId;
use nodeseal::keyring::{Order, Way, WayError};
use nodeseal::peers::{self, Holder, Link, Peer, Standing};
use nodeseal::{Keyring, LockPolicy, LockedKeyring, Opened, Protector, UnlockKey};
use serde_json::Value;
use sha2::Sha256;
use tempfile::TempDir;
use x_wing::{DecapsulationKeyRejectNonContrib, TryDecapsulate};

use super::{expected, identity, text, unhex, unlock, unpack, utf8};

const PATIENCE: Duration = Duration::from_secs(600);
const HOLDERS: [&str; 2] = ["m2", "m3"];

/// Counts the shares that holders report as given.
#[derive(Default)]
struct Given(AtomicUsize);

impl Sink for Given {
    fn record(&self, _: &Event) -> nodeseal::Result<()> {
        self.0.fetch_add(1, SeqCst);
        Ok(())
    }
}

struct Managers {
    temp: TempDir,
    expected: Value,
    holders: BTreeMap<&'static str, Holder>,
    given: Arc<Given>,
    alarms: AtomicUsize,
}

impl Link for Managers {
    fn ask(&self, peer: &Peer, message: &[u8]) -> Result<Vec<u8>, WayError> {
        assert_eq!(peer.address, self.expected["holders"][peer.node.as_str()]);
        Ok(self.send(peer.node.as_str(), message))
    }
}

impl Managers {
    /// Starts the holders with the release's key files, or with new ones that hold no share.
    fn start(stored: bool) -> Arc<Self> {
        let (temp, expected) =
            (unpack("964e6d2f/peers/managers.tar.xz"), expected("964e6d2f/peers/managers.json"));
        let given = Arc::new(Given::default());
        let holders = HOLDERS.map(|node| {
            let keyring = if stored {
                unlock(&temp.path().join(node), node, &expected)
            } else {
                let lock = Protector::unlock_key(&UnlockKey::generate().unwrap());
                let dir = temp.path().join(format!("new-{node}"));
                Keyring::create(dir, &identity(node), lock, &[]).unwrap()
            };
            (node, Holder::new(&keyring, given.clone()))
        });
        Arc::new(Self { temp, expected, holders: holders.into(), given, alarms: 0.into() })
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.temp.path().join(name)).unwrap()
    }

    fn send(&self, to: &str, message: &[u8]) -> Vec<u8> {
        let from = NodeId::new("m1").unwrap();
        let answer = self.holders[to].answer(Some(&from), message, |_| Standing::Manager);
        self.alarms.fetch_add(answer.alarm.into(), SeqCst);
        answer.message
    }

    /// Returns the numbers of shares given and of alarms.
    fn counts(&self) -> (usize, usize) {
        (self.given.0.load(SeqCst), self.alarms.load(SeqCst))
    }

    fn locked(&self, link: Arc<dyn Link>) -> (LockedKeyring, Vec<Way>) {
        let opened =
            Keyring::open(self.temp.path().join("m1"), &identity("m1"), LockPolicy::Locked);
        let Opened::Locked(locked) = opened.unwrap() else { panic!("the file is not locked") };
        let way = Way::provider(peers::NAME, peers::asking(&locked, link).unwrap());
        (locked, vec![way.within(PATIENCE)])
    }

    /// Opens the key file of `m1` with the holders' help.
    fn restart(self: &Arc<Self>) -> Keyring {
        let (locked, ways) = self.locked(self.clone());
        let keyring = locked.unlock_any(ways, Order::InTurn).unwrap().keyring;
        assert_eq!(utf8(keyring.attachment("tls-key").unwrap().expose()), self.expected["tls-key"]);
        keyring
    }

    /// Returns the number of holders that report a copy of `m1`.
    fn maintain(&self, keyring: &Keyring, link: Arc<dyn Link>) -> Result<usize, WayError> {
        let peers = HOLDERS.map(|node| Peer {
            node: NodeId::new(node).unwrap(),
            address: text(&self.expected["holders"][node]).to_owned(),
        });
        peers::maintain(keyring, &peers, 2, &link, PATIENCE).map(|copied| copied.len())
    }

    /// Opens a reply to `ask.m2` as a manager of the release does. `peers::asking` cannot, because it
    /// draws its own key.
    fn open_share(&self, reply: &[u8]) -> Vec<u8> {
        const SUITE: &[u8] = b"HPKE\x64\x7a\x00\x01\x00\x03";
        let prefixed = |parts: &[&[u8]]| -> Vec<u8> {
            let len = |part: &[u8]| u64::try_from(part.len()).unwrap().to_le_bytes();
            parts.iter().flat_map(|part| [&len(part), *part].concat()).collect()
        };
        // The format, the tag and the length of 1168.
        let (sent, sealed) = reply.strip_prefix(b"\x01\x02\x90\x09").unwrap().split_at(1120);
        let key: [u8; 32] = unhex(&self.expected["request_key"]).try_into().unwrap();
        let key = DecapsulationKeyRejectNonContrib::from(key);
        let shared = key.try_decapsulate(sent.try_into().unwrap()).unwrap();
        let mut psk = [0; 32];
        let auth = Hkdf::<Sha256>::new(None, &unhex(&self.expected["m2"]["auth"]));
        auth.expand(&prefixed(&[b"nodeseal/v1/psk"]), &mut psk).unwrap();
        let ask = self.read("ask.m2");
        let info = prefixed(&[b"nodeseal/v1/peer", SUITE, &ask[2..ask.len() - 32]]);

        // RFC 9180, section 5.1, in PSK mode.
        let labeled = |label: &[u8], bytes: &[u8]| [b"HPKE-v1", SUITE, label, bytes].concat();
        let hash = |label, bytes| Hkdf::<Sha256>::extract(None, &labeled(label, bytes)).0;
        let context =
            [&[1][..], &hash(b"psk_id_hash", b"peer"), &hash(b"info_hash", &info)].concat();
        let secret = Hkdf::<Sha256>::new(Some(&shared), &labeled(b"secret", &psk));
        let (mut key, mut nonce) = ([0; 32], [0; 12]);
        secret.expand_multi_info(&[&[0, 32], &labeled(b"key", &context)], &mut key).unwrap();
        secret
            .expand_multi_info(&[&[0, 12], &labeled(b"base_nonce", &context)], &mut nonce)
            .unwrap();
        let (mut share, tag) = (sealed[..32].to_vec(), sealed[32..].try_into().unwrap());
        let aead = ChaCha20Poly1305::new(&key.into());
        aead.decrypt_inout_detached(&nonce.into(), &[], share.as_mut_slice().into(), tag).unwrap();
        share
    }
}

#[test]
fn stored_shares_open_the_slot_and_are_replaced() {
    let managers = Managers::start(true);
    let keyring = managers.restart();
    // The holders remember the release's restart, so this one looks like a copy's.
    assert_eq!(managers.counts(), (2, 2));
    assert_eq!(managers.maintain(&keyring, managers.clone()).unwrap(), 2);
    drop(keyring);
    managers.restart();
    assert_eq!(managers.counts(), (4, 2));
}

#[test]
fn a_repeated_request_is_answered_and_not_counted() {
    let managers = Managers::start(true);
    let share = unhex(&managers.expected["m2"]["share"]);
    assert_eq!(managers.open_share(&managers.read("share.reply")), share);
    assert_eq!(managers.open_share(&managers.send("m2", &managers.read("ask.m2"))), share);
    assert_eq!(managers.counts(), (0, 0));
}

#[test]
fn new_holders_follow_the_messages() {
    let managers = Managers::start(false);
    for node in HOLDERS {
        let send = |kind| managers.send(node, &managers.read(&format!("{kind}.{node}")));
        // The sender is a manager of the release, so the replies have to be those that it knows.
        let is_share = |reply: Vec<u8>| reply[..4] == managers.read("share.reply")[..4];
        assert_eq!(send("offer"), managers.read("done.reply"));
        assert!(is_share(send("test")));
        assert_eq!(send("confirm"), managers.read("done.reply"));
        assert!(!is_share(send("test")));
        assert!(is_share(send("ask")));
        assert_eq!(send("confirm"), managers.read("done-once-more.reply"));
    }
    assert_eq!(managers.counts(), (2, 0));
    managers.restart();
}

/// Holders that give the same reply to everything.
struct Always(Vec<u8>);

impl Link for Always {
    fn ask(&self, _: &Peer, _: &[u8]) -> Result<Vec<u8>, WayError> {
        Ok(self.0.clone())
    }
}

#[test]
fn replies_keep_their_meaning() {
    let managers = Managers::start(true);
    let always = |reply| Arc::new(Always(managers.read(reply)));
    let (locked, ways) = managers.locked(always("refused.reply"));
    let tried = locked.unlock_any(ways, Order::InTurn).unwrap_err().tried;
    assert!(matches!(tried[0].opened, Some(Err(WayError::Refused(_)))), "{tried:?}");

    let keyring = managers.restart();
    managers.maintain(&keyring, managers.clone()).unwrap();
    let after = |reply| managers.maintain(&keyring, always(reply));
    let has_slot = || keyring.status().slots.iter().any(|slot| slot.provider.is_some());
    assert_eq!(after("done.reply").unwrap(), 0);
    assert_eq!(after("done-once-more.reply").unwrap(), 2);
    assert_eq!(after("superseded.reply").unwrap(), 2);
    assert!(has_slot());
    assert!(after("missing.reply").is_err());
    assert!(!has_slot());
}

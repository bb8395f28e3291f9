//! The messages between the release's managers and nodes: cards, progress and assignments.

pub(super) mod contents;

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};
use hpke::aead::ChaCha20Poly1305;
use hpke::kdf::HkdfSha256;
use hpke::kem::{Kem, XWing};
use hpke::{Deserializable, OpModeR, OpModeS, PskBundle, Serializable};
use nodeseal::Identity;
use nodeseal::grant::{Assignment, NodeCard, NodeKey, NodeProgress};
use serde_json::Value;

use super::{expected, fixture};

const KEY: [u8; 32] = [8; 32];
/// The release that first sealed version 2.
const SEALED: &str = "5043cca3";

fn read(release: &str, name: &str) -> Vec<u8> {
    std::fs::read(fixture(&format!("{release}/grant/{name}"))).unwrap()
}

/// Reads the messages of one kind from the session's four exchanges.
fn all(release: &str, kind: &str) -> Vec<Vec<u8>> {
    (0..4).map(|n| read(release, &format!("{n}.{kind}"))).collect()
}

fn assignments(encoded: &[Vec<u8>]) -> Value {
    encoded.iter().map(|bytes| contents::assignment(&Assignment::decode(bytes).unwrap())).collect()
}

/// A session in a released format, on another implementation of HPKE.
///
/// An `Inbox` draws its own session id, so none opens stored messages. This type opens them, and
/// then stands in for the release on either side.
struct Session {
    key: <XWing as Kem>::PrivateKey,
    psk: [u8; 32],
    info: Vec<u8>,
}

impl Session {
    fn new(id: &[u8]) -> Self {
        let join = |parts: &[&[u8]]| -> Vec<u8> {
            let framed = |part: &&[u8]| [&(part.len() as u64).to_le_bytes()[..], part].concat();
            parts.iter().flat_map(framed).collect()
        };
        let derive = |from: &[u8], info: &[&[u8]]| {
            let mut key = [0; 32];
            hkdf::Hkdf::<sha2::Sha256>::new(None, from).expand(&join(info), &mut key).unwrap();
            key
        };
        let seed = derive(&KEY, &[b"nodeseal/v1/seed", b"node"]);
        Self {
            key: Deserializable::from_bytes(&seed).unwrap(),
            psk: derive(&derive(&KEY, &[b"nodeseal/v1/auth", b"node"]), &[b"nodeseal/v1/psk"]),
            info: join(&[b"nodeseal/v2/box", b"HPKE\x64\x7a\x00\x01\x00\x03", b"prod", b"w1", id]),
        }
    }

    /// Returns the first eight bytes of message `n`.
    fn head(n: u8) -> [u8; 8] {
        [n, 0, 0, 0, 0, 0, 0, 2]
    }

    fn open(&self, sealed: &[Vec<u8>]) -> Vec<Vec<u8>> {
        let receiver = hpke::setup_receiver::<ChaCha20Poly1305, HkdfSha256, XWing>(
            &OpModeR::Psk(PskBundle::new(&self.psk, b"node").unwrap()),
            &self.key,
            &Deserializable::from_bytes(&sealed[0][8..1128]).unwrap(),
            &self.info,
        )
        .unwrap();
        let mut key = [0; 32];
        receiver.export(b"", &mut key).unwrap();
        let cipher = XChaCha20Poly1305::new(&key.into());
        let open = |(n, message): (u8, &Vec<u8>)| {
            assert_eq!(message[..8], Self::head(n));
            let sealed = &message[if n == 0 { 1128 } else { 8 }..];
            let (nonce, tag) =
                (sealed[..24].try_into().unwrap(), sealed[24..40].try_into().unwrap());
            let mut plain = sealed[40..].to_vec();
            cipher
                .decrypt_inout_detached(nonce, &Self::head(n), (&mut plain[..]).into(), tag)
                .unwrap();
            plain
        };
        (0..).zip(sealed).map(open).collect()
    }

    fn seal(&self, plain: &[Vec<u8>]) -> Vec<Vec<u8>> {
        let (share, sender) = hpke::setup_sender::<ChaCha20Poly1305, HkdfSha256, XWing>(
            &OpModeS::Psk(PskBundle::new(&self.psk, b"node").unwrap()),
            &XWing::sk_to_pk(&self.key),
            &self.info,
        )
        .unwrap();
        let mut share = share.to_bytes().to_vec();
        let mut key = [0; 32];
        sender.export(b"", &mut key).unwrap();
        let cipher = XChaCha20Poly1305::new(&key.into());
        let seal = |(n, plain): (u8, &Vec<u8>)| {
            let (nonce, mut bytes) = ([n; 24].into(), plain.clone());
            let tag =
                cipher.encrypt_inout_detached(&nonce, &Self::head(n), (&mut bytes[..]).into());
            let sealed = [&nonce[..], &tag.unwrap(), &bytes].concat();
            [Self::head(n).to_vec(), std::mem::take(&mut share), sealed].concat()
        };
        (0..).zip(plain).map(seal).collect()
    }
}

fn me() -> Identity {
    Identity::new("prod", "w1").unwrap()
}

#[test]
fn assignments_and_progress_decode() {
    let expected = expected("964e6d2f/grant/session.json");
    assert_eq!(assignments(&all("964e6d2f", "assignment")), expected["assignments"]);
    let progress = |bytes: &Vec<u8>| contents::progress(&NodeProgress::decode(bytes).unwrap());
    assert_eq!(
        all("964e6d2f", "progress").iter().map(progress).collect::<Value>(),
        expected["progress"]
    );
}

#[test]
fn a_node_opens_what_a_released_manager_seals() {
    let plain = Session::new(&read(SEALED, "session")).open(&all(SEALED, "sealed"));
    assert_eq!(plain, all("964e6d2f", "assignment"));

    let mut inbox = NodeKey::from_bytes(&KEY).unwrap().inbox(&me()).unwrap();
    // For another prefix, a released manager may seal version 1.
    assert_eq!(inbox.session()[..4], read(SEALED, "session")[..4]);
    let sealed = Session::new(&inbox.session()).seal(&plain);
    let opened = sealed.iter().map(|message| contents::assignment(&inbox.open(message).unwrap()));
    assert_eq!(opened.collect::<Value>(), expected("964e6d2f/grant/session.json")["assignments"]);
}

#[test]
fn a_node_refuses_version_1() {
    let mut inbox = NodeKey::from_bytes(&KEY).unwrap().inbox(&me()).unwrap();
    let refused = inbox.open(&read("964e6d2f", "0.sealed"));
    assert!(matches!(refused, Err(nodeseal::Error::Unsupported { .. })), "{refused:?}");
}

#[test]
fn a_manager_seals_for_the_card_and_session_of_a_released_node() {
    let (card, id) =
        (NodeCard::from_bytes(&read("964e6d2f", "card")).unwrap(), read(SEALED, "session"));
    let mut outbox = card.outbox_v2(&me(), id[..].try_into().unwrap()).unwrap();
    assert!(NodeKey::from_bytes(&KEY).unwrap().card().is_for(&outbox));
    let seal = |bytes: &Vec<u8>| outbox.seal(&Assignment::decode(bytes).unwrap()).unwrap();
    let sealed: Vec<_> = all("964e6d2f", "assignment").iter().map(seal).collect();
    let opened = assignments(&Session::new(&id).open(&sealed));
    assert_eq!(opened, expected("964e6d2f/grant/session.json")["assignments"]);
}

#[cfg(all(feature = "delivery", target_os = "linux"))]
#[test]
fn a_node_follows_the_assignments_and_resumes_from_stored_progress() {
    use nodeseal::delivery::{Assigned, DeliveryError};

    let node = || nodeseal::id::NodeId::new("w1").unwrap();
    let (expected, sent) = (expected("964e6d2f/grant/session.json"), all("964e6d2f", "assignment"));
    let mut assigned = Assigned::new(node());
    for (n, bytes) in sent.iter().enumerate() {
        assert_eq!(contents::progress(&assigned.progress()), expected["progress"][n]);
        assigned.take(Assignment::decode(bytes).unwrap()).unwrap();
    }

    let mut resumed =
        Assigned::resume(node(), &NodeProgress::decode(&read("964e6d2f", "3.progress")).unwrap());
    let older = resumed.take(Assignment::decode(&sent[0]).unwrap());
    assert!(matches!(older, Err(DeliveryError::Stale { .. })), "{older:?}");
    resumed.take(Assignment::decode(&sent[3]).unwrap()).unwrap();
    assert_eq!(resumed.progress(), assigned.progress());
}

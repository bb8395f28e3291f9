//! Tests of sealed assignments and their sessions.

use ::hpke::aead::ChaCha20Poly1305;
use ::hpke::kdf::HkdfSha256;
use ::hpke::kem::{Kem, XWing};
use ::hpke::{Deserializable, OpModeR, PskBundle};
use chacha20poly1305::XChaCha20Poly1305;
use chacha20poly1305::aead::{AeadInOut, KeyInit};

use super::*;
use crate::grant::{NodeCard, NodeKey, Position, Scope};

fn me(cluster: &str, node: &str) -> Identity {
    Identity::new(cluster, node).unwrap()
}

fn key(n: u8) -> NodeKey {
    NodeKey::from_bytes(&[n; 32]).unwrap()
}

fn assignment(sequence: u64) -> Assignment {
    let position = Position { sequence, ..Position::default() };
    let node = NodeId::new("w1").unwrap();
    Assignment { node, scope: Scope::Complete, position, changes: vec![] }
}

/// Returns a session with its first three messages.
fn session() -> (Inbox, Outbox, Vec<Vec<u8>>) {
    let inbox = key(1).inbox(&me("prod", "w1")).unwrap();
    let mut outbox = key(1).card().outbox_v2(&me("prod", "w1"), inbox.session()).unwrap();
    assert!(key(1).card().is_for(&outbox) && !key(2).card().is_for(&outbox));
    let sealed = (0..3).map(|n| outbox.seal(&assignment(n)).unwrap()).collect();
    (inbox, outbox, sealed)
}

#[test]
fn a_session_is_opened_in_its_order() {
    let (mut inbox, mut outbox, sealed) = session();
    let plain = assignment(0).encode().len();
    assert_eq!(sealed[0].len(), 8 + 1120 + 40 + plain);
    assert_eq!(sealed[1].len(), 8 + 40 + plain, "the KEM is asked once");
    for (n, message) in (0..).zip(&sealed) {
        for (other, later) in (0..).zip(&sealed) {
            if other != n {
                let refused = inbox.open(later).unwrap_err();
                let order = matches!(refused, Error::OutOfOrder { found, expected } if (found, expected) == (other, n));
                assert!(order, "{refused}");
            }
        }
        assert_eq!(inbox.open(message).unwrap().position.sequence, n);
    }
    let mut other = assignment(3);
    other.node = NodeId::new("w2").unwrap();
    assert!(matches!(outbox.seal(&other), Err(Error::Misuse(_))));
    assert_eq!(inbox.open(&outbox.seal(&assignment(3)).unwrap()).unwrap().position.sequence, 3);
}

#[test]
fn nothing_of_another_session_node_cluster_or_key_opens() {
    let (mut inbox, _, sealed) = session();
    let card = key(1).card();
    for (card, node, session) in [
        (&card, me("prod", "w1"), [7; 16]),
        (&card, me("prod", "w2"), inbox.session()),
        (&card, me("test", "w1"), inbox.session()),
        (&key(2).card(), me("prod", "w1"), inbox.session()),
        // The right public key, without the secret that managers share with the node.
        (&forged(&card), me("prod", "w1"), inbox.session()),
    ] {
        let mut outbox = card.outbox_v2(&node, session).unwrap();
        outbox.node = NodeId::new("w1").unwrap();
        let foreign = outbox.seal(&assignment(9)).unwrap();
        assert!(matches!(inbox.open(&foreign), Err(Error::Unauthentic)));
    }
    // None of these ended the session.
    inbox.open(&sealed[0]).unwrap();
    // A manager that set up the same session again is noticed: the node begins another one.
    let mut again = card.outbox_v2(&me("prod", "w1"), inbox.session()).unwrap();
    assert!(matches!(
        inbox.open(&again.seal(&assignment(9)).unwrap()),
        Err(Error::OutOfOrder { .. })
    ));
    let second = again.seal(&assignment(10)).unwrap();
    assert!(matches!(inbox.open(&second), Err(Error::Unauthentic)));
}

#[test]
fn a_message_of_another_version_is_refused_and_the_session_continues() {
    let (mut inbox, _, sealed) = session();
    for (n, sealed) in (0..).zip(sealed) {
        for version in [0, 1, 3] {
            let relabeled = [&sealed[..7], &[version], &sealed[8..]].concat();
            assert!(matches!(inbox.open(&relabeled), Err(Error::Unsupported { .. })));
        }
        assert_eq!(inbox.open(&sealed).unwrap().position.sequence, n);
    }
}

fn forged(card: &NodeCard) -> NodeCard {
    let mut bytes = card.to_bytes();
    bytes.expose_mut()[1216] ^= 1;
    NodeCard::from_bytes(bytes.expose()).unwrap()
}

#[test]
fn an_altered_or_cut_message_does_not_open() {
    let (mut inbox, _, sealed) = session();
    for message in &sealed[..2] {
        for at in (0..message.len()).filter(|at| at % 61 == 0 || *at < 9 || at + 17 > message.len())
        {
            let mut altered = message.clone();
            altered[at] ^= 1;
            assert!(inbox.open(&altered).is_err(), "byte {at}");
            assert!(inbox.open(&message[..at]).is_err(), "cut to {at}");
        }
        inbox.open(message).unwrap();
    }
}

#[test]
fn a_card_has_one_form_and_tells_nothing() {
    let card = key(1).card();
    let bytes = card.to_bytes();
    assert_eq!(bytes.len(), 1248);
    assert_eq!(NodeCard::from_bytes(bytes.expose()).unwrap().to_bytes().expose(), bytes.expose());
    assert!(NodeCard::from_bytes(&bytes.expose()[1..]).is_err());
    // X25519's half is zero: everybody would know its secret.
    let mut low_order = bytes.expose().to_vec();
    low_order[1184..1216].fill(0);
    assert!(NodeCard::from_bytes(&low_order).is_err());
    assert!(NodeKey::from_bytes(&[1; 31]).is_err());
    assert_eq!(format!("{card:?} {:?}", key(1)), "NodeCard(..) NodeKey(..)");
}

/// The crate `hpke`, and the derivations as `docs/formats.md` says them.
#[test]
fn an_independent_implementation_opens_the_messages() {
    let (inbox, _, sealed) = session();
    let node = hkdf::encode(&[b"node"]);
    let derive = |ikm: &[u8], label: &str, context: &[u8]| {
        let info = [&hkdf::encode(&[format!("nodeseal/v1/{label}").as_bytes()]), context].concat();
        let mut out = [0; 32];
        ::hkdf::Hkdf::<sha2::Sha256>::new(None, ikm).expand(&info, &mut out).unwrap();
        out
    };
    let psk = derive(&derive(&[1; 32], "auth", &node), "psk", b"");
    let seed = derive(&[1; 32], "seed", &node);
    let suite = b"HPKE\x64\x7a\x00\x01\x00\x03";
    let info = hkdf::encode(&[b"nodeseal/v2/box", suite, b"prod", b"w1", &inbox.session()]);
    let theirs = ::hpke::setup_receiver::<ChaCha20Poly1305, HkdfSha256, XWing>(
        &OpModeR::Psk(PskBundle::new(&psk, b"node").unwrap()),
        &<XWing as Kem>::PrivateKey::from_bytes(&seed).unwrap(),
        &<XWing as Kem>::EncappedKey::from_bytes(&sealed[0][8..1128]).unwrap(),
        &info,
    )
    .unwrap();
    let mut exported = [0; 32];
    theirs.export(b"", &mut exported).unwrap();
    let cipher = XChaCha20Poly1305::new(&exported.into());
    for (n, (message, front)) in (0u64..).zip(sealed.iter().zip([1128, 8, 8])) {
        let head = (n | 2 << 56).to_le_bytes();
        assert_eq!(message[..8], head);
        let nonce = message[front..][..24].try_into().unwrap();
        let tag = message[front + 24..][..16].try_into().unwrap();
        let mut plain = message[front + 40..].to_vec();
        cipher.decrypt_inout_detached(nonce, &head, plain.as_mut_slice().into(), tag).unwrap();
        assert_eq!(plain, assignment(n).encode().expose());
    }
}

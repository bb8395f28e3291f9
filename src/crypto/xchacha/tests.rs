//! Tests of XChaCha20-Poly1305.

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};

use super::*;
use crate::crypto::kernel::{Kernel, force};
use crate::crypto::testing::{Sealer, cases, pattern, run};

const VECTORS: &str = include_str!("../../../tests/data/vectors/xchacha20poly1305.txt");

struct XChaCha {
    key: [u8; KEY_LEN],
    aad: &'static [u8],
}

impl Sealer for XChaCha {
    const HEAD: usize = 0;
    const OVERHEAD: usize = OVERHEAD;

    fn seal(&self, plain: &[u8]) -> Vec<u8> {
        let mut message = [&[0; OVERHEAD], plain].concat();
        seal(&self.key, self.aad, &mut message).unwrap();
        message
    }

    fn open<'a>(&self, sealed: &'a mut [u8]) -> Result<&'a [u8]> {
        open(&self.key, self.aad, sealed).map(|plain| &*plain)
    }
}

/// `seal` draws its nonce, so what others made is opened, valid or not.
#[test]
fn published_messages_open() {
    for case in cases(VECTORS, 307) {
        let parts = [case.bytes("nonce"), case.bytes("tag"), case.bytes("cipher")];
        let message = parts.concat();
        let authentic = is_authentic(&case.array("key"), &case.bytes("aad"), &message);
        assert_eq!(authentic, case.yes("valid"));
        for open in [open, cold::open] {
            let mut message = message.clone();
            match open(&case.array("key"), &case.bytes("aad"), &mut message) {
                Ok(plain) => {
                    assert!(case.yes("valid"));
                    assert_eq!(plain, case.bytes("plain"));
                }
                Err(Error::Unauthentic) => {
                    assert!(!case.yes("valid"));
                    assert_eq!(message, parts.concat());
                }
                Err(error) => panic!("{error}"),
            }
        }
    }
}

#[test]
fn hot_and_cold_open_each_others_messages() {
    for plain in [0, 1, 64, 300, 1100].map(pattern) {
        let (key, mut in_place) = ([7; KEY_LEN], [&[0; OVERHEAD], &*plain].concat());
        cold::seal(&key, b"aad", &mut in_place).unwrap();
        let copies = [seal_to, cold::seal_to].map(|seal| seal(&key, b"aad", b"", &plain).unwrap());
        for sealed in copies.iter().chain([&in_place]) {
            for open in [open_from, cold::open_from] {
                assert_eq!(open(&key, b"aad", sealed).unwrap().expose(), plain);
                assert!(matches!(open(&key, b"aae", sealed), Err(Error::Unauthentic)));
            }
        }
    }
}

#[test]
#[cfg(not(nodeseal_kernel = "rustcrypto"))]
fn key_files_and_headers_do_not_pass_through_our_own_cipher() {
    use std::io::Cursor;

    use crate::seal::LogId;
    use crate::{DataKeys, Identity, Keyring, Protector, UnlockKey};

    let (dir, key) = (tempfile::tempdir().unwrap(), UnlockKey::generate().unwrap());
    let (path, me) = (dir.path().join("keys"), Identity::new("prod", "m1").unwrap());
    drop(Keyring::create(&path, &me, Protector::unlock_key(&key), &[]).unwrap());
    let keyring = Keyring::unlock(&path, &me, &key).unwrap();
    let (streams, mut stream) = (keyring.keyspace("app").unwrap().streams(), Vec::new());
    let writer = streams.create("s", Cursor::new(&mut stream)).unwrap();
    writer.finish(LogId::START, b"").unwrap().1.durable();
    streams.open("s", Cursor::new(&stream)).unwrap().verify().unwrap();

    let stored = DataKeys::create("prod", &["rows", "state@m1"], &key).unwrap();
    let keys = DataKeys::unlock(&stored, "prod", &key).unwrap();
    let mut sent = Vec::new();
    keys.seal_stream("state@m1", &mut sent, |_| Ok(())).unwrap();
    keys.open_stream("state@m1", &*sent, |_| Ok(())).unwrap();
    assert_eq!(own::STREAMS.get(), 0);

    keys.open("rows", "row", &keys.seal("rows", "row", b"value").unwrap()).unwrap();
    assert_eq!(own::STREAMS.get(), 2);
}

#[test]
#[cfg(all(feature = "cluster", not(nodeseal_kernel = "rustcrypto")))]
fn assignments_and_tenants_do_not_pass_through_our_own_cipher() {
    use crate::data_keys::{KeyChange, Resealer};
    use crate::grant::{Assignment, NodeKey, Position, Scope};
    use crate::{DataKeys, Identity, UnlockKey};

    let (node, me) = (NodeKey::generate().unwrap(), Identity::new("prod", "w1").unwrap());
    let mut inbox = node.inbox(&me).unwrap();
    let mut outbox = node.card().outbox_v2(&me, inbox.session()).unwrap();
    let sent = Assignment::new(me.node_id().clone(), Scope::Complete, Position::default(), vec![]);
    assert_eq!(inbox.open(&outbox.seal(&sent).unwrap()).unwrap().node, sent.node);

    let key = UnlockKey::generate().unwrap();
    let stored = DataKeys::create("prod", &["tenants"], &key).unwrap();
    let keys = DataKeys::unlock(&stored, "prod", &key).unwrap();
    let row = keys.create_tenant(&stored, "tenants", "old").unwrap();
    let row = keys.rebind(("tenants", "old"), ("tenants", "new"), &row).unwrap();
    let stored = keys.change(&stored, KeyChange::Rotate).unwrap();
    let keys = DataKeys::unlock(&stored, "prod", &key).unwrap();
    let mut resealer = Resealer::new("tenants");
    let swap = |_: &[u8], new: &[u8]| keys.tenant("tenants", "new", new).map(|_| true);
    resealer.value(&keys, "new", &row, swap).unwrap();
    assert_eq!((resealer.replaced, own::STREAMS.get()), (1, 0));
}

/// Every length up to two of the widest passes and a block, those around 16 KiB, and two longer ones.
#[test]
fn every_kernel_agrees_with_the_chacha20poly1305_crate() {
    for len in (0..=4160).chain(16_367..=16_417).chain([65_536, 70_001]) {
        for kernel in Kernel::available() {
            let aad = [0, 1, 15, 16, 17, 48, 1100][len % 7];
            force::on(kernel, || agrees(&pattern(aad), &pattern(len)));
        }
    }
}

fn agrees(aad: &[u8], plain: &[u8]) {
    let (key, what) = ([7; KEY_LEN], (Kernel::current(), aad.len(), plain.len()));
    let mut sealed = seal_to(&key, aad, b"head", plain).unwrap();
    let (head, message) = sealed.split_at_mut(4);
    let (nonce, mut text) = (*message.first_chunk::<NONCE_LEN>().unwrap(), plain.to_vec());
    let tag = XChaCha20Poly1305::new(&key.into())
        .encrypt_inout_detached(&nonce.into(), aad, text.as_mut_slice().into())
        .unwrap();
    assert!(head == b"head" && *message == [&nonce[..], &tag, &text].concat(), "{what:?}");
    assert!(open_from(&key, aad, message).unwrap().expose() == plain, "{what:?}");
    message[message.len() - 1] ^= 1;
    assert!(matches!(open_from(&key, aad, message), Err(Error::Unauthentic)), "{what:?}");
}

#[test]
fn the_chacha20poly1305_crate_opens_each_message_of_a_batch() {
    let (key, texts) = ([7; KEY_LEN], [0, 1, 64, 192, 193, 1100, 20_000, 5].map(pattern));
    let messages = texts.each_ref().map(|text| [&text[..text.len() % 50], b"head", text]);
    for kernel in Kernel::available() {
        let sealed = force::on(kernel, || seal_all(&key, &messages)).unwrap();
        assert_eq!(sealed.len(), messages.len());
        for (sealed, [aad, head, text]) in sealed.iter().zip(messages) {
            let opened = cold::open_from(&key, aad, sealed.strip_prefix(head).unwrap());
            assert!(opened.unwrap().expose() == text, "{kernel:?}, {}", text.len());
        }
    }
}

#[test]
fn counting_never_reaches_the_prefix_of_a_nonce() {
    assert_eq!(counted([255; NONCE_LEN], 3)[..], [&[255; 16][..], &2_u64.to_le_bytes()].concat());
}

#[test]
fn a_message_without_a_whole_tag_is_corrupted() {
    for len in 0..OVERHEAD {
        assert!(matches!(
            open_from(&[7; KEY_LEN], b"", &pattern(len)),
            Err(Error::Corrupted { .. })
        ));
    }
}

#[test]
fn only_what_was_sealed_opens() {
    let sealer = XChaCha { key: [7; KEY_LEN], aad: b"context" };
    run(&sealer, &XChaCha { key: [8; KEY_LEN], ..sealer });
    run(&sealer, &XChaCha { aad: b"contexu", ..sealer });
    run(&XChaCha { aad: b"", ..sealer }, &sealer);
}

#[test]
fn every_message_has_a_nonce_of_its_own() {
    let sealer = XChaCha { key: [7; KEY_LEN], aad: b"" };
    let nonces: std::collections::HashSet<_> =
        (0..100).map(|_| sealer.seal(&pattern(1))[..NONCE_LEN].to_vec()).collect();
    assert_eq!(nonces.len(), 100);
}

#[test]
fn a_seal_is_repeated_for_its_own_plaintext_alone() {
    let sealed = |key, plain: &[u8]| {
        let mut message = [&[0; OVERHEAD], plain].concat();
        seal(&[key; 32], b"aad", &mut message).unwrap();
        message
    };
    for len in 8..600 {
        let (plain, new) = (vec![7; len], sealed(2, &vec![7; len]));
        let again = |key, aad: &[u8], mut message: Vec<u8>| {
            let right =
                repeat([&[1; 32], &[key; 32]], aad, new.first_chunk().unwrap(), &mut message);
            assert!(if right { message == new } else { message[OVERHEAD..] == vec![0; len] });
            right
        };
        assert!(again(2, b"aad", sealed(1, &plain)));
        assert!(!again(3, b"aad", sealed(1, &plain)) && !again(2, b"aad", sealed(3, &plain)));
        assert!(!again(2, b"", sealed(1, &plain)) && !again(2, b"aad", sealed(1, &vec![8; len])));
    }
}

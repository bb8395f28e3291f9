//! Looks for secrets in the dead stack below a finished call, which the kernel shows without any
//! unsafe code.

use std::collections::HashSet;
use std::hint::black_box;

#[cfg(not(nodeseal_kernel = "rustcrypto"))]
pub(crate) use self::depth::used_by;
use self::depth::{DEPTH, GAP, PART, RETURN, left_below, message, stack_after};
use super::*;
use crate::crypto::kernel::{Kernel, force};
use crate::crypto::testing::pattern;
use crate::crypto::{
    argon2id, hkdf, hmac, hpke, secretbox, sha256, shamir, x25519, xchacha, xwing,
};
use crate::secret::SecretKey;

mod depth;

/// Returns the depths below the caller at which any eight consecutive bytes of `secrets` are found.
fn residue(secrets: &[&[u8]], call: impl FnOnce() + Send) -> Vec<usize> {
    depths(&dead_stack(call), secrets)
}

/// Returns the dead stack that `call` leaves, for secrets that are known only after it.
pub(crate) fn dead_stack(call: impl FnOnce() + Send) -> Vec<u8> {
    // A new thread may get the stack of one that ended.
    stack_after(DEPTH, zeroize_stack::<{ DEPTH + GAP }>, call)
}

/// Returns the depths in `stack` at which any eight consecutive bytes of `secrets` are found.
pub(crate) fn depths(stack: &[u8], secrets: &[&[u8]]) -> Vec<usize> {
    let windows: HashSet<_> = secrets.iter().flat_map(|secret| secret.windows(8)).collect();
    // Most of the stack is zeros, and searching them byte by byte would take minutes in all.
    let has_zeros = windows.contains(&[0; 8][..]);
    let mut found = Vec::new();
    for start in (0..stack.len()).step_by(PART) {
        let part = &stack[start..stack.len().min(start + PART + 7)];
        if has_zeros || part != [0; PART + 7] {
            let places = (start..).zip(part.windows(8)).filter(|(_, it)| windows.contains(it));
            found.extend(places.map(|(at, _)| (DEPTH - at).saturating_sub(GAP)));
        }
    }
    found
}

#[test]
fn a_secret_is_found_across_parts_and_at_the_end() {
    let secret = [0, 0, 0, 0, 0, 0, 0, 1];
    for at in (PART - 8..=PART).chain([4 * PART - 8]) {
        let mut stack = [0; 4 * PART];
        stack[at..][..8].copy_from_slice(&secret);
        assert_eq!(depths(&stack, &[&secret]), [DEPTH - at - GAP]);
    }
}

#[track_caller]
pub(crate) fn assert_none(secrets: &[&[u8]], call: impl FnOnce() + Send) {
    let mut found = residue(secrets, call);
    found.sort_unstable();
    assert!(found.is_empty(), "{} places, {:?} to {:?}", found.len(), found.first(), found.last());
}

pub(crate) fn key() -> SecretKey {
    let bytes = pattern(64);
    SecretKey::init(|key| key.copy_from_slice(&bytes[32..]))
}

#[inline(never)]
fn leave_a_copy(key: &SecretKey) {
    black_box(*key.expose());
}

#[test]
fn a_copy_is_found_unless_it_is_wiped() {
    let key = key();
    assert!(!residue(&[key.expose()], || leave_a_copy(&key)).is_empty());
    assert_none(&[key.expose()], || wiped::<1024, _>(|| leave_a_copy(&key)));
}

#[test]
fn secretbox_leaves_nothing() {
    for kernel in Kernel::available() {
        // Nothing at all has a tag that is half the authenticator's key.
        for len in [1, 64, 96, 224, 300, 352, 480, 481, 700, 1100, 3000, 8192, 8193, 20_000] {
            leaves_nothing(kernel, len);
        }
    }
}

fn leaves_nothing(kernel: Kernel, len: usize) {
    let key = key();
    let nonce = [3; secretbox::NONCE_LEN];
    let mut subkey = secretbox::Subkey::default();
    subkey.set(key.expose(), &[3; secretbox::PREFIX_LEN]);
    let suffix = [3; secretbox::SUFFIX_LEN];
    let (mut data, mut tag) = (pattern(len), [0; 16]);
    // The stream, and before it the authenticator's key.
    let mut stream = vec![0; 32 + len];
    secretbox::tests::keystream(&subkey, &suffix, &mut stream);
    let mut secrets: Vec<&[u8]> = vec![key.expose(), subkey.as_key()];
    secrets.extend(stream.chunks_exact(16).take(8));
    secrets.extend(stream.chunks_exact(16).rev().take(8));
    let check = |call: &mut (dyn FnMut() + Send)| {
        // The forced kernel is the thread's.
        assert_none(&secrets, || force::on(kernel, call));
    };
    check(&mut || tag = secretbox::seal(key.expose(), &nonce, &mut data));
    check(&mut || secretbox::open(key.expose(), &nonce, &tag, &mut data).unwrap());
    check(&mut || {
        assert!(secretbox::open(key.expose(), &nonce, &tag, &mut data).is_err());
    });
    check(&mut || tag = subkey.seal(&suffix, &mut data));
    check(&mut || subkey.open(&suffix, &tag, &mut data).unwrap());

    let mut sealed = vec![vec![9; 16 + len]; 5];
    let mut messages: Vec<_> = (0..).zip(&mut sealed).map(message).collect();
    check(&mut || subkey.seal_many(&mut messages));
    check(&mut || subkey.open_many(&mut messages));
    check(&mut || subkey.open_many(&mut messages));
}

#[test]
fn xchacha_leaves_nothing() {
    let key = key();
    let mut message = pattern(400);
    for seal in [xchacha::seal, xchacha::cold::seal] {
        for open in [xchacha::open, xchacha::cold::open] {
            assert_none(&[key.expose()], || seal(key.expose(), b"aad", &mut message).unwrap());
            assert_none(&[key.expose()], || _ = open(key.expose(), b"aad", &mut message).unwrap());
            assert_none(&[key.expose()], || {
                assert!(open(key.expose(), b"aad", &mut message).is_err());
            });
        }
    }
}

/// A length for each way of XChaCha20-Poly1305.
const XCHACHA_LENGTHS: [usize; 8] = [100, 200, 360, 400, 700, 1100, 3000, 20_000];

#[test]
fn xchacha_leaves_nothing_of_its_stream() {
    for kernel in Kernel::available() {
        for len in XCHACHA_LENGTHS {
            leaves_no_stream(kernel, len);
        }
    }
}

fn leaves_no_stream(kernel: Kernel, len: usize) {
    use chacha20::cipher::{KeyIvInit, StreamCipher};

    let (key, mut old, mut new) = (key(), pattern(len), pattern(len));
    xchacha::seal(key.expose(), b"", &mut old).unwrap();
    let sealed =
        dead_stack(|| force::on(kernel, || xchacha::seal(key.expose(), b"", &mut new).unwrap()));
    let [old_stream, new_stream] = [&old, &new].map(|message| {
        // The last pass goes beyond the text.
        let (nonce, mut stream) = (message.first_chunk::<24>().unwrap(), vec![0; len + 2048]);
        chacha20::XChaCha20::new(key.expose().into(), nonce.into()).apply_keystream(&mut stream);
        stream
    });
    assert_eq!(depths(&sealed, &[&new_stream]), [0; 0]);
    assert_none(&[key.expose(), &old_stream, &new_stream], || {
        force::on(kernel, || {
            assert!(xchacha::repeat([key.expose(); 2], b"", new.first_chunk().unwrap(), &mut old));
            xchacha::open(key.expose(), b"", &mut new).unwrap();
        });
    });
}

#[test]
fn a_batch_of_xchacha_leaves_neither_its_subkey_nor_a_stream() {
    use chacha20::cipher::{KeyIvInit, StreamCipher};

    for (kernel, len) in Kernel::available().flat_map(|it| XCHACHA_LENGTHS.map(|len| (it, len))) {
        let (key, text, mut sealed) = (key(), pattern(len), Vec::new());
        let seal = || xchacha::seal_all(key.expose(), &[[&[][..], b"", &text]; 2]).unwrap();
        let stack = dead_stack(|| sealed = force::on(kernel, seal));
        for message in [&sealed[0], &sealed[1]] {
            let (prefix, nonce) =
                (message.first_chunk::<16>().unwrap(), message.first_chunk::<24>().unwrap());
            let subkey = chacha20::hchacha::<chacha20::R20>(key.expose().into(), prefix.into());
            let mut stream = vec![0; len + 2048];
            chacha20::XChaCha20::new(key.expose().into(), nonce.into())
                .apply_keystream(&mut stream);
            assert_eq!(
                depths(&stack, &[key.expose(), &subkey, &stream]),
                [0; 0],
                "{kernel:?}, {len}"
            );
        }
    }
}

/// No search would find the powers of the authenticator's key.
#[test]
fn xchacha_goes_no_deeper_than_it_is_wiped() {
    for (kernel, len) in Kernel::available().flat_map(|it| XCHACHA_LENGTHS.map(|len| (it, len))) {
        let (key, mut message) = ([1; 32], pattern(len));
        let check = |call: &mut (dyn FnMut() + Send)| {
            let left = left_below(|| force::on(kernel, call));
            assert!(left <= RETURN, "{kernel:?}, {len}: {left} bytes too deep");
        };
        check(&mut || xchacha::seal(&key, b"aad", &mut message).unwrap());
        check(&mut || assert!(xchacha::is_authentic(&key, b"aad", &message)));
        let head = *message.first_chunk().unwrap();
        check(&mut || assert!(xchacha::repeat([&key; 2], b"aad", &head, &mut message)));
        check(&mut || _ = xchacha::open(&key, b"aad", &mut message).unwrap());
        check(&mut || xchacha::cold::seal(&key, b"aad", &mut message).unwrap());
        check(&mut || _ = xchacha::cold::open(&key, b"aad", &mut message).unwrap());
        check(&mut || drop(xchacha::seal_all(&key, &[[&b"aad"[..], b"", &message]; 2]).unwrap()));
        check(&mut || xchacha::refill_zeros(&key, &mut message, 8));
    }
}

#[test]
fn hkdf_leaves_nothing() {
    let ikm = key();
    let prk = hkdf::tests::hmac(&[0; 32], &[ikm.expose()]);
    let label = "nodeseal/v1/test";
    let derived = hkdf::derive(ikm.expose(), label, &[b"context"]);
    assert_none(&[ikm.expose(), &prk, derived.expose()], || {
        drop(hkdf::derive(ikm.expose(), label, &[b"context"]));
    });
}

#[test]
fn x25519_leaves_nothing() {
    let scalar = key();
    let mut point = [0; x25519::POINT_LEN];
    point[0] = 9;
    let secret = x25519::shared(&scalar, &point).unwrap();
    assert_none(&[scalar.expose(), secret.expose()], || {
        drop(x25519::shared(&scalar, &point).unwrap());
    });
    assert_none(&[scalar.expose()], || {
        assert!(x25519::shared(&scalar, &[0; x25519::POINT_LEN]).is_err());
    });
}

/// The seeds and secrets of both halves, which the crate's own wiping does not reach.
#[test]
fn xwing_leaves_nothing() {
    let key = key();
    let expanded = expanded(&key);
    let randomness: [u8; 64] = pattern(128)[64..].try_into().unwrap();
    let public = xwing::public(&key);
    let (share, shared) = xwing::encapsulate(&public, &randomness).unwrap();
    assert_none(&[key.expose(), &expanded], || drop(xwing::public(&key)));
    assert_none(&[&randomness, shared.expose()], || {
        drop(xwing::encapsulate(&public, &randomness).unwrap());
    });
    assert_none(&[key.expose(), &expanded, &randomness[..32], shared.expose()], || {
        drop(xwing::decapsulate(&key, &share).unwrap());
    });
    let mut low = share.clone();
    low[1088..].fill(0);
    assert_none(&[key.expose(), &expanded], || assert!(xwing::decapsulate(&key, &low).is_err()));
}

/// `.ci/full builds` also runs this with unoptimized dependencies, and `.ci/full latest` with their newest versions.
#[test]
fn the_other_primitives_go_no_deeper_than_they_are_wiped() {
    let key = key();
    let public = xwing::public(&key);
    let psk = hpke::Psk { key: &key, id: b"psk" };
    let (share, mut sender) = hpke::Sender::new(&public, psk, b"info").unwrap();
    let mut receiver = hpke::Receiver::new(&key, &share, psk, b"info").unwrap();
    let (mut message, costs) = (pattern(700), argon2id::Costs::new(8 << 10, 1, 1).unwrap());
    let check = |name, call: &mut (dyn FnMut() + Send)| {
        let left = left_below(call);
        assert!(left <= RETURN, "{name}: {left} bytes too deep");
    };
    check("sha256", &mut || _ = sha256::digest(&[&message]));
    check("hmac", &mut || _ = hmac::code(&key, &[&message]));
    check("hkdf", &mut || drop(hkdf::derive(key.expose(), "nodeseal/v1/test", &[&message])));
    check("xchacha seal", &mut || xchacha::seal(key.expose(), b"aad", &mut message).unwrap());
    check("xchacha open", &mut || _ = xchacha::open(key.expose(), b"aad", &mut message).unwrap());
    check("hpke seal", &mut || sender.seal(b"aad", &mut message).unwrap());
    check("hpke open", &mut || assert!(receiver.open(b"aad", &mut message).is_ok()));
    check("x25519", &mut || drop(x25519::shared(&key, &[9; 32]).unwrap()));
    check("xwing public", &mut || drop(xwing::public(&key)));
    check("xwing encapsulate", &mut || drop(xwing::encapsulate(&public, &[7; 64]).unwrap()));
    check("xwing decapsulate", &mut || drop(xwing::decapsulate(&key, &share).unwrap()));
    check("argon2id", &mut || drop(argon2id::derive(&message, &[1; 16], costs).unwrap()));
    // Its partial products are as good as a share, and no search for the key would find them.
    check("shamir split", &mut || drop(shamir::split(&key, 2, 3).unwrap()));
    check("shamir combine", &mut || drop(shamir::combine(&[(1, &key), (2, &key)])));
}

/// SHAKE256 of an X-Wing key: ML-KEM's two seeds, and X25519's scalar.
fn expanded(key: &SecretKey) -> [u8; 96] {
    use shake::{ExtendableOutput, Shake256, Update, XofReader};
    let mut shake = Shake256::default();
    shake.update(key.expose());
    let mut expanded = [0; 96];
    shake.finalize_xof().read(&mut expanded);
    expanded
}

#[test]
fn hpke_leaves_nothing() {
    let (recipient, psk_key) = (key(), SecretKey::init(|bytes| bytes.fill(0x5c)));
    let psk = hpke::Psk { key: &psk_key, id: b"psk" };
    let plain = pattern(32);
    let mut sealed = [&plain[..], &[0; 16]].concat();
    let public = xwing::public(&recipient);
    let mut sent = None;
    assert_none(&[psk_key.expose()], || {
        let (share, mut sender) = hpke::Sender::new(&public, psk, b"info").unwrap();
        sender.seal(b"aad", &mut sealed).unwrap();
        sent = Some(share);
    });
    let share = sent.unwrap();
    let shared = xwing::decapsulate(&recipient, &share).unwrap();
    for wrong in [true, false] {
        assert_none(&[recipient.expose(), psk_key.expose(), shared.expose(), &plain], || {
            let mut receiver = hpke::Receiver::new(&recipient, &share, psk, b"info").unwrap();
            let aad: &[u8] = if wrong { b"aae" } else { b"aad" };
            assert_eq!(receiver.open(aad, &mut sealed).is_ok(), !wrong);
        });
    }
}

#[test]
fn argon2id_leaves_nothing() {
    let passphrase = pattern(40);
    let costs = argon2id::Costs::new(8 << 10, 1, 1).unwrap();
    let derived = argon2id::derive(&passphrase, &[1; 16], costs).unwrap();
    assert_none(&[&passphrase, derived.expose()], || {
        drop(argon2id::derive(&passphrase, &[1; 16], costs).unwrap());
    });
}

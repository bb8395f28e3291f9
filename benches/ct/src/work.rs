//! The operations under test: messages and batches, sealed and opened, also with wrong tags; keys wrapped, derived and
//! compared.

use nodeseal::hazmat;
use nodeseal::secret::SecretKey;

/// Something that works with a key and a text, which are secret, and a tag.
pub(crate) struct Work {
    pub(crate) name: &'static str,
    pub(crate) run: fn(&SecretKey, &mut [u8]),
}

const NONCE: [u8; 24] = [9; 24];

/// The box, which every kernel computes in its own way.
pub(crate) const BOXES: &[Work] = &[
    Work { name: "seal", run: |key, text| _ = hazmat::secretbox_seal(key, &NONCE, text) },
    Work { name: "open", run: |key, text| open(key, text, |_| ()) },
    Work {
        name: "open, first byte of the tag wrong",
        run: |key, text| open(key, text, |t| t[0] ^= 1),
    },
    Work {
        name: "open, last byte of the tag wrong",
        run: |key, text| open(key, text, |t| t[15] ^= 1),
    },
    Work { name: "batch of 16", run: |key, text| batch(key, text, 16) },
    Work { name: "batch of 5", run: |key, text| batch(key, text, 5) },
    Work { name: "batch of 3", run: |key, text| batch(key, text, 3) },
    Work { name: "batch of mixed lengths", run: mixed_batch },
];

/// The other operations on secrets, which use no curve.
pub(crate) const OTHERS: &[Work] = &[
    Work { name: "XChaCha20-Poly1305", run: |key, text| xchacha(key, text, None) },
    Work {
        name: "the same, first byte of the tag wrong",
        run: |key, text| xchacha(key, text, Some(24)),
    },
    Work {
        name: "the same, last byte of the tag wrong",
        run: |key, text| xchacha(key, text, Some(39)),
    },
    Work { name: "key file's cipher", run: |key, text| cold(key, text, 0) },
    Work { name: "the same, tag wrong", run: |key, text| cold(key, text, 1) },
    Work { name: "HMAC-SHA256", run: hmac },
    Work { name: "HKDF-SHA256", run: |key, text| _ = hazmat::hkdf_derive(key, text) },
    Work {
        name: "compare",
        run: |key, _| {
            let mut same = key.ct_eq(&SecretKey::init(|bytes| bytes.copy_from_slice(key.expose())));
            public(&mut same);
            assert!(same);
            let mut same = key.ct_eq(&SecretKey::init(|bytes| bytes[31] = 1));
            public(&mut same);
        },
    },
];

/// The operations that use X25519, which take a hundred times as long.
pub(crate) const CURVES: &[Work] = &[
    Work { name: "key file's slot", run: |key, _| slot(key, key, |_| (), Slot::Opens) },
    Work {
        name: "the same, tag wrong",
        run: |key, _| slot(key, key, |w| w[24] ^= 1, Slot::Corrupted),
    },
    Work {
        name: "the same, unlock key wrong",
        run: |key, _| {
            let other = SecretKey::init(|bytes| {
                bytes.copy_from_slice(key.expose());
                bytes[31] ^= 1;
            });
            slot(key, &other, |_| (), Slot::Foreign);
        },
    },
];

fn open(key: &SecretKey, text: &mut [u8], alter: fn(&mut [u8; 16])) {
    let mut tag = hazmat::secretbox_seal(key, &NONCE, text);
    let right = tag;
    alter(&mut tag);
    // Stored bytes are public, and so is the validity of a tag.
    crate::memcheck::defined(&mut tag);
    crate::memcheck::defined(text);
    let mut altered = right != tag;
    public(&mut altered);
    assert_eq!(hazmat::secretbox_open(key, &NONCE, &tag, text).is_ok(), !altered);
}

/// The text as so many messages.
fn batch(key: &SecretKey, text: &mut [u8], count: usize) {
    let len = text.len() / count;
    if len >= 16 {
        seal_and_open(key, text.chunks_exact_mut(len));
    }
}

fn mixed_batch(key: &SecretKey, mut text: &mut [u8]) {
    let lengths = [16, 300, 49, 17, 130, 600, 80].into_iter().cycle();
    seal_and_open(key, lengths.map_while(|len| text.split_off_mut(..len)));
}

/// Every third message is damaged before it is opened.
fn seal_and_open<'a>(key: &SecretKey, messages: impl Iterator<Item = &'a mut [u8]>) {
    let mut messages: Vec<_> = (0..).map(u64::to_le_bytes).zip(messages).collect();
    hazmat::secretbox_batch(key, &[7; 16], &mut messages, hazmat::BatchOperation::Seal);
    for (n, (_, sealed)) in messages.iter_mut().enumerate() {
        crate::memcheck::defined(sealed);
        sealed[n % sealed.len()] ^= u8::from(n % 3 == 0);
    }
    let opened =
        hazmat::secretbox_batch(key, &[7; 16], &mut messages, hazmat::BatchOperation::Open);
    let expected: Vec<_> = (0..messages.len()).map(|n| n % 3 != 0).collect();
    assert_eq!(opened, expected);
}

fn xchacha(key: &SecretKey, text: &[u8], altered: Option<usize>) {
    let mut message = [&[0; 40], text].concat();
    let sealed = hazmat::xchacha_seal(key, b"aad", &mut message);
    assert!(sealed.is_ok());
    if let Some(byte) = altered {
        message[byte] ^= 1;
    }
    assert_eq!(hazmat::xchacha_open(key, b"aad", &mut message).is_ok(), altered.is_none());
}

/// The same cipher from the `chacha20poly1305` crate. `damage` is XORed into the tag.
fn cold(key: &SecretKey, text: &[u8], damage: u8) {
    let mut message = [&[0; 40], text].concat();
    assert!(hazmat::xchacha_cold_seal(key, b"aad", &mut message).is_ok());
    message[24] ^= damage;
    assert_eq!(hazmat::xchacha_cold_open(key, b"aad", &message).is_ok(), damage == 0);
}

#[derive(Debug, PartialEq)]
enum Slot {
    Opens,
    Corrupted,
    Foreign,
}

/// Wraps a key for an unlock key, and unwraps it with another one.
fn slot(key: &SecretKey, other: &SecretKey, alter: fn(&mut [u8]), expected: Slot) {
    let found = match hazmat::wrap_unwrap(key, key, alter, other) {
        Ok(Some(_)) => Slot::Opens,
        Ok(None) => Slot::Foreign,
        Err(_) => Slot::Corrupted,
    };
    assert_eq!(found, expected);
}

fn hmac(key: &SecretKey, text: &mut [u8]) {
    let mut code = hazmat::hmac_code(key, text);
    assert!(hazmat::hmac_is_code(key, text, &code));
    code[31] ^= 1;
    assert!(!hazmat::hmac_is_code(key, text, &code));
}

/// Says that a bit is not secret.
fn public(bit: &mut bool) {
    crate::memcheck::defined(core::slice::from_mut(std::hint::black_box(bit)));
}

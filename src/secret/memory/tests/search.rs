//! Searches images of memory for pieces of secrets.

use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use chacha20::cipher::consts::U10;
use chacha20::cipher::{KeyIvInit, StreamCipher};
use shake::{ExtendableOutput, Shake256};

use super::maps;
use crate::crypto::testing::derived::Use;

/// The length of a piece, in bytes. Eight random bytes appear nowhere by chance.
const PIECE: usize = 8;

/// Every piece of every secret, at any offset, with the number of its secret.
pub(super) struct Secrets(HashMap<[u8; PIECE], usize>);

impl Secrets {
    pub(super) fn new<'a>(secrets: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut pieces = HashMap::new();
        // Neither is secret: a slot before it is filled, and the constant with which X-Wing checks a recipient.
        for (n, secret) in
            secrets.filter(|secret| *secret != [0; 32] && *secret != [1; 32]).enumerate()
        {
            pieces.extend(
                secret.windows(PIECE).map(|piece| (<[u8; PIECE]>::try_from(piece).unwrap(), n)),
            );
        }
        Self(pieces)
    }

    pub(super) fn len(&self) -> usize {
        self.0.values().collect::<BTreeSet<_>>().len()
    }

    /// Returns the numbers of the secrets of which a piece is in `image`.
    pub(super) fn find(&self, image: &[u8]) -> BTreeSet<usize> {
        let windows = image.windows(PIECE).filter(|window| window[0] | window[1] != 0);
        windows.filter_map(|window| self.0.get(window).copied()).collect()
    }
}

/// Returns the keys that exist while `key` is used: a cipher's subkey and its one-time key for Poly1305, HKDF's
/// pseudorandom key, or X-Wing's seeds for ML-KEM and X25519.
pub(super) fn derive(key: &[u8], used: Use) -> Vec<Vec<u8>> {
    fn one_time(mut cipher: impl StreamCipher) -> Vec<u8> {
        let mut key = vec![0; 32];
        cipher.apply_keystream(&mut key);
        key
    }
    let whole = || key.try_into().unwrap();
    let prefix = |nonce: [u8; 24]| nonce[..16].try_into().unwrap();
    match used {
        Use::Salsa20(nonce) => {
            vec![key.to_vec(), one_time(salsa20::Salsa20::new(whole(), &nonce.into()))]
        }
        Use::XSalsa20(nonce) => vec![
            salsa20::hsalsa::<U10>(whole(), &prefix(nonce)).to_vec(),
            one_time(salsa20::XSalsa20::new(whole(), &nonce.into())),
        ],
        Use::XChaCha20(nonce) => vec![
            chacha20::hchacha::<chacha20::R20>(whole(), &prefix(nonce)).to_vec(),
            one_time(chacha20::XChaCha20::new(whole(), &nonce.into())),
        ],
        Use::Hkdf => vec![hkdf::Hkdf::<sha2::Sha256>::extract(None, key).0.to_vec()],
        Use::XWing => {
            let mut seeds = vec![0; 96];
            Shake256::digest_xof(key, &mut seeds);
            vec![seeds]
        }
    }
}

/// The memory that a process can write to.
#[derive(Default)]
pub(super) struct Image {
    pub(super) guarded: Vec<u8>,
    pub(super) ordinary: Vec<u8>,
}

impl Image {
    pub(super) fn of(pid: u32) -> Self {
        let (memory, mut image) =
            (File::open(format!("/proc/{pid}/mem")).unwrap(), Self::default());
        for mapping in maps::of(pid).iter().filter(|mapping| mapping.has(&["wr"])) {
            let mut bytes = vec![0; mapping.range.len()];
            memory.read_exact_at(&mut bytes, mapping.range.start.try_into().unwrap()).unwrap();
            let is_guarded = mapping.has(&["dd", "wf"]);
            if is_guarded { &mut image.guarded } else { &mut image.ordinary }.extend(bytes);
        }
        image
    }
}

/// Returns the memory in a core file of a 64-bit, little-endian process. Its notes, which hold the registers, are left
/// out.
pub(super) fn core(path: &Path) -> Vec<u8> {
    let file = fs::read(path).unwrap();
    let number =
        |at: usize, len| file[at..][..len].iter().rfold(0, |sum, b| sum << 8 | usize::from(*b));
    let headers = (0..number(56, 2)).map(|n| number(32, 8) + n * number(54, 2));
    let loaded = headers.filter(|header| number(*header, 4) == 1);
    let parts = loaded.map(|header| &file[number(header + 8, 8)..][..number(header + 32, 8)]);
    parts.collect::<Vec<_>>().concat()
}

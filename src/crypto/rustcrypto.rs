//! XSalsa20-Poly1305 from the crates `salsa20` and `poly1305`. With `--cfg nodeseal_kernel="rustcrypto"`, this module
//! takes the place of `kernel`, whose functions are documented there.
//!
//! The crates do not wipe every copy, so the stack is overwritten after each call.

use poly1305::Poly1305;
use poly1305::universal_hash::KeyInit;
use salsa20::cipher::consts::U10;
use salsa20::cipher::{KeyIvInit, StreamCipher};
use salsa20::{Salsa20, hsalsa};

use super::TAG_LEN;
pub(crate) use super::message::Message;
use super::stack::{SHALLOW, wiped};
use super::verdict::equal;

/// The only way to compute the box in this build.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Kernel;

impl Kernel {
    pub(crate) const fn current() -> Self {
        Self
    }

    pub(crate) const fn failed() -> Option<Self> {
        None
    }

    pub(crate) fn available() -> impl Iterator<Item = Self> {
        core::iter::once(Self)
    }

    pub(crate) const fn name(self) -> &'static str {
        "rustcrypto"
    }

    pub(crate) fn reason(self) -> String {
        "the build uses RustCrypto's crates, and has none of nodeseal's kernels".to_owned()
    }

    pub(crate) fn derive(self, key: &[u8; 32], input: &[u8; 16], out: &mut [u8; 32]) {
        wiped::<SHALLOW, _>(|| *out = derived(key, input));
    }

    pub(crate) fn seal(self, key: &[u8; 32], suffix: &[u8; 8], data: &mut [u8]) -> [u8; TAG_LEN] {
        wiped::<SHALLOW, _>(|| seal(key, suffix, data))
    }

    pub(crate) fn open(
        self,
        key: &[u8; 32],
        suffix: &[u8; 8],
        tag: &[u8; TAG_LEN],
        data: &mut [u8],
    ) -> bool {
        wiped::<SHALLOW, _>(|| open(key, suffix, tag, data))
    }

    pub(crate) fn derive_seal(
        self,
        key: &[u8; 32],
        prefix: &[u8; 16],
        suffix: &[u8; 8],
        data: &mut [u8],
    ) -> [u8; TAG_LEN] {
        wiped::<SHALLOW, _>(|| seal(&derived(key, prefix), suffix, data))
    }

    pub(crate) fn derive_open(
        self,
        key: &[u8; 32],
        prefix: &[u8; 16],
        suffix: &[u8; 8],
        tag: &[u8; TAG_LEN],
        data: &mut [u8],
    ) -> bool {
        wiped::<SHALLOW, _>(|| open(&derived(key, prefix), suffix, tag, data))
    }

    pub(crate) fn seal_many(self, key: &[u8; 32], messages: &mut [Message<'_>]) {
        wiped::<SHALLOW, _>(|| {
            for Message { suffix, sealed, right } in messages {
                let parts = sealed.split_first_chunk_mut();
                *right = parts.map(|(tag, data)| *tag = seal(key, suffix, data)).is_some();
            }
        });
    }

    pub(crate) fn open_many(self, key: &[u8; 32], messages: &mut [Message<'_>]) {
        wiped::<SHALLOW, _>(|| {
            for Message { suffix, sealed, right } in messages {
                let parts = sealed.split_first_chunk_mut();
                *right = parts.is_some_and(|(tag, data)| open(key, suffix, tag, data));
            }
        });
    }
}

fn derived(key: &[u8; 32], input: &[u8; 16]) -> [u8; 32] {
    hsalsa::<U10>(key.into(), input.into()).into()
}

/// Returns the authenticator, whose key is the start of `stream`.
fn authenticator(stream: &mut Salsa20) -> Poly1305 {
    let mut key = poly1305::Key::default();
    stream.apply_keystream(&mut key);
    Poly1305::new(&key)
}

fn seal(key: &[u8; 32], suffix: &[u8; 8], data: &mut [u8]) -> [u8; TAG_LEN] {
    let mut stream = Salsa20::new(key.into(), suffix.into());
    let mac = authenticator(&mut stream);
    stream.apply_keystream(data);
    mac.compute_unpadded(data).into()
}

fn open(key: &[u8; 32], suffix: &[u8; 8], tag: &[u8; TAG_LEN], data: &mut [u8]) -> bool {
    let mut stream = Salsa20::new(key.into(), suffix.into());
    let right = equal(tag, authenticator(&mut stream).compute_unpadded(data).into());
    if right {
        stream.apply_keystream(data);
    }
    right
}

/// The override of tests and measurements, which has nothing to choose from.
#[cfg(any(test, nodeseal_kernel = "each", nodeseal_ct, nodeseal_fuzzing))]
pub(crate) mod force {
    pub(crate) fn on<T>(_: super::Kernel, call: impl FnOnce() -> T) -> T {
        call()
    }
}

//! The root of the crate that `.ci/kernels` builds.
#![allow(dead_code, unexpected_cfgs, unused_imports)]

mod crypto {
    const TAG_LEN: usize = 16;
    #[cfg(not(nodeseal_kernel = "rustcrypto"))]
    pub(crate) mod kernel;
    mod message;
    #[cfg(nodeseal_kernel = "rustcrypto")]
    pub(crate) mod rustcrypto;
    mod stack;
    pub(crate) mod testing;
    mod verdict;
    #[cfg(not(nodeseal_kernel = "rustcrypto"))]
    mod xchacha {
        mod aead;
        mod own;
    }
    #[cfg(nodeseal_kernel = "rustcrypto")]
    pub(crate) use rustcrypto as kernel;
}
mod length;

use crypto::kernel::{Kernel, Message};
use crypto::testing::pattern;

/// With this feature, the script removes two rounds from what AVX2 and AVX-512 do for short messages.
#[test]
#[cfg(feature = "planted")]
fn a_planted_fault_brings_the_portable_kernel() {
    let (faulty, current) = (Kernel::available().next().unwrap(), Kernel::current());
    let tag = |kernel: Kernel| kernel.seal(&[1; 32], &[2; 8], &mut pattern(64));
    assert_ne!(tag(faulty), tag(current));
    assert_eq!((current.name(), Kernel::failed()), ("portable", Some(faulty)));
    assert!(current.reason().contains(faulty.name()), "{}", current.reason());
}

/// Only the first call of a process runs it, page faults included.
#[test]
#[ignore = "by hand: .ci/kernels -- --ignored --nocapture"]
fn the_time_of_the_self_test() {
    let start = std::time::Instant::now();
    let (kernel, time) = (Kernel::current(), start.elapsed());
    println!("{}: selected and tested in {time:?}", kernel.name());
}

/// The library's workspace must not depend on this crate, which is unmaintained.
#[test]
#[cfg(feature = "xsalsa20poly1305")]
fn boxes_and_batches_are_those_of_xsalsa20poly1305() {
    use xsalsa20poly1305::aead::{Aead, KeyInit};

    for len in (0..=2048).chain([8191, 65_536, 140_001]) {
        let noise = pattern(len + 56);
        let (plain, rest) = noise.split_at(len);
        let (key, nonce) = rest.split_first_chunk::<32>().unwrap();
        let (prefix, suffix) = (nonce.first_chunk().unwrap(), nonce.last_chunk().unwrap());
        let theirs = xsalsa20poly1305::XSalsa20Poly1305::new(key.into());
        let theirs = theirs.encrypt(nonce.into(), plain).unwrap();
        for kernel in Kernel::available() {
            let mut text = plain.to_vec();
            let tag = kernel.derive_seal(key, prefix, suffix, &mut text);
            assert!([&tag, &*text].concat() == theirs, "{kernel:?} {len}");
            assert!(kernel.derive_open(key, prefix, suffix, &tag, &mut text) && text == plain);

            let (mut subkey, mut sealed) = ([0; 32], [&[0; 16], plain].concat());
            kernel.derive(key, prefix, &mut subkey);
            let mut batch = [Message { suffix: *suffix, sealed: &mut sealed, right: false }];
            kernel.seal_many(&subkey, &mut batch);
            assert!(batch[0].right && batch[0].sealed == theirs, "{kernel:?} {len}");
            kernel.open_many(&subkey, &mut batch);
            assert!(batch[0].right && batch[0].sealed[16..] == *plain, "{kernel:?} {len}");
        }
    }
}

//! The fuzzer's way to each kernel, and to Poly1305 under a key of its choice, which no nonce would give.

use std::sync::LazyLock;

use super::{Kernel, Poly64, TAG_LEN, force};

/// Runs `call` on one of the processor's kernels. Every `number` names one.
pub fn on_kernel<T>(number: u8, call: impl FnOnce() -> T) -> T {
    // Listing the kernels traps into a hypervisor, and yields only the faster form of the portable one.
    static ALL: LazyLock<Vec<Kernel>> = LazyLock::new(|| {
        let portable = [
            Kernel::Portable,
            #[cfg(target_arch = "x86_64")]
            Kernel::Sse2(super::Sse2),
        ];
        Kernel::available().filter(|it| !portable.contains(it)).chain(portable).collect()
    });
    force::on(ALL[usize::from(number) % ALL.len()], call)
}

/// Returns the tag of `text` twice: as a secretbox computes it, and as XChaCha20-Poly1305 does after a block of AAD.
#[must_use]
pub fn poly1305(key: &[u8; 32], text: &[u8]) -> [[u8; TAG_LEN]; 2] {
    let (kernel, mut poly) = (Kernel::current(), Poly64::from_key(key));
    let (blocks, tail) = text.split_at(text.len() & !15);
    let (first, rest) = blocks.split_at(blocks.len().min(16));
    poly.update(first);
    kernel.absorb(&mut poly, rest);
    [kernel.mac(key, text), poly.tag(tail)]
}

/// Returns the tags of up to eight texts, as a batch computes them.
#[must_use]
pub fn poly1305_abreast(keys: &[[u8; 32]; 8], texts: &[&[u8]]) -> [[u8; TAG_LEN]; 8] {
    let mut blocks = [[0; 64]; 8];
    blocks.iter_mut().zip(keys).for_each(|(block, key)| block[..32].copy_from_slice(key));
    Kernel::current().macs(&blocks, texts)
}

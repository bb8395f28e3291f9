//! Declassifies the result of checking a tag, code, commitment or point: anyone can see whether something opens.
//!
//! With `--cfg nodeseal_ct`, each result is reported to the constant-time checker, so that these are the only
//! secret-dependent branches allowed. One result bypasses this module: the tag check inside the `chacha20poly1305`
//! crate, which HPKE and `xchacha::cold` use (`verdicts.supp` of `nodeseal-ct`).

use subtle::ConstantTimeEq;

use super::TAG_LEN;

/// Returns `true` if a tag is the one that was computed. Constant time, until it is known.
#[inline(always)]
pub(super) fn equal(tag: &[u8; TAG_LEN], computed: [u8; TAG_LEN]) -> bool {
    // As words: bytes would be compared one by one.
    let words = tag.as_chunks::<8>().0.iter().zip(computed.as_chunks::<8>().0);
    let difference =
        words.fold(0, |sum, (a, b)| sum | (u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b)));
    public(difference.ct_eq(&0).into())
}

/// Returns `true` if two texts are equal, in time that depends on their length alone. For long ones: as words, not byte
/// by byte.
#[cfg(feature = "cluster")]
pub(crate) fn same(one: &[u8], other: &[u8]) -> bool {
    let ((words, rest), (others, last)) = (one.as_chunks::<8>(), other.as_chunks::<8>());
    let words = words.iter().zip(others);
    let difference =
        words.fold(0, |sum, (a, b)| sum | (u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b)));
    one.len() == other.len() && public((difference.ct_eq(&0) & rest.ct_eq(last)).into())
}

/// Declassifies `right`, so that it may be branched on.
#[inline(always)]
pub(crate) fn public(right: bool) -> bool {
    #[cfg(nodeseal_ct)]
    let right = hook::tell(right);
    right
}

#[cfg(nodeseal_ct)]
pub(crate) mod hook {
    use std::sync::OnceLock;

    static HOOK: OnceLock<fn(&mut bool)> = OnceLock::new();

    pub(crate) fn set(hook: fn(&mut bool)) {
        let _ = HOOK.set(hook);
    }

    pub(super) fn tell(mut right: bool) -> bool {
        if let Some(hook) = HOOK.get() {
            hook(core::hint::black_box(&mut right));
        }
        core::hint::black_box(right)
    }
}

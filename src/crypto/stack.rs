//! Overwrites the stack that a computation with secrets used.
//!
//! The primitives wipe the objects that hold keys, not every copy that moving and spilling them
//! leaves in frames that are gone: hsalsa20's state, HKDF's pseudorandom key, HMAC's padded key,
//! X25519's scalar bits. Their callers run them through [`wiped`]. Best effort: registers, and
//! frames deeper than was allowed for, stay.

use core::hint::black_box;
use core::mem::MaybeUninit;

use zeroize::{optimization_barrier, zeroize_stack};

/// `true` unless this is an ordinary release build. At every other optimization level, fewer calls are inlined and
/// more values are spilled, so callers wipe much more.
pub(crate) const LARGE_FRAMES: bool =
    cfg!(debug_assertions) || option_env!("NODESEAL_OPT_LEVEL_3").is_none();

/// `true` if nothing is optimized, as in Cargo's default debug build. Every temporary value then has its own slot.
pub(crate) const UNOPTIMIZED: bool = option_env!("NODESEAL_OPT_LEVEL_0").is_some();

// These two are for the code of dependencies, whose versions and optimization level the embedder chooses. They allow
// at least 30% more than the deepest call that was measured.
/// The stack that a hash, a MAC, an AEAD or an encoding may use, in bytes.
pub(crate) const SHALLOW: usize = if UNOPTIMIZED {
    96 << 10
} else if LARGE_FRAMES {
    64 << 10
} else {
    9 << 10
};
/// The stack that any other primitive may use, in bytes. ML-KEM takes the most.
pub(crate) const DEEP: usize = if LARGE_FRAMES { 192 << 10 } else { 96 << 10 };

/// Runs `call`, then overwrites `N` bytes of the stack below the caller's frame.
///
/// The return value of `call` is not wiped, so write secrets through a reference instead.
#[inline(always)]
pub(crate) fn wiped<const N: usize, T>(call: impl FnOnce() -> T) -> T {
    wiped_to(N, call)
}

/// Like [`wiped`], for a size known only at run time. It may wipe somewhat more.
#[inline(always)]
pub(crate) fn wiped_to<T>(bytes: usize, call: impl FnOnce() -> T) -> T {
    let mut result = apart(call);
    // In a register, a `bool` shares its word with what was there before, and the overwriting call would save that.
    black_box(&mut result);
    overwrite(bytes);
    result
}

/// The number of bytes that are filled at a time. For more, libc uses `rep stos`, whose startup costs as much as filling
/// a few KiB.
const PIECE: usize = 1536;
/// The most that can be overwritten, in bytes.
const MAX: usize = 192 << 10;

/// Overwrites at least so many bytes of the stack below the caller's frame.
#[inline(always)]
fn overwrite(bytes: usize) {
    debug_assert!(bytes <= MAX);
    match bytes {
        ..=1024 => zeroize_stack::<1024>(),
        1025..=1280 => zeroize_stack::<1280>(),
        1537..=2048 => zeros::<2, 1024>(),
        3073..=3840 => zeros::<3, 1280>(),
        // Unoptimized builds must end up in these three: `zeros` would leave the slots of its temporaries unwritten.
        15_361..=65_536 => zeroize_stack::<65_536>(),
        65_537..=98_304 => zeroize_stack::<98_304>(),
        98_305.. => zeroize_stack::<MAX>(),
        _ => match bytes.div_ceil(PIECE) {
            ..=1 => zeros::<1, PIECE>(),
            2 => zeros::<2, PIECE>(),
            3 => zeros::<3, PIECE>(),
            4 => zeros::<4, PIECE>(),
            5..=6 => zeros::<6, PIECE>(),
            7 => zeros::<7, PIECE>(),
            8 => zeros::<8, PIECE>(),
            9 => zeros::<9, PIECE>(),
            _ => zeros::<10, PIECE>(),
        },
    }
}

/// Writes zeros to one frame. Several smaller frames would not do: the padding between them is never written.
#[inline(never)]
fn zeros<const PIECES: usize, const LEN: usize>() {
    let mut frame = [MaybeUninit::<[u8; LEN]>::uninit(); PIECES];
    for piece in &mut frame {
        optimization_barrier(piece.write([0; LEN]));
    }
}

/// Keeps the frames of `call` below the caller's, and below what of its own frame the overwriting
/// does not reach.
#[inline(never)]
fn apart<T>(call: impl FnOnce() -> T) -> T {
    let slack = [0u8; 64];
    black_box(&slack);
    let result = below(call);
    black_box(&slack);
    result
}

#[inline(never)]
fn below<T>(call: impl FnOnce() -> T) -> T {
    call()
}

#[cfg(test)]
#[cfg(any(target_os = "linux", windows))]
pub(crate) mod tests;

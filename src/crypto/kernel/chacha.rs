//! The `chacha20` crate's block function, compiled with a kernel's processor features.

use core::array;
use core::hint::black_box;

use chacha20::cipher::array::Array;
use chacha20::cipher::consts::U64;
use chacha20::cipher::{
    BlockSizeUser, ParBlocks, StreamCipherBackend, StreamCipherClosure, StreamCipherCore,
};
use chacha20::variants::Ietf;
use chacha20::{ChaChaCore, R20};

use super::Kernel;

impl Kernel {
    /// XORs `stream` into `text`, and may take more blocks than it needs. The caller overwrites the stack.
    #[inline(always)]
    pub(in crate::crypto) fn apply_chacha(
        self,
        stream: &mut ChaChaCore<R20, Ietf>,
        text: &mut [u8],
    ) {
        stream.process_with_backend(Passes { kernel: self, text });
    }
}

/// A text that takes the stream in passes of several blocks, even at its end, where the crate would make a pass for
/// each block.
struct Passes<'a> {
    kernel: Kernel,
    text: &'a mut [u8],
}

impl BlockSizeUser for Passes<'_> {
    type BlockSize = U64;
}

impl StreamCipherClosure for Passes<'_> {
    #[inline(always)]
    fn call<B: StreamCipherBackend<BlockSize = U64>>(self, backend: &mut B) {
        let Self { kernel, text } = self;
        // Rotations save a fifth of the time, but one vector of 512 bits lowers Skylake's clock by more. The compiler
        // would use them to clear `blocks` inside the closure, and for a loop without the barrier.
        let mut blocks = ParBlocks::<B>::default();
        kernel.with_rotations(
            #[inline(always)]
            || {
                for part in text.chunks_mut(size_of_val(&blocks)) {
                    backend.gen_par_ks_blocks(&mut blocks);
                    let (pieces, tail) = part.as_chunks_mut::<32>();
                    let stream = Array::slice_as_flattened(&blocks);
                    for (piece, stream) in pieces.iter_mut().zip(stream.as_chunks::<32>().0) {
                        *piece = array::from_fn(|at| piece[at] ^ stream[at]);
                        black_box(());
                    }
                    let rest = &stream[size_of_val(pieces)..];
                    tail.iter_mut().zip(rest).for_each(|(byte, stream)| *byte ^= stream);
                }
            },
        );
    }
}

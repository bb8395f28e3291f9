//! XChaCha20's key stream, from the `chacha20` crate's block function.
//!
//! Nothing here wipes the stream: callers overwrite the stack.

use core::array;
use core::hint::black_box;

use chacha20::cipher::array::Array;
use chacha20::cipher::consts::U64;
use chacha20::cipher::{
    BlockSizeUser, KeyIvInit, ParBlocks, StreamCipherBackend, StreamCipherClosure, StreamCipherCore,
};
use chacha20::variants::Ietf;
use chacha20::{ChaChaCore, R20, hchacha};

use super::NONCE_LEN;
use crate::crypto::kernel::{Kernel, Poly64};
use crate::secret::KEY_LEN;

/// The stream of one message.
pub(super) struct Stream {
    /// Four blocks take hardly longer than one, and hold all of a state cell.
    first: [Array<u8, U64>; 4],
    rest: ChaChaCore<R20, Ietf>,
}

impl Stream {
    #[inline(always)]
    pub(super) fn new(key: &[u8; KEY_LEN], nonce: &[u8; NONCE_LEN]) -> Self {
        let subkey = hchacha::<R20>(key.into(), &Array::from_fn(|at| nonce[at]));
        let mut suffix = Array::default();
        suffix[4..].copy_from_slice(&nonce[16..]);
        let mut stream =
            Self { first: Default::default(), rest: ChaChaCore::new(&subkey, &suffix) };
        stream.rest.write_keystream_blocks(&mut stream.first);
        stream
    }

    /// Returns the authenticator, whose key begins block 0.
    #[inline(always)]
    pub(super) fn mac(&self) -> Poly64 {
        Poly64::from_key(&array::from_fn(|at| self.first[0][at]))
    }

    /// XORs the stream from block 1 on into `text`.
    #[inline(always)]
    pub(super) fn apply(mut self, text: &mut [u8]) {
        let first = Array::slice_as_flattened(&self.first[1..]);
        let (start, rest) = text.split_at_mut(text.len().min(first.len()));
        xor(start, first);
        if !rest.is_empty() {
            self.rest.process_with_backend(Passes(rest));
        }
    }
}

/// A text that takes the stream in passes of several blocks, even at its end, where the crate would make a pass for
/// each block.
struct Passes<'a>(&'a mut [u8]);

impl BlockSizeUser for Passes<'_> {
    type BlockSize = U64;
}

impl StreamCipherClosure for Passes<'_> {
    #[inline(always)]
    fn call<B: StreamCipherBackend<BlockSize = U64>>(self, backend: &mut B) {
        // Rotations save a fifth of the time, but one vector of 512 bits lowers Skylake's clock by more. The compiler
        // would use them to clear `blocks` inside the closure, and for a loop without the barrier.
        let mut blocks = ParBlocks::<B>::default();
        Kernel::current().with_rotations(
            #[inline(always)]
            || {
                for part in self.0.chunks_mut(size_of_val(&blocks)) {
                    backend.gen_par_ks_blocks(&mut blocks);
                    let (pieces, tail) = part.as_chunks_mut::<32>();
                    let stream = Array::slice_as_flattened(&blocks);
                    for (piece, stream) in pieces.iter_mut().zip(stream.as_chunks::<32>().0) {
                        *piece = array::from_fn(|at| piece[at] ^ stream[at]);
                        black_box(());
                    }
                    xor(tail, &stream[size_of_val(pieces)..]);
                }
            },
        );
    }
}

#[inline(always)]
fn xor(text: &mut [u8], stream: &[u8]) {
    text.iter_mut().zip(stream).for_each(|(byte, stream)| *byte ^= stream);
}

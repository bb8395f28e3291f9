//! The `BufMut` implementation for a record's plaintext.

#![expect(unsafe_code, reason = "`BufMut` is unsafe to implement")]

use bytes::BufMut;
use bytes::buf::UninitSlice;

use super::Plaintext;

/// For encoders: `change.push(id, |out| message.encode(out))`.
// SAFETY: everything is passed on.
unsafe impl BufMut for Plaintext<'_> {
    fn remaining_mut(&self) -> usize {
        self.0.remaining_mut()
    }

    unsafe fn advance_mut(&mut self, count: usize) {
        // SAFETY: the caller upholds the same contract.
        unsafe { self.0.advance_mut(count) }
    }

    fn chunk_mut(&mut self) -> &mut UninitSlice {
        self.0.chunk_mut()
    }

    fn put_slice(&mut self, bytes: &[u8]) {
        self.0.put_slice(bytes);
    }
}

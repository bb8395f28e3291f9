//! The `BufMut` implementation for a record's plaintext.

#![expect(unsafe_code, reason = "`BufMut` is unsafe to implement")]

use bytes::BufMut;
use bytes::buf::UninitSlice;

use super::Plaintext;

/// For encoders: `change.push(id, |out| message.encode(out))`.
// SAFETY: the buffer provides the memory, and only drops again what exceeds the limit.
unsafe impl BufMut for Plaintext<'_> {
    fn remaining_mut(&self) -> usize {
        self.buffer.remaining_mut()
    }

    unsafe fn advance_mut(&mut self, count: usize) {
        // SAFETY: the caller upholds the same contract.
        unsafe { self.buffer.advance_mut(count) };
        if !self.admits(count) {
            self.buffer.resize(self.buffer.len() - count);
        }
    }

    fn chunk_mut(&mut self) -> &mut UninitSlice {
        self.buffer.chunk_mut()
    }

    fn put_slice(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

//! [`bytes::BufMut`] for memory that is wiped, as a target for protobuf and other encoders.
#![expect(
    unsafe_code,
    reason = "`BufMut` is unsafe to implement: it hands out memory that nobody wrote yet"
)]

use bytes::BufMut;
use bytes::buf::UninitSlice;

use super::SecretBytes;

/// The number of bytes reserved at a time.
const ROOM: usize = 64;

// SAFETY: `chunk_mut` gives the vector's memory behind its end, which stays where it is until the next call that may
// make more room, and is never empty.
unsafe impl BufMut for SecretBytes {
    fn remaining_mut(&self) -> usize {
        isize::MAX.unsigned_abs() - self.len()
    }

    unsafe fn advance_mut(&mut self, count: usize) {
        assert!(count <= self.capacity() - self.len(), "advanced beyond what `chunk_mut` gave");
        // SAFETY: the caller wrote `count` bytes to what `chunk_mut` gave, and there were as many.
        unsafe { self.0.set_len(self.0.len() + count) }
    }

    fn chunk_mut(&mut self) -> &mut UninitSlice {
        if self.len() == self.capacity() {
            self.reserve(ROOM);
        }
        UninitSlice::uninit(self.0.spare_capacity_mut())
    }

    fn put_slice(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoders_write_what_they_would_write_to_a_vector() {
        let (mut secret, mut plain) = (SecretBytes::new(), Vec::new());
        for n in 0..300_u16 {
            secret.put_u16(n);
            secret.put_bytes(7, usize::from(n % 90));
            secret.put_slice(&n.to_le_bytes());
            plain.put_u16(n);
            plain.put_bytes(7, usize::from(n % 90));
            plain.put_slice(&n.to_le_bytes());
        }
        assert_eq!(secret.expose(), plain);
        secret.resize(5);
        secret.put_u8(9);
        assert_eq!(secret.expose(), [&plain[..5], &[9]].concat());
    }

    #[test]
    #[should_panic = "advanced beyond"]
    fn no_length_is_beyond_the_memory() {
        let mut secret = SecretBytes::new();
        let room = secret.chunk_mut().len();
        // SAFETY: refused before anything is read.
        unsafe { secret.advance_mut(room + 1) }
    }
}

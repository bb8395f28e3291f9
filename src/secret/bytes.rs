//! A growable buffer that wipes its memory.

use core::fmt;
use core::mem::MaybeUninit;
use std::io;

use secrecy::ExposeSecret;
use subtle::{Choice, ConstantTimeEq};
use zeroize::{Zeroize, optimization_barrier};

/// Secret bytes of any length in memory that is wiped when it grows, shrinks or is dropped.
///
/// # Examples
///
/// ```
/// use std::io::Write;
/// use nodeseal::secret::SecretBytes;
///
/// let mut payload = SecretBytes::new();
/// payload.write_all(b"correct horse")?;
/// assert_eq!(payload.expose(), b"correct horse");
/// assert_eq!(format!("{payload:?}"), "SecretBytes(13 bytes)");
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Default)]
#[doc(alias = "zeroize")]
pub struct SecretBytes(pub(super) Vec<u8>);

impl SecretBytes {
    /// Creates an empty buffer.
    #[must_use]
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Creates an empty buffer with room for `capacity` bytes.
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self(Vec::with_capacity(capacity))
    }

    /// Takes ownership of a vector's memory, which is wiped on drop.
    #[must_use]
    pub const fn from_vec(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }

    /// Returns the bytes.
    ///
    /// # Security
    ///
    /// The caller is responsible for wiping any copy that it makes.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// Returns the bytes for modification in place.
    #[must_use]
    pub fn expose_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }

    /// Returns the number of bytes.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns `true` if there are no bytes.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the capacity, in bytes.
    pub(crate) const fn capacity(&self) -> usize {
        self.0.capacity()
    }

    /// Appends `bytes`. Memory that becomes too small is wiped before it is released.
    #[inline]
    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.reserve(bytes.len());
        self.0.extend_from_slice(bytes);
    }

    /// Resizes the buffer to `len`, padding with zeros or wiping the truncated bytes.
    pub fn resize(&mut self, len: usize) {
        if let Some(tail) = self.0.get_mut(len..) {
            wipe(tail);
            self.0.truncate(len);
        } else {
            self.reserve(len - self.0.len());
            self.0.resize(len, 0);
        }
    }

    /// Wipes all bytes and keeps the memory for reuse.
    pub fn clear(&mut self) {
        self.resize(0);
    }

    /// Truncates to `len` without wiping, for bytes that were sealed in place and are no longer secret.
    pub(crate) fn cut_sealed(&mut self, len: usize) {
        self.0.truncate(len);
    }

    /// Removes the first `count` bytes; the freed end of the memory is wiped.
    pub(crate) fn remove_front(&mut self, count: usize) {
        let count = count.min(self.0.len());
        self.0.copy_within(count.., 0);
        self.resize(self.0.len() - count);
    }

    /// Returns the bytes as a vector that is not wiped: for what is no longer secret.
    pub(crate) fn into_vec(mut self) -> Vec<u8> {
        core::mem::take(&mut self.0)
    }

    #[inline]
    pub(super) fn reserve(&mut self, more: usize) {
        if self.0.capacity() - self.0.len() < more {
            self.grow(more);
        }
    }

    #[cold]
    fn grow(&mut self, more: usize) {
        let wanted = self.0.len().saturating_add(more);
        let mut larger = Vec::with_capacity(wanted.max(self.0.capacity().saturating_mul(2)));
        larger.extend_from_slice(&self.0);
        *self = Self(larger);
    }
}

/// Overwrites `bytes` with zeros, which the compiler may not leave out. `Zeroize` stores them one by one, and takes
/// half as long as sealing them.
pub(super) fn wipe(bytes: &mut [u8]) {
    bytes.fill(0);
    optimization_barrier(bytes);
}

impl From<&[u8]> for SecretBytes {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }
}

/// Takes the vector's memory. Copies that it left behind while it grew are not wiped.
impl From<Vec<u8>> for SecretBytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }
}

/// Takes the string's memory. Copies that it left behind while it grew are not wiped.
impl From<String> for SecretBytes {
    fn from(text: String) -> Self {
        Self(text.into_bytes())
    }
}

impl Drop for SecretBytes {
    fn drop(&mut self) {
        self.zeroize();
    }
}

/// Wipes all of the memory, and leaves the buffer empty.
impl Zeroize for SecretBytes {
    fn zeroize(&mut self) {
        // Like `wipe`, and beyond the length too.
        self.0.clear();
        let all = self.0.spare_capacity_mut();
        all.fill(MaybeUninit::new(0));
        optimization_barrier(all);
    }
}

impl io::Write for SecretBytes {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl ExposeSecret<[u8]> for SecretBytes {
    fn expose_secret(&self) -> &[u8] {
        self.expose()
    }
}

/// The time depends on the lengths, but not on the contents.
impl ConstantTimeEq for SecretBytes {
    fn ct_eq(&self, other: &Self) -> Choice {
        self.expose_secret().ct_eq(other.expose_secret())
    }
}

impl zeroize::ZeroizeOnDrop for SecretBytes {}

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretBytes({} bytes)", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growing_and_shrinking_keep_the_rest() {
        let mut bytes = SecretBytes::with_capacity(2);
        for n in 0..100u8 {
            bytes.extend_from_slice(&[n]);
        }
        bytes.resize(3);
        bytes.resize(5);
        assert_eq!(bytes.expose(), [0, 1, 2, 0, 0]);
        bytes.clear();
        assert!(bytes.is_empty());
    }
}

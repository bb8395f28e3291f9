//! Edits that an attacker without a key can make: cutting, copying and inserting bytes.

use crate::take;

/// The number of input bytes before those that [`splice`] inserts.
pub const HEAD: usize = 8;

/// Replaces a range of `file` with a range of `donor`, followed by the rest of the input.
#[must_use]
pub fn splice(file: &[u8], donor: &[u8], mut input: &[u8]) -> Vec<u8> {
    let mut range = |len: usize| {
        let start = usize::from(u16::from_le_bytes(take(&mut input))) % (len + 1);
        start..len.min(start + usize::from(u16::from_le_bytes(take(&mut input))))
    };
    let (cut, copied) = (range(file.len()), range(donor.len()));
    [&file[..cut.start], &donor[copied], input, &file[cut.end..]].concat()
}

/// Returns the input that replaces `cut` bytes at `at` with the donor's `copied` bytes at `from`.
#[must_use]
pub fn encode(at: u16, cut: u16, from: u16, copied: u16) -> Vec<u8> {
    [at, cut, from, copied].map(u16::to_le_bytes).concat()
}

//! The text of keys and shares that people print, keep, and type.

use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::crypto::{sha256, verdict};
use crate::error::{Error, RecoveryFault, Result};
use crate::secret::SecretBytes;

const CHECK_LEN: usize = 4;

/// Returns `name`, and `bytes` with their checksum as hexadecimal digits in groups of four.
pub(super) fn write(name: &str, bytes: &[u8]) -> Zeroizing<String> {
    let check = check(name, bytes);
    let mut text = Zeroizing::new(String::with_capacity(name.len() + (bytes.len() + 5) * 3));
    text.push_str(name);
    let mut pair = Zeroizing::new([0; 2]);
    for (at, byte) in bytes.iter().chain(&check).enumerate() {
        if at % 2 == 0 {
            text.push('-');
        }
        // Two digits fit for one byte.
        text.push_str(base16ct::lower::encode_str(&[*byte], &mut *pair).unwrap_or_default());
    }
    text
}

/// Parses the output of [`write`], ignoring white space, hyphens and case.
pub(super) fn read<const N: usize>(name: &str, text: &str) -> Result<SecretBytes> {
    let wrong = |fault| Error::Recovery(fault);
    let is_space = |c: char| c.is_whitespace() || c == '-' || c == '\u{feff}';
    let mut digits = SecretBytes::with_capacity(text.len());
    let mut expected = name.chars().filter(|c| !is_space(*c));
    for c in text.chars().filter(|c| !is_space(*c)) {
        match expected.next() {
            Some(expected) if c.eq_ignore_ascii_case(&expected) => {}
            Some(_) => return Err(wrong(RecoveryFault::Name)),
            None if c.is_ascii() => {
                digits.extend_from_slice(&[u8::try_from(c).unwrap_or_default()])
            }
            None => return Err(wrong(RecoveryFault::Digit)),
        }
    }
    if expected.next().is_some() {
        return Err(wrong(RecoveryFault::Name));
    }
    if digits.len() != 2 * (N + CHECK_LEN) {
        return Err(wrong(RecoveryFault::Length));
    }
    let mut bytes = SecretBytes::new();
    bytes.resize(N + CHECK_LEN);
    base16ct::mixed::decode(digits.expose(), bytes.expose_mut())
        .map_err(|_| wrong(RecoveryFault::Digit))?;
    let (key, found) = bytes.expose().split_at(N);
    if !verdict::public(check(name, key).ct_eq(found).into()) {
        return Err(wrong(RecoveryFault::Misread));
    }
    bytes.resize(N);
    Ok(bytes)
}

fn check(name: &str, bytes: &[u8]) -> [u8; CHECK_LEN] {
    let hash = sha256::digest(&[name.as_bytes(), bytes]);
    [hash[0], hash[1], hash[2], hash[3]]
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use crate::crypto::stack::tests::{assert_none, key};

    #[test]
    fn the_checksum_leaves_no_key_on_the_stack() {
        let key = key();
        assert_none(&[key.expose()], || assert_ne!(super::check("NAME", key.expose()), [0; 4]));
    }
}

//! In place of XChaCha20-Poly1305: the same room, nothing sealed.

use super::TAG_LEN;
use crate::error::{Error, Result};
use crate::secret::{KEY_LEN, SecretBytes};

pub(crate) const OVERHEAD: usize = 24 + TAG_LEN;

pub(crate) mod cold {
    pub(crate) use super::{open, open_from, seal, seal_to};
}

pub(crate) fn seal(_: &[u8; KEY_LEN], _: &[u8], message: &mut [u8]) -> Result<()> {
    open(&[0; KEY_LEN], &[], message).map(drop)
}

pub(crate) fn open<'a>(_: &[u8; KEY_LEN], _: &[u8], message: &'a mut [u8]) -> Result<&'a mut [u8]> {
    let short = || Error::corrupted("a message is too short");
    message.get_mut(OVERHEAD..).ok_or_else(short)
}

pub(crate) fn refill_zeros(_: &[u8; KEY_LEN], message: &mut [u8], known: usize) {
    message.iter_mut().skip(OVERHEAD + known).for_each(|byte| *byte = 0);
}

pub(crate) fn seal_to(_: &[u8; KEY_LEN], _: &[u8], head: &[u8], text: &[u8]) -> Result<Vec<u8>> {
    Ok([head, &[0; OVERHEAD], text].concat())
}

pub(crate) fn seal_all(key: &[u8; KEY_LEN], messages: &[[&[u8]; 3]]) -> Result<Vec<Vec<u8>>> {
    messages.iter().map(|[aad, head, text]| seal_to(key, aad, head, text)).collect()
}

pub(crate) fn open_from(_: &[u8; KEY_LEN], _: &[u8], message: &[u8]) -> Result<SecretBytes> {
    let short = || Error::corrupted("a message is too short");
    message.get(OVERHEAD..).map(SecretBytes::from).ok_or_else(short)
}

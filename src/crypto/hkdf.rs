//! HKDF-SHA256 (RFC 5869) without salt, its info built so that no two inputs give the same bytes.

use sha2::Sha256;

use super::stack::{SHALLOW, wiped};
#[cfg(test)]
use super::testing::derived::{Use, note};
use crate::length::wide;
use crate::secret::{SecretBytes, SecretKey};

/// Derives a key from `ikm`.
///
/// `info = len64(label) ‖ label ‖ len64(x1) ‖ x1 ‖ …`, lengths as u64 little-endian. A label is a
/// constant local to the one function that uses it and begins with `nodeseal/v1/`.
pub(crate) fn derive(ikm: &[u8], label: &str, context: &[&[u8]]) -> SecretKey {
    SecretKey::init(|out| expand(ikm, label, context, out))
}

/// Like [`derive`], for `out` of at most 32 bytes that need not be secret.
pub(crate) fn expand<const N: usize>(
    ikm: &[u8],
    label: &str,
    context: &[&[u8]],
    out: &mut [u8; N],
) {
    const { assert!(1 <= N && N <= 32, "one block of HMAC-SHA256") };
    let info = info(label, context);
    #[cfg(test)]
    note(ikm, Use::Hkdf);
    // Only an output beyond 255 blocks is refused, and this is one.
    let expanded = wiped::<SHALLOW, _>(|| expand_info(ikm, info.expose(), out));
    debug_assert!(expanded.is_ok());
}

fn expand_info(ikm: &[u8], info: &[u8], out: &mut [u8]) -> Result<(), hkdf::InvalidLength> {
    hkdf::Hkdf::<Sha256>::new(None, ikm).expand(info, out)
}

/// Builds the info in memory that is wiped, because the context may be secret.
fn info(label: &str, context: &[&[u8]]) -> SecretBytes {
    debug_assert!(label.starts_with("nodeseal/v1/"));
    let parts = [label.as_bytes()].into_iter().chain(context.iter().copied());
    SecretBytes::from_vec(encoded(parts))
}

/// Returns `len64(x1) ‖ x1 ‖ len64(x2) ‖ x2 ‖ …`, which no other parts give. For parts that are public.
pub(crate) fn encode(parts: &[&[u8]]) -> Vec<u8> {
    encoded(parts.iter().copied())
}

fn encoded<'a>(parts: impl Iterator<Item = &'a [u8]> + Clone) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(parts.clone().map(|part| 8 + part.len()).sum());
    for part in parts {
        bytes.extend_from_slice(&len64(part));
        bytes.extend_from_slice(part);
    }
    bytes
}

/// HKDF-Extract of all parts of `ikm`, one after the other, as HPKE needs it.
pub(super) fn extract(salt: &[u8], ikm: &[&[u8]]) -> SecretKey {
    SecretKey::init(|prk| {
        wiped::<SHALLOW, _>(|| {
            let mut extract = hkdf::HkdfExtract::<Sha256>::new(Some(salt));
            ikm.iter().for_each(|part| extract.input_ikm(part));
            prk.copy_from_slice(&extract.finalize().0);
        });
    })
}

/// HKDF-Expand to one block at the most, as HPKE needs it.
pub(super) fn expand_prk<const N: usize>(prk: &SecretKey, info: &[&[u8]], out: &mut [u8; N]) {
    const { assert!(1 <= N && N <= 32, "one block of HMAC-SHA256") };
    // Only a key shorter than a block or an output beyond 255 blocks is rejected.
    let expanded = wiped::<SHALLOW, _>(|| {
        hkdf::Hkdf::<Sha256>::from_prk(prk.expose())
            .is_ok_and(|hkdf| hkdf.expand_multi_info(info, out).is_ok())
    });
    debug_assert!(expanded);
}

/// Returns the length prefix of `part` in an info or an AAD.
pub(crate) fn len64(part: &[u8]) -> [u8; 8] {
    wide(part.len()).to_le_bytes()
}

#[cfg(test)]
pub(crate) mod tests;

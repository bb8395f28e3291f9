//! Unicode's canonical forms of a passphrase (UAX #15).
//!
//! The iterators of `unicode_normalization` keep characters in buffers that they do not wipe, so this uses only its
//! tables.

use unicode_normalization::char::{
    canonical_combining_class as class, compose, decompose_canonical,
};
use zeroize::Zeroizing;

use crate::secret::SecretBytes;

/// Returns the NFC and the NFD of `text`.
pub(super) fn forms(text: &str) -> [SecretBytes; 2] {
    let decomposed = decomposed(text);
    [utf8(&composed(&decomposed)), utf8(&decomposed)]
}

fn decomposed(text: &str) -> Zeroizing<Vec<char>> {
    // No character decomposes into more than four, so the vector never moves.
    let mut all = Zeroizing::new(Vec::with_capacity(4 * text.len()));
    for character in text.chars() {
        decompose_canonical(character, |part| {
            let own = class(part);
            let later = all.iter().rev().take_while(|it| own != 0 && class(**it) > own).count();
            let at = all.len() - later;
            all.insert(at, part);
        });
    }
    all
}

fn composed(decomposed: &[char]) -> Zeroizing<Vec<char>> {
    let mut all = Zeroizing::new(Vec::with_capacity(decomposed.len()));
    let mut starter = None;
    for &next in decomposed {
        let is_blocked = all.last().is_some_and(|it| class(*it) != 0 && class(*it) >= class(next));
        if let Some(base) = starter.and_then(|at: usize| all.get_mut(at))
            && !is_blocked
            && let Some(both) = compose(*base, next)
        {
            *base = both;
            continue;
        }
        if class(next) == 0 {
            starter = Some(all.len());
        }
        all.push(next);
    }
    all
}

fn utf8(characters: &[char]) -> SecretBytes {
    let mut bytes = SecretBytes::with_capacity(4 * characters.len());
    for character in characters {
        bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    }
    bytes
}

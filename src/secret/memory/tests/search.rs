//! Searches images of memory for pieces of secrets.

use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::maps;

/// The length of a piece, in bytes. Eight random bytes appear nowhere by chance.
const PIECE: usize = 8;

/// Every piece of every secret, at any offset, with the number of its secret.
pub(super) struct Secrets(HashMap<[u8; PIECE], usize>);

impl Secrets {
    pub(super) fn new<'a>(secrets: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut pieces = HashMap::new();
        // Neither is secret: a slot before it is filled, and the constant with which X-Wing checks a recipient.
        for (n, secret) in
            secrets.filter(|secret| *secret != [0; 32] && *secret != [1; 32]).enumerate()
        {
            pieces.extend(
                secret.windows(PIECE).map(|piece| (<[u8; PIECE]>::try_from(piece).unwrap(), n)),
            );
        }
        Self(pieces)
    }

    pub(super) fn len(&self) -> usize {
        self.0.values().collect::<BTreeSet<_>>().len()
    }

    /// Returns the numbers of the secrets of which a piece is in `image`.
    pub(super) fn find(&self, image: &[u8]) -> BTreeSet<usize> {
        let windows = image.windows(PIECE).filter(|window| window[0] | window[1] != 0);
        windows.filter_map(|window| self.0.get(window).copied()).collect()
    }
}

/// The memory that a process can write to.
#[derive(Default)]
pub(super) struct Image {
    pub(super) guarded: Vec<u8>,
    pub(super) ordinary: Vec<u8>,
}

impl Image {
    pub(super) fn of(pid: u32) -> Self {
        let (memory, mut image) =
            (File::open(format!("/proc/{pid}/mem")).unwrap(), Self::default());
        for mapping in maps::of(pid).iter().filter(|mapping| mapping.has(&["wr"])) {
            let mut bytes = vec![0; mapping.range.len()];
            memory.read_exact_at(&mut bytes, mapping.range.start.try_into().unwrap()).unwrap();
            let is_guarded = mapping.has(&["dd", "wf"]);
            if is_guarded { &mut image.guarded } else { &mut image.ordinary }.extend(bytes);
        }
        image
    }
}

/// Returns the memory in a core file of a 64-bit, little-endian process. Its notes, which hold the registers, are left
/// out.
pub(super) fn core(path: &Path) -> Vec<u8> {
    let file = fs::read(path).unwrap();
    let number =
        |at: usize, len| file[at..][..len].iter().rfold(0, |sum, b| sum << 8 | usize::from(*b));
    let headers = (0..number(56, 2)).map(|n| number(32, 8) + n * number(54, 2));
    let loaded = headers.filter(|header| number(*header, 4) == 1);
    let parts = loaded.map(|header| &file[number(header + 8, 8)..][..number(header + 32, 8)]);
    parts.collect::<Vec<_>>().concat()
}

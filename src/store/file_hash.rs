//! Hashing of segment and snapshot files.

use std::path::Path;

use sha2::{Digest, Sha256};

use super::format::FileHash;
use super::read::read_exact;
use crate::error::Result;
use crate::fs::Fs;
use crate::secret::SecretBytes;

/// The number of bytes read at a time.
const BLOCK: u64 = 1 << 20;

/// Hashes a file, up to `end` if there is one.
pub(super) fn hash_file(fs: &dyn Fs, path: &Path, end: Option<u64>) -> Result<FileHash> {
    let file = fs.at(path).open_read()?;
    let end = end.map_or_else(|| file.at(path).len(), Ok)?;
    let (mut hash, mut block, mut at) = (Sha256::new(), SecretBytes::new(), 0);
    while at < end {
        let count = (end - at).min(BLOCK);
        block.resize(usize::try_from(count).unwrap_or(0));
        read_exact(&*file, path, at, block.expose_mut())?;
        hash.update(block.expose());
        at += count;
    }
    Ok(hash.finalize().into())
}

//! Repairs a header from its first bytes. Without meta, all that follows them is sealed zeros.

use super::{FIXED, STREAM_HEADER_LEN, StreamId, Streams};
use crate::crypto::xchacha;
use crate::seal::{NAME_LEN, STREAM, key, named};

/// The bytes of a header that nothing else determines.
const KNOWN: usize = NAME_LEN + xchacha::OVERHEAD + FIXED;

impl Streams {
    /// Returns the header of the stream `id` that begins like `start`, but for at most one bit. Its tag proves it.
    pub(crate) fn mend_header(
        &self,
        name: &str,
        id: StreamId,
        start: &[u8],
    ) -> Option<Box<[u8; STREAM_HEADER_LEN]>> {
        let mut header = Box::new([0; STREAM_HEADER_LEN]);
        header[..KNOWN].copy_from_slice(start.get(..KNOWN)?);
        let flips = (0..KNOWN).flat_map(|at| (0..8).map(move |bit| (at, 1_u8 << bit)));
        for (at, flip) in [(0, 0)].into_iter().chain(flips) {
            header[at] ^= flip;
            if let Ok(dek) = named(STREAM, &*header).and_then(|it| self.keyspace.shared().find(it))
            {
                let key = key(&self.keyspace, &dek, STREAM);
                xchacha::refill_zeros(key.expose(), &mut header[NAME_LEN..], FIXED);
                if self.id_of(name, &header).is_ok_and(|found| found == id) {
                    return Some(header);
                }
            }
            header[at] ^= flip;
        }
        None
    }
}

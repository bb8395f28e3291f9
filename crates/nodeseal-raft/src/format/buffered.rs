//! Buffers for an application's `load` and `save`, which may move one byte at a time. Unlike those of `std`, they are wiped.

use std::io::{self, Read, Write};

use nodeseal::secret::SecretBytes;

const SIZE: usize = 16 << 10;

pub(crate) struct Reader<R> {
    from: R,
    buffer: SecretBytes,
    /// The bytes of the buffer that were given out.
    taken: usize,
}

impl<R> Reader<R> {
    /// Returns a reader that gives out `start` first.
    pub(crate) const fn after(start: SecretBytes, from: R) -> Self {
        Self { from, buffer: start, taken: 0 }
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.taken == self.buffer.len() {
            if out.len() >= SIZE {
                return self.from.read(out);
            }
            self.buffer.resize(SIZE);
            let read = self.from.read(self.buffer.expose_mut());
            self.buffer.resize(*read.as_ref().unwrap_or(&0));
            self.taken = 0;
            read?;
        }
        let count = self.buffer.expose().get(self.taken..).unwrap_or_default().read(out)?;
        self.taken += count;
        Ok(count)
    }
}

/// It writes nothing when it is dropped, because an error would be lost.
pub(crate) struct Writer<W> {
    to: W,
    buffer: SecretBytes,
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(to: W) -> Self {
        Self { to, buffer: SecretBytes::with_capacity(SIZE) }
    }

    /// Passes on all that was written.
    pub(crate) fn drain(&mut self) -> io::Result<()> {
        let written = self.to.write_all(self.buffer.expose());
        self.buffer.clear();
        written
    }
}

impl<W: Write> Write for Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() + bytes.len() > SIZE {
            self.drain()?;
        }
        if bytes.len() > SIZE {
            return self.to.write(bytes);
        }
        self.buffer.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.drain().and_then(|()| self.to.flush())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_of_any_size_arrive_whole_and_in_order() -> io::Result<()> {
        let all = Vec::from_iter((0..=250).cycle().take(5 * SIZE + 3));
        for sizes in [[1, 1], [7, SIZE - 1], [SIZE, 1], [3, SIZE + 1]] {
            let (start, rest) = all.split_at(20);
            let (mut from, mut to) = (Reader::after(start.into(), rest), Writer::new(Vec::new()));
            for size in sizes.into_iter().cycle() {
                let mut piece = vec![0; size];
                let count @ 1.. = from.read(&mut piece)? else { break };
                to.write_all(piece.split_at(count).0)?;
            }
            to.drain()?;
            assert!(to.to == all, "{sizes:?}");
        }
        Ok(())
    }

    #[test]
    fn a_lack_of_room_for_the_last_bytes_is_an_error() {
        let mut room = [0; 2];
        let mut to = Writer::new(&mut room[..]);
        assert!(to.write_all(b"abc").is_ok() && to.drain().is_err());
    }
}

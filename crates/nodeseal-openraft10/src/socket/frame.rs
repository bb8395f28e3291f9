//! One message on the socket: a length of four bytes, little-endian, and JSON. So the client keeps its side open while it waits.

use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use nodeseal::secret::SecretBytes;

/// The time after which a reader asks again whether it is to continue.
const LOOK: Duration = Duration::from_millis(100);

pub(super) fn write(mut to: &UnixStream, message: &[u8]) -> io::Result<()> {
    to.write_all(&u32::try_from(message.len()).map_err(io::Error::other)?.to_le_bytes())?;
    to.write_all(message)
}

/// Reads a message of up to `limit` bytes. Fails with `TimedOut` once `continues` returns `false`.
pub(super) fn read(
    mut from: &UnixStream,
    limit: usize,
    continues: impl Fn() -> bool,
) -> io::Result<SecretBytes> {
    // macOS refuses this once the other side has closed. No read waits then.
    let _ = from.set_read_timeout(Some(LOOK));
    let mut fill = |mut rest: &mut [u8]| {
        while !rest.is_empty() {
            match from.read(rest) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(len) => rest = &mut rest[len..],
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(error) => return Err(error),
            }
            if !rest.is_empty() && !continues() {
                return Err(io::Error::new(ErrorKind::TimedOut, "it has not arrived in time"));
            }
        }
        Ok(())
    };
    let mut len = [0; 4];
    fill(&mut len)?;
    let len = usize::try_from(u32::from_le_bytes(len)).ok().filter(|len| *len <= limit);
    let too_long =
        || io::Error::new(ErrorKind::InvalidData, format!("it has over {} MiB", limit >> 20));
    let mut message = SecretBytes::from(vec![0; len.ok_or_else(too_long)?]);
    fill(message.expose_mut()).map(|()| message)
}

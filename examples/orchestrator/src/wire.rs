//! Messages between processes: a length of 4 bytes, little-endian, and postcard's encoding.

use std::io;

use nodeseal::secret::SecretBytes;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The longest message, in bytes: a batch of 64 log entries with the largest payloads.
pub(crate) const MAX: usize = 64 << 20;

/// Writes a message in one piece.
pub(crate) async fn send(
    to: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> io::Result<()> {
    let len = postcard::experimental::serialized_size(message).map_err(invalid)?;
    let head = u32::try_from(len).ok().filter(|_| len <= MAX);
    let head = head.ok_or_else(|| invalid("the message is too long"))?;
    // Messages contain keys and payloads.
    let mut bytes = SecretBytes::with_capacity(4 + len);
    bytes.extend_from_slice(&head.to_le_bytes());
    bytes.resize(4 + len);
    postcard::to_slice(message, &mut bytes.expose_mut()[4..]).map_err(invalid)?;
    to.write_all(bytes.expose()).await?;
    to.flush().await
}

/// Reads the bytes of a message, for [`decode`].
pub(crate) async fn receive(from: &mut (impl AsyncRead + Unpin)) -> io::Result<SecretBytes> {
    receive_up_to(MAX, from).await
}

/// Like [`receive`], for a message that has no reason to be long.
pub(crate) async fn receive_up_to(
    max: usize,
    from: &mut (impl AsyncRead + Unpin),
) -> io::Result<SecretBytes> {
    let len = usize::try_from(from.read_u32_le().await?).map_err(invalid)?;
    if len > max {
        return Err(invalid("the message is too long"));
    }
    let mut bytes = SecretBytes::new();
    // Memory is allocated for what has arrived, not for what was announced.
    while bytes.len() < len {
        let (begin, end) = (bytes.len(), len.min((8 * bytes.len()).max(64 << 10)));
        bytes.resize(end);
        from.read_exact(&mut bytes.expose_mut()[begin..]).await?;
    }
    Ok(bytes)
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> io::Result<T> {
    postcard::from_bytes(bytes).map_err(invalid)
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

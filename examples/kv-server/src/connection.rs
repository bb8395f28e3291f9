//! Frames, calls and replies on one TLS connection. A frame is a length of four bytes, and then a message in postcard.

use std::io;
use std::os::fd::AsFd;
use std::pin::pin;
use std::time::Duration;

use nodeseal::secret::SecretBytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsStream;

use crate::Result;
use crate::authority::Holder;
use crate::revoked::Revoked;

const MAX_FRAME: usize = 4 << 20;
/// The memory that a frame gets before any of it has arrived.
const FIRST: usize = 16 << 10;
/// The limit for each frame, because a link can go silent without an error.
const SILENCE: Duration = Duration::from_secs(10);
/// The limit for the work on one call, such as a backup.
const LONGEST: Duration = Duration::from_secs(600);

#[derive(Serialize, Deserialize)]
enum Reply<T> {
    /// It is sent every second, so that the caller can tell slow work from a silent link.
    Working,
    Done(T),
    Failed(String),
}

/// After any error, drop the connection: a late reply would answer the next call.
pub(crate) struct Connection {
    pub(crate) stream: TlsStream<TcpStream>,
    pub(crate) revoked: Revoked,
    /// The certificates whose revocation ends the connection. The first is the other side's.
    pub(crate) holders: Vec<Holder>,
}

impl Connection {
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result {
        let mut frame = SecretBytes::from(&u32::try_from(bytes.len())?.to_le_bytes()[..]);
        frame.extend_from_slice(bytes);
        self.guarded(async |stream| {
            stream.write_all(frame.expose()).await?;
            stream.flush().await
        })
        .await
    }

    /// Frames hold keys, so the buffer wipes itself. It grows only as the frame arrives.
    pub(crate) async fn read(&mut self) -> Result<SecretBytes> {
        self.guarded(async |stream| {
            let (len, mut bytes) = (stream.read_u32_le().await? as usize, SecretBytes::new());
            if len > MAX_FRAME {
                return Err(io::Error::other("a frame exceeds 4 MiB"));
            }
            while bytes.len() < len {
                let at = bytes.len();
                bytes.resize(len.min(FIRST.max(8 * at)));
                stream.read_exact(&mut bytes.expose_mut()[at..]).await?;
            }
            Ok(bytes)
        })
        .await
    }

    async fn guarded<T>(
        &mut self,
        step: impl AsyncFnOnce(&mut TlsStream<TcpStream>) -> io::Result<T>,
    ) -> Result<T> {
        tokio::select! {
            biased;
            () = self.revoked.until_any(&self.holders) => Err("a certificate of the connection was revoked".into()),
            done = timeout(SILENCE, step(&mut self.stream)) => Ok(done.map_err(io::Error::from)??),
        }
    }

    async fn send(&mut self, message: &impl Serialize) -> Result {
        self.write(postcard::to_io(message, SecretBytes::new())?.expose()).await
    }

    pub(crate) async fn receive<T: DeserializeOwned>(&mut self) -> Result<T> {
        match postcard::take_from_bytes(self.read().await?.expose()) {
            Ok((message, [])) => Ok(message),
            _ => Err("a frame holds no message that this caller may send".into()),
        }
    }

    pub(crate) async fn call<T: DeserializeOwned>(&mut self, call: &impl Serialize) -> Result<T> {
        self.send(call).await?;
        let replied = timeout(LONGEST + SILENCE, async {
            loop {
                match self.receive().await? {
                    Reply::Working => {}
                    Reply::Done(reply) => return Ok(reply),
                    Reply::Failed(why) => return Err(why.into()),
                }
            }
        });
        replied.await?
    }

    /// Returns a test of whether the caller still waits for its reply, and is not revoked.
    pub(crate) fn watch(&self) -> Result<impl Fn() -> bool + Sync + use<>> {
        // Like tokio's own handle, this one does not block.
        let tcp = std::net::TcpStream::from(self.stream.get_ref().0.as_fd().try_clone_to_owned()?);
        let (revoked, holders) = (self.revoked.clone(), self.holders.clone());
        // A caller sends nothing while it waits, so there is something to read only once it has gone.
        let is_open =
            move || tcp.peek(&mut [0]).is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock);
        Ok(move || is_open() && !revoked.refuses_any(&holders))
    }

    /// Replies with the result of `work`. That continues if the caller leaves, so that no order stops between two steps.
    pub(crate) async fn answer<T: Serialize>(
        &mut self,
        work: impl Future<Output = Result<T>>,
    ) -> Result {
        let (mut work, mut told) = (pin!(timeout(LONGEST, work)), Ok(()));
        let reply = loop {
            match timeout(Duration::from_secs(1), &mut work).await {
                Err(_) if told.is_ok() => told = self.send(&Reply::<()>::Working).await,
                Err(_) => {}
                Ok(Ok(Ok(done))) => break Reply::Done(done),
                Ok(Ok(Err(error))) => break Reply::Failed(error.to_string()),
                Ok(Err(_)) => break Reply::Failed("it has not ended in ten minutes".to_owned()),
            }
        };
        told?;
        self.send(&reply).await
    }
}

//! The socket for an operator's orders. Whoever can open it controls the cluster.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use nodeseal::secret::SecretBytes;
use nodeseal_openraft10::order::MAX_ORDER;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use crate::transport::Manager;

const SOCKET: &str = "operator/socket";

/// Call it once the node has started, because no other process then uses the directory.
pub fn bind(node: &Path) -> io::Result<UnixListener> {
    // The directory keeps others out. A socket's own mode could be set only after it has begun to listen.
    let (private, socket) = (node.join("operator"), node.join(SOCKET));
    fs::create_dir_all(&private)?;
    fs::set_permissions(&private, Permissions::from_mode(0o700))?;
    let _ = fs::remove_file(&socket); // of the last run
    UnixListener::bind(socket)
}

pub async fn serve(listener: UnixListener, manager: Manager) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(answer(stream, manager.clone()))),
            // As for a lack of file descriptors, which passes.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn answer(mut stream: UnixStream, manager: Manager) -> io::Result<()> {
    let by = format!("uid {}", stream.peer_cred()?.uid()); // for the audit files
    let order = receive(&mut stream).await?;
    let report = manager.operate_json(&by, order.expose()).await;
    stream.write_all(report.expose()).await
}

/// Brings an order to the node in this directory, and returns its report.
pub async fn send(node: &Path, order: &[u8]) -> io::Result<SecretBytes> {
    let mut stream = UnixStream::connect(node.join(SOCKET)).await.map_err(|error| {
        io::Error::other(format!(
            "no node of yours runs in {node:?}, so start it, or name a running one with --dir: {error}"
        ))
    })?;
    stream.write_all(order).await?;
    stream.shutdown().await?;
    receive(&mut stream).await
}

/// Reads to the end, into a buffer that is wiped. A message that fills the buffer is too long, and fails at its parser.
async fn receive(stream: &mut UnixStream) -> io::Result<SecretBytes> {
    let (mut bytes, mut len) = (SecretBytes::from(vec![0; MAX_ORDER + 1]), 0);
    while let more @ 1.. = stream.read(&mut bytes.expose_mut()[len..]).await? {
        len += more;
    }
    bytes.resize(len);
    Ok(bytes)
}

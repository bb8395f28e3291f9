//! What clients may ask.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::Result;
use crate::node::Node;
use crate::rows::Command;

const MAX_NAME: usize = 256;
const MAX_VALUE: usize = 64 << 10;
/// A node that is further behind lets the client read elsewhere.
const CATCHING_UP: Duration = Duration::from_secs(2);

/// A type of its own, in which a client cannot express a key command.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Put(String, String),
    Get(String),
    /// Reads this node's state, which may lack the latest writes.
    Peek(String),
}

/// Returns a value that was asked for, or the outer `None` if another node must answer.
pub(crate) async fn answer(node: &Node, request: Request) -> Result<Option<Option<String>>> {
    let value = |name| Ok(Some(node.rows.lock().values.get(&name).cloned()));
    match request {
        Request::Peek(name) => value(name),
        _ if !node.dir.health().is_ready() => Ok(None),
        Request::Put(name, value) if name.len() > MAX_NAME || value.len() > MAX_VALUE => {
            Err("a name has at most 256 bytes, and a value 64 KiB".into())
        }
        Request::Put(name, value) => {
            Ok(node.submit(Command::Put(name, value)).await?.map(|()| None))
        }
        Request::Get(name) => match timeout(CATCHING_UP, node.manager.barrier()).await {
            Ok(Ok(())) => value(name),
            _ => Ok(None),
        },
    }
}

//! The program before the move. Nothing in this module knows of nodeseal.

pub mod disk;
mod machine;
mod server;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft_rt_tokio::TokioRuntime;
use serde::{Deserialize, Serialize};
use serde_json::{from_slice as decode, to_vec as encode};

pub use server::start;

/// The name of the log in a node's directory.
pub const LOG: &str = "raft.redb";

#[derive(Clone, Serialize, Deserialize)]
pub struct Put {
    pub key: String,
    /// `None` removes the row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
}

// openraft logs commands.
impl fmt::Debug for Put {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.key)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "op")]
pub enum Command {
    Put(Put),
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

openraft::declare_raft_types!(pub Types: D = Command, R = Option<String>, AsyncRuntime = TokioRuntime);

pub type Map = BTreeMap<String, String>;

/// The state, in memory. Clones share it.
#[derive(Clone, Default)]
pub struct Rows(Arc<Mutex<Map>>);

impl Rows {
    pub fn lock(&self) -> MutexGuard<'_, Map> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the previous value.
    pub fn put(&self, Put { key, value }: Put) -> Option<String> {
        match value {
            Some(value) => self.lock().insert(key, value),
            None => self.lock().remove(&key),
        }
    }
}

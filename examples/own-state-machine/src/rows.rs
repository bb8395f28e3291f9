//! The state machine: a map in memory.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nodeseal_openraft10::{Application, ClusterCommand, Json, Reply};
use openraft_rt_tokio::TokioRuntime;
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Serialize, Deserialize)]
pub struct Put {
    pub key: String,
    pub value: Value,
}

pub type Command = nodeseal_openraft10::Command<Json<Put>>;

openraft::declare_raft_types!(
    pub Types: D = Command, R = Reply<Option<Value>>, AsyncRuntime = TokioRuntime
);

/// Clones share the map, so the server can read it.
#[derive(Clone, Default)]
pub struct Rows(Arc<Mutex<BTreeMap<String, Value>>>);

impl Rows {
    pub fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Value>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Application for Rows {
    type Command = Command;
    type Reply = Option<Value>; // the previous value
    type Snapshot = BTreeMap<String, Value>;

    fn cluster_command(command: &Command) -> Option<&ClusterCommand> {
        command.keys()
    }

    fn applied(&mut self) -> io::Result<Option<u64>> {
        Ok(None) // a state in memory starts empty
    }

    fn apply(&mut self, commands: Vec<(u64, Command)>, _last: u64) -> io::Result<Vec<Self::Reply>> {
        let mut rows = self.lock();
        let replies = commands.into_iter().map(|(_index, command)| match command {
            Command::Own(put) => rows.insert(put.key.clone(), put.into_inner().value),
            Command::Keys(_) => None, // the wrapper keeps these to itself
        });
        Ok(replies.collect())
    }

    fn snapshot(&mut self) -> io::Result<Self::Snapshot> {
        Ok(self.lock().clone())
    }

    fn save(snapshot: Self::Snapshot, to: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer(to, &snapshot)?)
    }

    fn load(&mut self, from: &mut dyn Read, _last: u64) -> io::Result<()> {
        *self.lock() = serde_json::from_reader(from)?;
        Ok(())
    }
}

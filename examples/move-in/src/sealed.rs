//! The program after the move: its command has one more variant, and its rows are an `Application`.

pub mod moving;
mod server;

use std::fmt;
use std::io::{self, Read, Write};

use nodeseal_openraft10::{Application, ClusterCommand, Encoding, Reply};
use openraft_rt_tokio::TokioRuntime;
use serde::{Deserialize, Serialize};

use crate::old::{Map, Put, Rows};

pub use server::{Manager, start};

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "op")]
pub enum Command {
    Put(Put),
    Keys { keys: ClusterCommand },
}

impl From<ClusterCommand> for Command {
    fn from(keys: ClusterCommand) -> Self {
        Self::Keys { keys }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

openraft::declare_raft_types!(
    pub Types: D = Command, R = Reply<Option<String>>, AsyncRuntime = TokioRuntime
);

impl Application for Rows {
    type Command = Command;
    type Reply = Option<String>;
    type Snapshot = Map;

    const ENCODING: Option<Encoding> = Some(moving::ENCODING);

    fn cluster_command(command: &Command) -> Option<&ClusterCommand> {
        if let Command::Keys { keys } = command { Some(keys) } else { None }
    }

    fn applied(&mut self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    fn apply(&mut self, commands: Vec<(u64, Command)>, _: u64) -> io::Result<Vec<Self::Reply>> {
        let replies = commands.into_iter().map(|(_, command)| match command {
            Command::Put(put) => self.put(put),
            Command::Keys { .. } => None,
        });
        Ok(replies.collect())
    }

    fn snapshot(&mut self) -> io::Result<Map> {
        Ok(self.lock().clone())
    }

    // The old program's bytes, because snapshots pass between old and new nodes.
    fn save(rows: Map, to: &mut dyn Write) -> io::Result<()> {
        Ok(serde_json::to_writer(to, &rows)?)
    }

    fn load(&mut self, from: &mut dyn Read, _: u64) -> io::Result<()> {
        *self.lock() = serde_json::from_reader(from)?;
        Ok(())
    }
}

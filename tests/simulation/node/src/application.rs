//! The commands, and the state machine around a [`Database`].

use std::io::{self, Read, Write};
use std::sync::Arc;

use nodeseal_openraft10::{Application, ClusterCommand, Reply};
use serde::{Deserialize, Serialize};

/// The application's only command. It appends `id` to a row, and replaces the row's padding.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Put {
    pub id: u64,
    pub row: u8,
    pub padding: String,
}

pub(crate) type Command = nodeseal_openraft10::Command<Put>;

openraft::declare_raft_types!(
    pub(crate) Types: D = Command, R = Reply<usize>, AsyncRuntime = openraft_rt_tokio::TokioRuntime
);

/// Writes the state of one moment.
pub type Save = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// The methods of [`Application`], for a trait object.
pub trait Database: Send + Sync {
    fn applied(&self) -> Option<u64>;
    /// Takes each write with its index in the log, and returns its place in its row.
    fn apply(&self, puts: Vec<(u64, Put)>, last: u64) -> io::Result<Vec<usize>>;
    fn snapshot(&self) -> Save;
    fn load(&self, from: &mut dyn Read, last: u64) -> io::Result<()>;
}

pub(crate) struct App(pub(crate) Arc<dyn Database>);

impl Application for App {
    type Command = Command;
    type Reply = usize;
    type Snapshot = Save;

    fn cluster_command(command: &Command) -> Option<&ClusterCommand> {
        command.keys()
    }

    fn applied(&mut self) -> io::Result<Option<u64>> {
        Ok(self.0.applied())
    }

    fn apply(&mut self, commands: Vec<(u64, Command)>, last: u64) -> io::Result<Vec<usize>> {
        let own = |(index, command)| match command {
            Command::Own(put) => (index, put),
            Command::Keys(_) => panic!("a key command has reached the application"),
        };
        self.0.apply(commands.into_iter().map(own).collect(), last)
    }

    fn snapshot(&mut self) -> io::Result<Save> {
        Ok(self.0.snapshot())
    }

    fn save(snapshot: Save, to: &mut dyn Write) -> io::Result<()> {
        snapshot(to)
    }

    fn load(&mut self, from: &mut dyn Read, last: u64) -> io::Result<()> {
        self.0.load(from, last)
    }
}

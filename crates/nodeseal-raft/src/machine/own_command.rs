//! A command type for an application that has none yet.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::command::ClusterCommand;

/// Your command or the cluster's, as the engine's type of commands.
///
/// `Display` and `Debug` show no value, because openraft logs commands. A program that already has a command type adds a
/// variant to that instead: see [`Application`](super::Application).
///
/// # Examples
///
/// ```
/// use nodeseal_raft::machine::Command;
///
/// let command = Command::Own("hunter2");
/// assert!(!format!("{command} {command:?}").contains("hunter2"));
/// assert_eq!(command.into_own(), Some("hunter2"));
/// ```
#[derive(Clone, Serialize, Deserialize)]
pub enum Command<T> {
    /// One of the application's own commands.
    Own(T),
    /// A key command, which only a manager makes.
    Keys(ClusterCommand),
}

impl<T> Command<T> {
    /// Returns the key command, for [`Application::cluster_command`](super::Application::cluster_command).
    pub const fn keys(&self) -> Option<&ClusterCommand> {
        if let Self::Keys(command) = self { Some(command) } else { None }
    }

    /// Returns the application's command. [`Application::apply`](super::Application::apply) gets no other.
    pub fn into_own(self) -> Option<T> {
        if let Self::Own(command) = self { Some(command) } else { None }
    }
}

impl<T> From<ClusterCommand> for Command<T> {
    fn from(command: ClusterCommand) -> Self {
        Self::Keys(command)
    }
}

impl<T> fmt::Debug for Command<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Own(_) => f.write_str("Own(..)"),
            Self::Keys(command) => fmt::Debug::fmt(command, f),
        }
    }
}

impl<T> fmt::Display for Command<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

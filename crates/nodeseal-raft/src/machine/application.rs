//! An application's own state machine, as the wrapper sees it.

use std::io::{self, Read, Write};

use nodeseal::secret::SecretBytes;
use serde::{Deserialize, Serialize};

use super::{ClusterCommand, ClusterOutcome};
use crate::{Data, Encoding};

/// An application's own state machine, in memory or on disk, which a [`WithKeys`](super::WithKeys) wraps.
///
/// The state must follow from the commands and the snapshots alone, in the same way on every node. The wrapper keeps
/// the membership and the leaders' ids, and does not pass them on. Methods run on the store's threads, where they may
/// block. **An error stops the node**, so put the refusal of a command in its reply.
///
/// The wrapper seals the log and the snapshots, but not the application's own files: use
/// [`RowKeys`](nodeseal::keyring::RowKeys) for those. The manual's page "With your own state machine" has the steps.
///
/// # Examples
///
/// ```
/// use std::io::{self, Read, Write};
///
/// use nodeseal_raft::machine::{Application, ClusterCommand};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// enum Command {
///     Count,
///     Keys(ClusterCommand),
/// }
///
/// impl From<ClusterCommand> for Command {
///     fn from(command: ClusterCommand) -> Self {
///         Self::Keys(command)
///     }
/// }
///
/// struct Counter(usize);
///
/// impl Application for Counter {
///     type Command = Command;
///     type Reply = ();
///     type Snapshot = usize;
///
///     fn cluster_command(command: &Command) -> Option<&ClusterCommand> {
///         if let Command::Keys(command) = command { Some(command) } else { None }
///     }
///
///     fn applied(&mut self) -> io::Result<Option<u64>> {
///         Ok(None)
///     }
///
///     fn apply(&mut self, commands: Vec<(u64, Command)>, _last: u64) -> io::Result<Vec<()>> {
///         self.0 += commands.len();
///         Ok(vec![(); commands.len()])
///     }
///
///     fn snapshot(&mut self) -> io::Result<usize> {
///         Ok(self.0)
///     }
///
///     fn save(count: usize, to: &mut dyn Write) -> io::Result<()> {
///         write!(to, "{count}")
///     }
///
///     fn load(&mut self, from: &mut dyn Read, _last: u64) -> io::Result<()> {
///         self.0 = io::read_to_string(from)?.parse().map_err(io::Error::other)?;
///         Ok(())
///     }
/// }
/// ```
pub trait Application: Send + 'static {
    /// The engine's command: a [`Command`](super::Command), or a type of yours with one variant for a [`ClusterCommand`]. That
    /// one controls the keys. An adapter's `submit` and `write` refuse it, but the engine's own calls do not.
    ///
    /// serde decodes a `Vec<u8>` byte by byte, so with postcard, give such a field `#[serde(with = "serde_bytes")]`.
    /// The log stores the same bytes either way.
    type Command: Data + From<ClusterCommand>;
    /// The answer to one of the application's own commands.
    type Reply: Send + 'static;
    /// The state at one moment, such as a clone or an owned read transaction.
    type Snapshot: Send + 'static;

    /// The encoding of new entries and snapshots. Every start records it, so no node lacks it. `None` keeps what the store
    /// has, which is postcard in a new one.
    const ENCODING: Option<Encoding> = None;

    /// Returns the content of the cluster's variant, and `None` for every other.
    ///
    /// # A key command that does not decode
    ///
    /// Once such a command is committed, it stops every node at every start. If a later release of nodeseal wrote it, run
    /// that release. Otherwise a program has passed it to the engine unchecked, and you can get past it:
    ///
    /// 1. Close the route by which it came. Then read its bytes on a stopped node, as below, with the crate
    ///    `nodeseal-raft`.
    /// 2. Build your program so that this method returns `None` for **exactly those bytes**, and [`Application::apply`]
    ///    answers that command without changing anything. Start every node with that build. A node that ignored every
    ///    command which it cannot decode would diverge from one that runs a later release.
    /// 3. Rotate the unlock key. When no manager has a duty left, the entry is purged, and you can remove the exception.
    ///
    /// ```
    /// use nodeseal_raft::format::Payload;
    /// use nodeseal_raft::machine::{Application, ClusterCommand};
    /// use nodeseal_raft::{Data, Log};
    ///
    /// /// `store` comes from `NodeDir::open`, and `index` from the error. `Node` is the engine's type for a member's address.
    /// async fn find<A: Application, Node: Data>(store: nodeseal::Store, index: u64) -> std::io::Result<Option<Vec<u8>>> {
    ///     let entry = Log::<u64>::new(store)?.read::<Node, A::Command>(index..=index).await?.pop();
    ///     let Some(Payload::Normal(command)) = entry.map(|entry| entry.payload) else { return Ok(None) };
    ///     // A later release's command may hold keys, so do not publish the bytes.
    ///     Ok(A::cluster_command(&command).map(ClusterCommand::encoded).map(Vec::from))
    /// }
    /// ```
    fn cluster_command(command: &Self::Command) -> Option<&ClusterCommand>;

    /// Returns the `last` that was stored with the state, or `None` if the state is empty, as one in memory is at a
    /// start. It is called once, before any other method.
    ///
    /// # Errors
    ///
    /// Returns an error if the state cannot be read.
    fn applied(&mut self) -> io::Result<Option<u64>>;

    /// Applies the application's own commands among the entries up to the index `last`, and returns one reply for each.
    /// Each comes with its index, and there may be none.
    ///
    /// A state on disk stores `last` atomically with the changes. It need not sync them: what a crash takes comes again.
    ///
    /// # Errors
    ///
    /// Returns an error if the state cannot be written.
    fn apply(
        &mut self,
        commands: Vec<(u64, Self::Command)>,
        last: u64,
    ) -> io::Result<Vec<Self::Reply>>;

    /// Captures the state. Later commands must not change the result, and wait until this returns.
    ///
    /// # Errors
    ///
    /// Returns an error if the state cannot be read. A full disk only puts the snapshot off.
    fn snapshot(&mut self) -> io::Result<Self::Snapshot>;

    /// Writes the whole captured state, in a form that every node loads. Commands continue meanwhile. `to` has a buffer, which
    /// nodeseal flushes and wipes, so add none.
    ///
    /// With row keys, call [`RowKeys::save_rows`](nodeseal::keyring::RowKeys::save_rows) here. A `save` that opens no row raises
    /// [`Alert::RowsUnopened`](nodeseal::Alert::RowsUnopened).
    ///
    /// # Errors
    ///
    /// Returns the errors of `to`. If the disk is full, the snapshot is only put off.
    fn save(snapshot: Self::Snapshot, to: &mut dyn Write) -> io::Result<()>;

    /// Replaces the whole state with what [`Application::save`] wrote. A state on disk stores `last` atomically with
    /// the end of that, so that an interrupted call is repeated at the next start. `from` has a buffer, which nodeseal
    /// wipes, so add none.
    ///
    /// With row keys, call [`RowKeys::load_rows`](nodeseal::keyring::RowKeys::load_rows) here. This method then also runs after a
    /// leak, on every node and while that serves reads. So write every row again, also an unchanged one, and let no reader see the call half done. One
    /// transaction suffices. Without such transactions, fill a new directory and swap it, or hold a lock.
    ///
    /// # Errors
    ///
    /// Returns an error if the bytes do not decode, or the state cannot be written.
    fn load(&mut self, from: &mut dyn Read, last: u64) -> io::Result<()>;

    /// Returns the cluster's encoded state in a snapshot from before the wrapper. Implement it only if you embedded an
    /// [`AsyncReplica`](super::AsyncReplica) then.
    ///
    /// # Errors
    ///
    /// Returns an error if the bytes do not decode.
    fn embedded_cluster(_snapshot: &mut dyn Read) -> io::Result<Option<SecretBytes>> {
        Ok(None)
    }
}

/// The result of an entry in a wrapped state machine, for the engine's type of replies.
///
/// # Examples
///
/// ```
/// assert_eq!(nodeseal_raft::machine::Reply::Own(7).into_own(), Some(7));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply<T> {
    /// The application's answer to its own command.
    Own(T),
    /// The result of any other entry.
    Cluster(ClusterOutcome),
}

impl<T> Reply<T> {
    /// Returns the application's answer, which every command of its own has.
    pub fn into_own(self) -> Option<T> {
        if let Self::Own(reply) = self { Some(reply) } else { None }
    }
}

impl<T> From<Reply<T>> for Option<ClusterOutcome> {
    fn from(reply: Reply<T>) -> Self {
        if let Reply::Cluster(outcome) = reply { Some(outcome) } else { None }
    }
}

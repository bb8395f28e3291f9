//! The checks on an application's own command, before it is proposed.

use core::any::TypeId;
use std::io;

use nodeseal::secret::SecretBytes;

use super::{Consensus, Manager};
use crate::Data;
use crate::format::{Encoding, Entry, FormatError, LeaderId, LogId, Payload, TypeCheck, ValueKind};
use crate::guard::Commands;

/// The size of an entry from which its command is refused, in bytes. The store takes 64 MiB. But an entry
/// holds up all later ones on its way, and for good on a network that gives it too little time.
const TOO_LARGE: usize = 1 << 20;

impl<E: Consensus> Manager<E> {
    /// Checks one of the application's commands, waits for room in the log, and awaits `write` until the deadline. It is public
    /// for the adapters.
    #[doc(hidden)]
    pub async fn write_own<D: Data, F: Future>(
        &self,
        command: D,
        write: impl FnOnce(D) -> F,
    ) -> io::Result<F::Output> {
        let (command, len) = self.encode_own(command).map(|(it, entry)| (it, entry.len()))?;
        let written = self.in_time(async move {
            let _admitted = self.admit(len).await;
            Ok(write(command).await)
        });
        written.await.map_err(|unknown| io::Error::new(io::ErrorKind::TimedOut, unknown))
    }
}

impl<E> Manager<E> {
    /// Returns `command` if it is one of the application's own, and the log can hold it.
    ///
    /// An adapter's `write` calls it. On another engine, call it on every command from a client before you propose that.
    /// `D` must be the [`Application::Command`](crate::machine::Application::Command) of the state machine.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidInput` for a key command, for a command that does not read back in the log's encoding, for one
    /// of about 1 MiB or more, and if the state machine is no [`WithKeys`](crate::machine::WithKeys) for commands of type `D`.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_raft::{Data, manager::Manager};
    /// # fn serve<E, D: Data>(manager: &Manager<E>, from_client: D, propose: fn(D)) -> std::io::Result<()> {
    /// propose(manager.check_own(from_client)?);
    /// # Ok(())
    /// # }
    /// ```
    pub fn check_own<D: Data>(&self, command: D) -> io::Result<D> {
        self.encode_own(command).map(|(command, _)| command)
    }

    /// Returns `None` unless the log has room for a proposal. It counts for as long as the result exists. It is public for the
    /// adapters.
    #[doc(hidden)]
    pub fn try_admit(&self, bytes: usize) -> Option<impl Send + Sync> {
        self.replica.budget().admit(bytes)
    }

    /// Reads what [`Manager::encode_own`] has returned, on any node. It is public for the adapters.
    #[doc(hidden)]
    pub fn decode_own<D: Data>(&self, entry: &[u8]) -> io::Result<D> {
        match Entry::<(), (), D>::read(0, entry, TypeCheck::of(self.replica.store()))?.payload {
            Payload::Normal(command) => Ok(command),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, "the entry has no command")),
        }
    }

    /// Like [`Manager::check_own`], but also returns the command's entry. It is public for the adapters.
    #[doc(hidden)]
    pub fn encode_own<D: Data>(&self, command: D) -> io::Result<(D, SecretBytes)> {
        let refused = |why: Box<dyn std::error::Error + Send + Sync>| {
            io::Error::new(io::ErrorKind::InvalidInput, why)
        };
        let commands = self.replica.commands.filter(|it| it.id == TypeId::of::<D>());
        let Commands { keys_of, .. } = commands.ok_or_else(|| {
            refused("the state machine is no `WithKeys` with commands of this type".into())
        })?;
        let id = LogId::<()> { leader: LeaderId { term: 0, node: None }, index: 0 };
        let entry = Entry::<_, (), _> { id, payload: Payload::Normal(command) };
        let (encoding, mut bytes) = (Encoding::of(self.replica.store())?, SecretBytes::new());
        let read = entry.round_trip(encoding, &mut bytes).map_err(|error| refused(error.into()))?;
        match (entry.payload, read.payload, bytes.len()) {
            (_, _, len @ TOO_LARGE..) => Err(refused(
                FormatError::TooLarge { what: ValueKind::Command, len, max: TOO_LARGE - 1 }.into(),
            )),
            // With an untagged enum, a command can come back as another variant.
            (Payload::Normal(command), Payload::Normal(read), _)
                if keys_of(&command).or(keys_of(&read)).is_none() =>
            {
                Ok((command, bytes))
            }
            _ => Err(refused(
                "the command controls the cluster's keys: use `change_keys` or `propose`".into(),
            )),
        }
    }
}

//! The checks on an application's own command, before it is proposed.

use std::io;

use nodeseal::secret::SecretBytes;

use super::Manager;
use crate::Data;
use crate::format::{Encoding, Entry, FormatError, LeaderId, LogId, Payload, ValueKind};

/// The size of an entry from which its command is refused, in bytes. The store takes 64 MiB. But an entry that does not
/// reach a follower within openraft's timeout is sent again and again, and blocks all later ones.
const TOO_LARGE: usize = 1 << 20;

impl<E> Manager<E> {
    /// Returns `command` if it is one of the application's own, and the log can hold it. It is public for the adapters.
    #[doc(hidden)]
    pub fn check_own<D: Data>(&self, command: D) -> io::Result<D> {
        let refused = |why: Box<dyn std::error::Error + Send + Sync>| {
            io::Error::new(io::ErrorKind::InvalidInput, why)
        };
        let is_own = self.replica.is_own.ok_or_else(|| {
            refused("the state machine is no `WithKeys`, so it has no commands of its own".into())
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
                if is_own(&command) && is_own(&read) =>
            {
                Ok(command)
            }
            _ => Err(refused(
                "the command controls the cluster's keys: use `change_keys` or `propose`".into(),
            )),
        }
    }
}

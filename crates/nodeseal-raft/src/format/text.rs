//! Version 2 of entries and snapshots' metadata, in which a JSON text takes the place of each command and node's data.

use std::io::{self, Write};

use nodeseal::secret::SecretBytes;
use nodeseal::store::MAX_ENTRY;
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer, ser};

use super::{FormatError, Membership, Payload, ValueKind, missing};

/// A value that `serde` writes as the bytes of its JSON.
pub(super) struct Text<'a, T>(&'a T);

impl<T: Serialize> Serialize for Text<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut text = Limited(SecretBytes::new());
        serde_json::to_writer(&mut text, self.0)
            .map_err(|_| ser::Error::custom("JSON cannot hold its type"))?;
        serializer.serialize_bytes(text.0.expose())
    }
}

/// A buffer that takes no more than an entry can hold.
struct Limited(SecretBytes);

impl Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() > MAX_ENTRY - self.0.len() {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn parse<T: DeserializeOwned>(what: ValueKind, text: &[u8]) -> Result<T, FormatError> {
    // serde's messages quote the value, which may be a secret.
    serde_json::from_slice(text).map_err(|error| match missing::field(&error) {
        Some(field) => FormatError::MissingField { what, field },
        None => FormatError::corrupted(
            what,
            format_args!("its JSON fails at column {}", error.column()),
        ),
    })
}

impl<N: Ord, M> Membership<N, M> {
    pub(super) fn to_text(&self) -> Membership<&N, Text<'_, M>> {
        Membership {
            configs: self.configs.iter().map(|voters| voters.iter().collect()).collect(),
            nodes: self.nodes.iter().map(|(id, node)| (id, Text(node))).collect(),
        }
    }
}

impl<N: Ord> Membership<N, &[u8]> {
    pub(super) fn parse<M: DeserializeOwned>(
        self,
        what: ValueKind,
    ) -> Result<Membership<N, M>, FormatError> {
        let nodes = self.nodes.into_iter().map(|(id, text)| parse(what, text).map(|it| (id, it)));
        Ok(Membership { configs: self.configs, nodes: nodes.collect::<Result<_, _>>()? })
    }
}

impl<N: Ord, M, D> Payload<N, M, D> {
    pub(super) fn to_text(&self) -> Payload<&N, Text<'_, M>, Text<'_, D>> {
        match self {
            Self::Blank => Payload::Blank,
            Self::Normal(command) => Payload::Normal(Text(command)),
            Self::Membership(members) => Payload::Membership(members.to_text()),
        }
    }
}

impl<N: Ord> Payload<N, &[u8], &[u8]> {
    pub(super) fn parse<M: DeserializeOwned, D: DeserializeOwned>(
        self,
        what: ValueKind,
    ) -> Result<Payload<N, M, D>, FormatError> {
        Ok(match self {
            Self::Blank => Payload::Blank,
            Self::Normal(text) => Payload::Normal(parse(what, text)?),
            Self::Membership(members) => Payload::Membership(members.parse(what)?),
        })
    }
}

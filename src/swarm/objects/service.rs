//! Service objects and their references to secrets.

use std::collections::BTreeMap;

use super::{Annotations, Meta, last_bytes};
use crate::error::{Error, Result};
use crate::wal::proto::Fields;

/// The parts of a service that concern secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Service {
    /// The id.
    pub id: String,
    /// The version and timestamps.
    pub meta: Meta,
    /// The name.
    pub name: String,
    /// The labels.
    pub labels: BTreeMap<String, String>,
    /// The secrets that its tasks are granted.
    pub secrets: Vec<SecretReference>,
    /// The secrets of the previous specification, which a rollback restores, or `None` if there is none.
    pub previous_secrets: Option<Vec<SecretReference>>,
}

/// A grant of a secret to a service's tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct SecretReference {
    /// Id of the secret.
    pub secret_id: String,
    /// The secret's name at the time of the grant.
    pub secret_name: String,
    /// The file in which a task finds the secret.
    pub target: Option<FileTarget>,
}

/// The file in which a task finds a secret. Swarm does not validate any of these fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct FileTarget {
    /// The name under `/run/secrets`, or an absolute path.
    pub name: String,
    /// The owner, as text.
    pub uid: String,
    /// The group, as text.
    pub gid: String,
    /// The mode as a Go `FileMode`, whose permission bits are the same as on Unix.
    pub mode: u32,
}

impl Service {
    pub(crate) fn parse(message: &[u8]) -> Result<Self> {
        let mut service = Self::default();
        for field in Fields::of(message) {
            match field? {
                (1, value) => service.id = value.text()?.to_owned(),
                (2, value) => service.meta = Meta::parse(value.bytes()?)?,
                (3, value) => {
                    let spec = value.bytes()?;
                    let annotations = Annotations::parse(last_bytes(spec, 1)?)?;
                    (service.name, service.labels) = (annotations.name, annotations.labels);
                    service.secrets = of_task_spec(last_bytes(spec, 2)?)?;
                }
                (6, value) => {
                    let spec = value.bytes()?;
                    service.previous_secrets = Some(of_task_spec(last_bytes(spec, 2)?)?);
                }
                _ => {}
            }
        }
        Ok(service)
    }
}

/// Returns the secrets that a task specification grants.
pub(super) fn of_task_spec(spec: &[u8]) -> Result<Vec<SecretReference>> {
    let mut references = Vec::new();
    for field in Fields::of(last_bytes(spec, 1)?) {
        if let (12, value) = field? {
            references.push(SecretReference::parse(value.bytes()?)?);
        }
    }
    Ok(references)
}

impl SecretReference {
    fn parse(message: &[u8]) -> Result<Self> {
        let mut reference = Self::default();
        for field in Fields::of(message) {
            match field? {
                (1, value) => reference.secret_id = value.text()?.to_owned(),
                (2, value) => reference.secret_name = value.text()?.to_owned(),
                (3, value) => reference.target = Some(FileTarget::parse(value.bytes()?)?),
                _ => {}
            }
        }
        Ok(reference)
    }
}

impl FileTarget {
    fn parse(message: &[u8]) -> Result<Self> {
        let mut target = Self::default();
        for field in Fields::of(message) {
            match field? {
                (1, value) => target.name = value.text()?.to_owned(),
                (2, value) => target.uid = value.text()?.to_owned(),
                (3, value) => target.gid = value.text()?.to_owned(),
                (4, value) => {
                    let mode = u32::try_from(value.uint()?);
                    target.mode =
                        mode.map_err(|_| Error::corrupted("a file mode exceeds 32 bits"))?;
                }
                _ => {}
            }
        }
        Ok(target)
    }
}

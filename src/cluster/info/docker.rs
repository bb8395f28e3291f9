//! JSON serialization in the format of Docker's `inspect` commands.

use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

use super::{Labels, NodeInfo, SecretInfo, Selector, ServiceInfo};
use crate::grant::{Follow, Reference};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Version {
    index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Spec<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    labels: &'a Labels,
}

/// Serializes like `docker secret inspect`: `ID`, `Version`, `CreatedAt`, `UpdatedAt` and `Spec`. Adds `Current`,
/// `Versions` and, if set, `Expires`, `RotateBy` and `Selector`.
impl Serialize for SecretInfo {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("ID", &self.id)?;
        map.serialize_entry("Version", &Version { index: self.index })?;
        map.serialize_entry("CreatedAt", &self.created)?;
        map.serialize_entry("UpdatedAt", &self.updated)?;
        map.serialize_entry("Spec", &Spec { name: Some(&self.name), labels: &self.labels })?;
        map.serialize_entry("Current", &self.current)?;
        map.serialize_entry("Versions", &self.versions)?;
        if let Some(expires) = self.dates.expires {
            map.serialize_entry("Expires", &expires)?;
        }
        if let Some(rotate_by) = self.dates.rotate_by {
            map.serialize_entry("RotateBy", &rotate_by)?;
        }
        if self.selector != Selector::default() {
            map.serialize_entry("Selector", &self.selector)?;
        }
        map.end()
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceSpec<'a> {
    name: &'a str,
    labels: &'a Labels,
    task_template: TaskTemplate<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TaskTemplate<'a> {
    container_spec: ContainerSpec<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerSpec<'a> {
    secrets: Vec<SecretReference<'a>>,
}

#[derive(Serialize)]
struct SecretReference<'a> {
    #[serde(rename = "File")]
    file: FileTarget<'a>,
    #[serde(rename = "SecretID")]
    id: &'a str,
    #[serde(rename = "SecretName")]
    name: &'a str,
    #[serde(rename = "Version", skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
}

#[derive(Serialize)]
struct FileTarget<'a> {
    #[serde(rename = "Name")]
    name: &'a str,
    #[serde(rename = "UID")]
    uid: String,
    #[serde(rename = "GID")]
    gid: String,
    #[serde(rename = "Mode")]
    mode: u32,
}

impl<'a> From<&'a Reference> for SecretReference<'a> {
    fn from(reference: &'a Reference) -> Self {
        let file = FileTarget {
            name: reference.target.as_str(),
            uid: reference.uid.to_string(),
            gid: reference.gid.to_string(),
            mode: reference.mode.bits(),
        };
        let version = match reference.follow {
            Follow::Pinned(number) => Some(number),
            Follow::Current => None,
        };
        Self { file, id: reference.secret.as_str(), name: &reference.name, version }
    }
}

/// Serializes the fields shared with `docker service inspect`: `ID`, `Version`, `CreatedAt`, `UpdatedAt`, `Spec` and,
/// if present, `PreviousSpec`. Adds `Tasks`, and a `Version` for each pinned secret.
impl Serialize for ServiceInfo {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let spec = |references| {
            let secrets = <[Reference]>::iter(references).map(SecretReference::from).collect();
            let task_template = TaskTemplate { container_spec: ContainerSpec { secrets } };
            ServiceSpec { name: &self.name, labels: &self.labels, task_template }
        };
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("ID", &self.id)?;
        map.serialize_entry("Version", &Version { index: self.index })?;
        map.serialize_entry("CreatedAt", &self.created)?;
        map.serialize_entry("UpdatedAt", &self.updated)?;
        map.serialize_entry("Spec", &spec(&self.references))?;
        if let Some(previous) = &self.previous {
            map.serialize_entry("PreviousSpec", &spec(previous))?;
        }
        map.serialize_entry("Tasks", &self.tasks)?;
        map.end()
    }
}

/// Serializes the fields shared with `docker node inspect`: `ID`, `Version`, `CreatedAt`, `UpdatedAt` and the labels in
/// `Spec`. Adds `Sequence`, `Tasks` and, if reported, `Keys`.
impl Serialize for NodeInfo {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("ID", &self.id)?;
        map.serialize_entry("Version", &Version { index: self.index })?;
        map.serialize_entry("CreatedAt", &self.created)?;
        map.serialize_entry("UpdatedAt", &self.updated)?;
        map.serialize_entry("Spec", &Spec { name: None, labels: &self.labels })?;
        map.serialize_entry("Sequence", &self.sequence)?;
        map.serialize_entry("Tasks", &self.tasks)?;
        if let Some(keys) = &self.keys {
            map.serialize_entry("Keys", keys)?;
        }
        map.end()
    }
}

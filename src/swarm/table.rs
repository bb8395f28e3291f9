//! The store's tables with all that Swarm keeps in them, as JSON.

// One line per field.
#[rustfmt::skip]
mod schema;

use std::path::Path;

use schema::{FieldType, Message};
use serde_json::{Map, Value as Json};

use crate::error::{Error, Result};
use crate::fs::Fs;
use crate::key::UnlockKey;
use crate::secret::SecretBytes;
use crate::swarm::finding::{DataLoss, Finding, FindingKind, Findings, at};
use crate::swarm::image::{Image, version};
use crate::swarm::layout::Layout;
use crate::swarm::objects::{SwarmObjectKind, Timestamp, id, last_bytes, map_entry};
use crate::swarm::state::{check_cluster, gather, read_key_file};
use crate::wal::proto::{Fields, Value};

/// All readable objects of one kind.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Table {
    /// The objects, sorted by id.
    pub objects: Vec<StoredObject>,
    /// The findings about the log and snapshots. [`Finding::loss`] describes any lost data.
    pub findings: Vec<Finding>,
}

/// An object with every field that Swarm stores.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredObject {
    /// The id.
    pub id: String,
    /// The name; empty for a task.
    pub name: String,
    /// The object as JSON, with the field names of Swarm's own definitions.
    ///
    /// Unset numbers and strings are omitted. Payloads, keys, tokens and credentials appear only as their length
    /// (`data_len`), and fields unknown to this version only as their number (`unknown_fields`). Environment variables,
    /// arguments and driver options are shown, as by `docker inspect`, and may hold credentials too.
    pub json: String,
}

/// Reads one table.
pub(crate) fn read(
    fs: &dyn Fs,
    dir: &Path,
    key: Option<&UnlockKey>,
    kind: SwarmObjectKind,
) -> Result<Table> {
    let (image, mut findings) = image(fs, dir, key)?;
    let mut objects = Vec::new();
    for (id, object) in image.objects(kind) {
        match (name(kind, object.expose()), json(message(kind), object.expose())) {
            (Ok(name), Ok(json)) => {
                let json = Json::from(json).to_string();
                objects.push(StoredObject { id: id.clone(), name, json });
            }
            (Err(error), _) | (_, Err(error)) => {
                let text = format!("the {kind} {id} cannot be read: {error}");
                let place = at(dir, None, None);
                findings.error(FindingKind::ContentCorrupted, place, text, Some(DataLoss::Content));
            }
        }
    }
    Ok(Table { objects, findings: findings.finish() })
}

/// Returns the payload of the config with this name or id, if there is one, and the findings.
pub(crate) fn config(
    fs: &dyn Fs,
    dir: &Path,
    key: Option<&UnlockKey>,
    wanted: &str,
) -> Result<(Option<SecretBytes>, Vec<Finding>)> {
    let (image, findings) = image(fs, dir, key)?;
    let payload = config_payload(image.objects(SwarmObjectKind::Config), wanted)?;
    Ok((payload, findings.finish()))
}

/// Finds a config's payload. An unreadable config is an error only if the wanted one is not found.
fn config_payload<'a>(
    configs: impl Iterator<Item = (&'a String, &'a SecretBytes)>,
    wanted: &str,
) -> Result<Option<SecretBytes>> {
    let (mut found, mut unread) = (Vec::new(), None);
    for (id, object) in configs {
        if id == wanted && found.is_empty() {
            found.push(object);
            break;
        }
        match name(SwarmObjectKind::Config, object.expose()) {
            Ok(name) => found.extend((name == wanted).then_some(object)),
            Err(error) => unread = unread.or(Some(error)),
        }
    }
    // If two configs share a name, the removal of the older one was lost.
    let Some(newest) = found.into_iter().max_by_key(|object| version(object).ok()) else {
        return unread.map_or(Ok(None), Err);
    };
    Ok(Some(SecretBytes::from(last_bytes(last_bytes(newest.expose(), 3)?, 2)?)))
}

fn image(fs: &dyn Fs, dir: &Path, key: Option<&UnlockKey>) -> Result<(Image, Findings)> {
    let layout = Layout::new(dir);
    let path = layout.key_file();
    let keys = read_key_file(fs, &path)?.unlock(key).map_err(|error| error.in_file(&path))?;
    let (mut findings, mut image) = (Findings::default(), Image::default());
    let raft = gather(fs, &layout, Some(&keys), &mut image, &mut findings)?.into_facts();
    check_cluster(&layout, &raft, image.cluster().is_ok(), &mut findings);
    Ok((image, findings))
}

const fn message(kind: SwarmObjectKind) -> Message {
    match kind {
        SwarmObjectKind::Node => schema::NODE,
        SwarmObjectKind::Service => schema::SERVICE,
        SwarmObjectKind::Task => schema::TASK,
        SwarmObjectKind::Network => schema::NETWORK,
        SwarmObjectKind::Cluster => schema::CLUSTER,
        SwarmObjectKind::Secret => schema::SECRET,
        SwarmObjectKind::Resource => schema::RESOURCE,
        SwarmObjectKind::Extension => schema::EXTENSION,
        SwarmObjectKind::Config => schema::CONFIG,
        SwarmObjectKind::Volume => schema::VOLUME,
        SwarmObjectKind::Other(_) => &[],
    }
}

/// Returns the name in an object's annotations, which two kinds keep outside a spec. For a node it is the host name.
pub(super) fn name(kind: SwarmObjectKind, object: &[u8]) -> Result<String> {
    let annotations = match kind {
        SwarmObjectKind::Resource | SwarmObjectKind::Extension => last_bytes(object, 3)?,
        SwarmObjectKind::Task | SwarmObjectKind::Other(_) => return Ok(String::new()),
        SwarmObjectKind::Node => last_bytes(object, 4)?,
        _ => last_bytes(last_bytes(object, 3)?, 1)?,
    };
    Ok(String::from_utf8_lossy(last_bytes(annotations, 1)?).into_owned())
}

fn json(message: Message, bytes: &[u8]) -> Result<Map<String, Json>> {
    let (mut fields, mut unknown) = (Map::new(), Vec::new());
    for field in Fields::of(bytes) {
        let (number, value) = field?;
        let Some((_, name, many, kind)) = message.iter().find(|(known, ..)| *known == number)
        else {
            unknown.push(Json::from(number));
            continue;
        };
        match kind {
            FieldType::Hidden => {
                let len = match value {
                    Value::Bytes(bytes) => bytes.len(),
                    _ => 0,
                };
                fields.insert(format!("{name}_len"), len.into());
            }
            FieldType::Map => {
                let (key, text) = map_entry(value.bytes()?)?;
                let map = fields.entry(*name).or_insert_with(|| Map::new().into());
                if let Json::Object(map) = map {
                    map.insert(key, text.into());
                }
            }
            _ if *many => {
                let list = fields.entry(*name).or_insert_with(|| Vec::<Json>::new().into());
                if let Json::Array(list) = list {
                    list.push(one(kind, value)?);
                }
            }
            _ => {
                fields.insert((*name).to_owned(), one(kind, value)?);
            }
        }
    }
    // An enum always has a value: protobuf omits the first variant.
    for (_, name, _, kind) in message {
        if let FieldType::One([(0, first), ..]) = kind {
            fields.entry(*name).or_insert_with(|| (*first).into());
        }
    }
    if !unknown.is_empty() {
        fields.insert("unknown_fields".to_owned(), unknown.into());
    }
    Ok(fields)
}

fn one(kind: &FieldType, value: Value<'_>) -> Result<Json> {
    Ok(match kind {
        FieldType::Text => String::from_utf8_lossy(value.bytes()?).into(),
        FieldType::Bytes => {
            value.bytes()?.iter().map(|byte| format!("{byte:02x}")).collect::<String>().into()
        }
        FieldType::Uint => value.uint()?.into(),
        FieldType::Int => value.uint()?.cast_signed().into(),
        FieldType::Bool => (value.uint()? != 0).into(),
        FieldType::Float => match value {
            Value::Fixed32(bits) => f32::from_bits(bits).into(),
            _ => return Err(Error::corrupted("a protobuf field of another type")),
        },
        FieldType::Time => Timestamp::parse(value.bytes()?)?.to_string().into(),
        FieldType::Span => {
            let (mut seconds, mut nanos) = (0_i64, 0_i64);
            for field in Fields::of(value.bytes()?) {
                match field? {
                    (1, value) => seconds = value.uint()?.cast_signed(),
                    (2, value) => nanos = value.uint()?.cast_signed(),
                    _ => {}
                }
            }
            seconds.saturating_mul(1_000_000_000).saturating_add(nanos).into()
        }
        FieldType::One(names) => {
            let number = value.uint()?;
            let known = names.iter().find(|(known, _)| *known == number);
            known.map_or_else(|| number.into(), |(_, name)| (*name).into())
        }
        FieldType::Boxed(kind) => {
            let mut found = one(kind, Value::Varint(0))?;
            for field in Fields::of(value.bytes()?) {
                if let (1, value) = field? {
                    found = one(kind, value)?;
                }
            }
            found
        }
        FieldType::In(message) => json(message, value.bytes()?)?.into(),
        // Both are handled per field, in `json`.
        FieldType::Hidden | FieldType::Map => Json::Null,
    })
}

/// Describes the changes in a log entry, such as `create secret db_password (id)`.
pub(crate) fn changes(request: &[u8]) -> Result<Vec<String>> {
    let mut changes = Vec::new();
    for field in Fields::of(request) {
        let (2, action) = field? else { continue };
        let (mut verb, mut object) = ("?", None);
        for field in Fields::of(action.bytes()?) {
            match field? {
                (1, value) => {
                    verb = match value.uint()? {
                        1 => "create",
                        2 => "update",
                        3 => "remove",
                        _ => "?",
                    };
                }
                (number, value) => {
                    object = Some((SwarmObjectKind::in_action(number), value.bytes()?))
                }
            }
        }
        if let Some((kind, object)) = object {
            let (id, name) = (id(object)?, name(kind, object)?);
            let named = if name.is_empty() { String::new() } else { format!("{name} ") };
            changes.push(format!("{verb} {kind} {named}({id})"));
        }
    }
    Ok(changes)
}

#[cfg(test)]
mod tests;

//! A value that is stored with the names of its fields.

use core::fmt;
use core::marker::PhantomData;
use core::ops::Deref;
use std::sync::Arc;

use nodeseal::secret::SecretBytes;
use serde::de::{self, DeserializeOwned, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

use crate::format::{FormatError, ValueKind, missing};

/// Names the format, so that a string which was stored before is not taken for a value.
const PREFIX: &str = "json1:";
/// The maximum length of the text. A store's entry has room for several.
const MAX_LEN: usize = 16 << 20;
/// Half of what `serde_json` reads, so that the value still loads from inside a snapshot.
const MAX_DEPTH: usize = 64;
const WHAT: ValueKind = ValueKind::Json;

/// A part of a command that is stored as JSON, and so has none of [postcard's limits](crate::Data).
///
/// Its type may use `skip_serializing_if`, `flatten`, tagged enums and `serde_json::Value`, and may gain fields with
/// `#[serde(default)]`. A node that does not know a field ignores it, but stores and sends the text unchanged.
///
/// A program that already has a log may use it **only in a new, last variant** of its command. `Debug` shows only the
/// length.
///
/// It also changes what the network carries. If your messages are JSON already, choose
/// [`Encoding::Json`](crate::Encoding::Json) instead.
///
/// # Security
///
/// serde frees unwiped copies of a string with an escape, such as a PEM key's line breaks. Keep such a secret outside
/// the `Json`, in a field that wipes itself.
///
/// # Format
///
/// `serde` writes one string: `json1:`, and the JSON text.
///
/// # Examples
///
/// ```
/// use nodeseal_raft::Json;
///
/// let spec = Json::new(&serde_json::json!({ "replicas": 3 }))?;
/// let stored = postcard::to_stdvec(&spec)?;
/// assert_eq!(postcard::from_bytes::<Json<serde_json::Value>>(&stored)?["replicas"], 3);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Json<T> {
    text: Arc<SecretBytes>,
    value: T,
}

impl<T: DeserializeOwned> Json<T> {
    /// Encodes `value`, and holds what every node will decode from that. A bad value thus fails here, and does not stop
    /// the leader. As always in JSON, `Some(None)` and a NaN or an infinity inside `Some` come back as `None`.
    ///
    /// # Errors
    ///
    /// Fails with [`FormatError::NotEncoded`] if JSON cannot hold the value, such as a NaN or a map with tuples as keys,
    /// or if it has more than 64 levels. Fails with [`FormatError::TooLarge`] for more than 16 MiB.
    pub fn new(value: &T) -> Result<Self, FormatError>
    where
        T: Serialize,
    {
        // serde's messages quote the value, which may be a secret.
        let refused = |why: &str| FormatError::not_encoded(WHAT, why);
        let mut text = SecretBytes::from(PREFIX.as_bytes());
        serde_json::to_writer(&mut text, value)
            .map_err(|_| refused("JSON cannot hold its type"))?;
        if text.len() > MAX_LEN {
            return Err(FormatError::TooLarge { what: WHAT, len: text.len(), max: MAX_LEN });
        }
        if depth(text.expose()) > MAX_DEPTH {
            return Err(refused("it has more than 64 levels"));
        }
        Self::decode(text).map_err(|field| match field {
            Some(field) => refused(&missing::lacks(&field)),
            None => refused("it does not read back from its JSON"),
        })
    }

    /// Fails with the name of a field if that is missing.
    fn decode(text: SecretBytes) -> Result<Self, Option<String>> {
        let json = text.expose().strip_prefix(PREFIX.as_bytes()).ok_or(None)?;
        let value = serde_json::from_slice(json).map_err(|error| missing::field(&error))?;
        Ok(Self { text: Arc::new(text), value })
    }
}

/// Returns how deeply a valid JSON text nests.
fn depth(text: &[u8]) -> usize {
    let (mut bytes, mut is_quoted, mut open, mut most) = (text.iter(), false, 0_usize, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_quoted = !is_quoted,
            b'[' | b'{' if !is_quoted => open += 1,
            b']' | b'}' if !is_quoted => open = open.saturating_sub(1),
            _ => {}
        }
        most = most.max(open);
    }
    most
}

impl<T> Json<T> {
    /// Returns the value.
    pub fn into_inner(self) -> T {
        self.value
    }
}

impl<T> Deref for Json<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> fmt::Debug for Json<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Json({} bytes)", self.text.len())
    }
}

impl<T> Serialize for Json<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(str::from_utf8(self.text.expose()).map_err(ser::Error::custom)?)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Json<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_string(Text(PhantomData))
    }
}

struct Text<T>(PhantomData<T>);

impl<T: DeserializeOwned> Visitor<'_> for Text<T> {
    type Value = Json<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a string that begins with `{PREFIX}`")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Json<T>, E> {
        let fits = text.len() <= MAX_LEN && depth(text.as_bytes()) <= MAX_DEPTH;
        let decoded = if fits { Json::decode(text.as_bytes().into()) } else { Err(None) };
        decoded.map_err(|field| {
            let error = match &field {
                Some(field) => E::custom(missing::lacks(field)),
                None => E::custom("the text is not a `Json` of this type"),
            };
            missing::IN_POSTCARD.set(field);
            error
        })
    }
}

//! The locations of the stored keys and the values.

use nodeseal::data_keys::{DatabaseResult, KEYS, RECORDS};

/// The bytes that stand for a value's key. Values are bound to them, so the choice is permanent. [`Prefixes`] has an
/// example.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdBytes {
    /// The key without its label's prefix.
    Suffix,
    /// The whole key.
    Key,
}

/// The key of the stored keys, the prefixes of the library's records and of each label, and the server's limits.
///
/// # Examples
///
/// ```
/// use nodeseal_etcd::{IdBytes, Prefixes};
///
/// let prefixes = Prefixes::new()
///     .keys("/registry/data-keys")
///     .label("secrets", "/registry/secrets/", IdBytes::Key);
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Prefixes {
    /// The first two are those of the stored keys and the records.
    labels: Vec<(String, Vec<u8>, IdBytes)>,
    pub(crate) max_request_bytes: usize,
    pub(crate) max_txn_ops: usize,
}

impl Default for Prefixes {
    fn default() -> Self {
        Self::new()
    }
}

impl Prefixes {
    /// Creates a description without labels, with the stored keys at `/nodeseal/keys`, the records below
    /// `/nodeseal/records/`, and etcd's default limits.
    pub fn new() -> Self {
        Self { labels: Vec::new(), max_request_bytes: 3 << 19, max_txn_ops: 128 }
            .label(KEYS, "/nodeseal/keys", IdBytes::Suffix)
            .label(RECORDS, "/nodeseal/records/", IdBytes::Suffix)
    }

    /// Adds a label for all keys that begin with `prefix`. End it with a separator, or it covers longer names too.
    pub fn label(mut self, label: &str, prefix: impl Into<Vec<u8>>, id: IdBytes) -> Self {
        self.labels.push((label.into(), prefix.into(), id));
        self
    }

    /// Keeps the stored keys at this key.
    pub fn keys(mut self, key: impl Into<Vec<u8>>) -> Self {
        self.labels[0].1 = key.into();
        self
    }

    /// Keeps the library's records below this prefix.
    pub fn records(mut self, prefix: impl Into<Vec<u8>>) -> Self {
        self.labels[1].1 = prefix.into();
        self
    }

    /// States the server's `--max-request-bytes` and `--max-txn-ops`; at least 64 KiB and 16.
    pub fn limits(self, max_request_bytes: usize, max_txn_ops: usize) -> Self {
        Self { max_request_bytes, max_txn_ops, ..self }
    }

    pub(crate) fn check(&self) -> DatabaseResult<()> {
        if self.max_request_bytes < 64 << 10 || self.max_txn_ops < 16 {
            return Err("the limits must be at least 64 KiB and 16 operations".into());
        }
        for (at, (label, prefix, _)) in self.labels.iter().enumerate() {
            for (other, its, _) in &self.labels[..at] {
                if label == other
                    || its.starts_with(prefix)
                    || (other != KEYS && prefix.starts_with(its))
                {
                    return Err(format!(
                        "{label:?} and {other:?} overlap: give each a prefix of its own"
                    )
                    .into());
                }
            }
        }
        Ok(())
    }

    pub(crate) fn labels(&self) -> Vec<String> {
        self.labels[2..].iter().map(|(label, ..)| label.clone()).collect()
    }

    /// Returns a label's prefix, and the number of its bytes that ids leave out.
    pub(crate) fn prefix(&self, label: &str) -> DatabaseResult<(&[u8], usize)> {
        let found = self.labels.iter().find(|(known, ..)| known == label);
        let (_, prefix, id) = found.ok_or_else(|| format!("no prefix has the label {label:?}"))?;
        Ok((prefix, if *id == IdBytes::Suffix { prefix.len() } else { 0 }))
    }

    pub(crate) fn key(&self, label: &str, id: &[u8]) -> DatabaseResult<Vec<u8>> {
        let (prefix, omitted) = self.prefix(label)?;
        let key = Some([&prefix[..omitted], id].concat()).filter(|key| key.starts_with(prefix));
        key.ok_or_else(|| {
            format!("an id of {label} must begin with {}", prefix.escape_ascii()).into()
        })
    }
}

/// Returns the first bytes that sort after all that begin with `prefix`, or etcd's sign for "no end".
pub(crate) fn end_of(prefix: &[u8]) -> Vec<u8> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff);
    last.map_or(vec![0], |last| [&prefix[..last], &[prefix[last] + 1]].concat())
}

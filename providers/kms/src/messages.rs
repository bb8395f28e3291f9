//! The messages of the KMS v2 plugin protocol, and Kubernetes' rules for a plugin's answers.
//!
//! Source: [`api.proto`](https://github.com/kubernetes/kubernetes/blob/master/staging/src/k8s.io/kms/apis/v2/api.proto)
//! and [Using a KMS provider](https://kubernetes.io/docs/tasks/administer-cluster/kms-provider/).

use std::collections::BTreeMap;

use nodeseal::keyring::MAX_BLOB;
use prost::Message;
use zeroize::Zeroize;

/// Longest key id and longest ciphertext, in bytes.
const LONGEST: usize = 1 << 10;
/// Characters that an error quotes from the beginning and from the end of a plugin's text. The cause is at the end.
const SHOWN: (usize, usize) = (30, 90);

#[derive(Message)]
pub(crate) struct StatusRequest {}

#[derive(Message)]
pub(crate) struct StatusResponse {
    #[prost(string, tag = "1")]
    pub(crate) version: String,
    #[prost(string, tag = "2")]
    pub(crate) healthz: String,
    #[prost(string, tag = "3")]
    pub(crate) key_id: String,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct EncryptRequest {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) plaintext: Vec<u8>,
    #[prost(string, tag = "2")]
    pub(crate) uid: String,
}

/// Its encoding is also the blob of a slot, because it has everything that [`DecryptRequest`] needs.
#[derive(Clone, Message)]
pub(crate) struct EncryptResponse {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) ciphertext: Vec<u8>,
    #[prost(string, tag = "2")]
    pub(crate) key_id: String,
    #[prost(btree_map = "string, bytes", tag = "3")]
    pub(crate) annotations: BTreeMap<String, Vec<u8>>,
}

#[derive(Message)]
pub(crate) struct DecryptRequest {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) ciphertext: Vec<u8>,
    #[prost(string, tag = "2")]
    pub(crate) uid: String,
    #[prost(string, tag = "3")]
    pub(crate) key_id: String,
    #[prost(btree_map = "string, bytes", tag = "4")]
    pub(crate) annotations: BTreeMap<String, Vec<u8>>,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct DecryptResponse {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) plaintext: Vec<u8>,
}

impl Drop for EncryptRequest {
    fn drop(&mut self) {
        self.plaintext.zeroize();
    }
}

impl Drop for DecryptResponse {
    fn drop(&mut self) {
        self.plaintext.zeroize();
    }
}

impl StatusResponse {
    /// Returns the reason why the plugin cannot be used, if there is one.
    pub(crate) fn fault(&self) -> Option<String> {
        if !["v2", "v2beta1"].contains(&self.version.as_str()) {
            return Some(format!("it speaks version {:?}, not v2", shown(&self.version)));
        }
        if self.healthz != "ok" {
            return Some(format!("it is not healthy: {}", shown(&self.healthz)));
        }
        length_fault("key id", self.key_id.len())
    }
}

impl EncryptResponse {
    /// Returns the reason why the answer cannot be stored, if there is one.
    pub(crate) fn fault(&self) -> Option<String> {
        if let Some(name) = self.annotations.keys().find(|name| !is_domain(name)) {
            return Some(format!("its annotation {:?} is not a domain name", shown(name)));
        }
        let size = self.encoded_len();
        let too_large = || format!("its answer has {size} bytes, and a slot stores {MAX_BLOB}");
        length_fault("key id", self.key_id.len())
            .or_else(|| length_fault("ciphertext", self.ciphertext.len()))
            .or_else(|| (size > MAX_BLOB).then(too_large))
    }
}

fn length_fault(what: &str, length: usize) -> Option<String> {
    let fits = (1..=LONGEST).contains(&length);
    (!fits).then(|| format!("its {what} has {length} bytes, not 1 to {LONGEST}"))
}

/// Returns `true` if `name` is a domain name (RFC 1123) of at least two labels.
fn is_domain(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_label = |label: &str| {
        let known = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        (1..=63).contains(&label.len())
            && label.bytes().all(known)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    name.len() <= 253 && name.contains('.') && name.split('.').all(is_label)
}

/// Returns a plugin's text without control characters, and without its middle if it is long.
pub(crate) fn shown(text: &str) -> String {
    let mut text: Vec<char> = text.chars().filter(|c| !c.is_control()).collect();
    if text.len() > SHOWN.0 + SHOWN.1 {
        text.splice(SHOWN.0..text.len() - SHOWN.1, ['…']);
    }
    text.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_are_named_by_domains() {
        let long = format!("{}.example", "a".repeat(64));
        for name in ["kms.example", "date.azure.akv.io.", "1-2.3"] {
            assert!(is_domain(name), "{name}");
        }
        for name in ["", "kms", "kms.", ".example", "a..b", "-a.b", "a-.b", "A.b", "a_b.c", &long] {
            assert!(!is_domain(name), "{name}");
        }
    }
}

//! `tests/data/seal/data-keys.json`, which `tests/vectors/data_keys.py` reads without this crate.

use std::path::Path;

use base64ct::{Base64, Encoding};
use nodeseal::data_keys::{DataKeysError, KeyChange, STAMP_LEN};
use nodeseal::{DataKeys, Error, Result, UnlockKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{Node, dek_of, flipped, key};
use crate::keyring_format::{With, hex, unwrap};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const NAMES: [&str; 5] = ["raft@m1", "raft@m2", "secrets", "state@m1", "tenants"];

/// Bytes are in base64.
#[derive(Serialize, Deserialize)]
struct Vectors {
    about: String,
    cluster: String,
    unlock_key: String,
    stored: String,
    /// The key in the unlock key's slot, for readers without X-Wing.
    file_key: String,
    names: Vec<String>,
    /// The row `acme` of `tenants`.
    tenant: String,
    cases: Vec<Case>,
}

#[derive(Serialize, Deserialize)]
struct Case {
    what: String,
    /// `value`, `entry` or `stream`.
    kind: String,
    by_tenant: bool,
    name: String,
    /// A value's row, or an entry's index in decimal.
    at: String,
    sealed: String,
    /// The plaintext's SHA-256 in hexadecimal, or the word for the error.
    result: String,
}

impl Case {
    fn open(&self, keys: &DataKeys) -> Result<Vec<u8>> {
        let (sealed, mut plain) = (Base64::decode_vec(&self.sealed).unwrap(), Vec::new());
        match self.kind.as_str() {
            "value" => plain.extend(keys.open(&self.name, &self.at, &sealed)?.expose()),
            "entry" => plain
                .extend(keys.open_entry(&self.name, self.at.parse().unwrap(), &sealed)?.expose()),
            _ => keys.open_stream(&self.name, &sealed[..], |input| {
                input.read_to_end(&mut plain).map(drop)
            })?,
        }
        Ok(plain)
    }
}

impl Vectors {
    fn check(&self) {
        let [stored, tenant] =
            [&self.stored, &self.tenant].map(|text| Base64::decode_vec(text).unwrap());
        let unlock_key = UnlockKey::from_text(&self.unlock_key).unwrap();
        assert_eq!(self.file_key, file_key(&stored, &unlock_key));
        let keys = DataKeys::unlock(&stored, &self.cluster, &unlock_key).unwrap();
        assert_eq!(keys.status().names, self.names);
        let tenant = keys.tenant("tenants", "acme", &tenant).unwrap();
        assert!(!self.cases.is_empty());
        for case in &self.cases {
            let result = match case.open(if case.by_tenant { &tenant } else { &keys }) {
                Ok(plain) => &hex(&Sha256::digest(plain)),
                Err(Error::Unauthentic) => "unauthentic",
                Err(Error::Corrupted { .. }) => "damaged",
                Err(Error::Unsupported { .. }) => "unsupported",
                Err(Error::UnknownDek(_)) => "unknown-dek",
                Err(Error::DataKeys(DataKeysError::Reload)) => "reload",
                Err(Error::DataKeys(DataKeysError::Disabled(_))) => "disabled",
                Err(Error::DataKeys(DataKeysError::Foreign)) => "foreign",
                Err(Error::DataKeys(DataKeysError::Unsealed)) => "unsealed",
                Err(other) => panic!("{}: {other}", case.what),
            };
            assert_eq!(result, case.result, "{}", case.what);
        }
    }
}

/// Unwraps the file key with the independent reader of key files.
fn file_key(stored: &[u8], key: &UnlockKey) -> String {
    let text = str::from_utf8(&stored[STAMP_LEN..]).unwrap();
    let slot = text.lines().find_map(|line| line.strip_prefix("slot ")).unwrap();
    let (fields, with): (Vec<_>, _) =
        (slot.split(' ').collect(), With::UnlockKey(key.secret().expose()));
    Base64::encode_string(&unwrap(&fields, "prod", &hex(&stored[8..24]), with).unwrap())
}

#[test]
fn the_vectors_open_or_are_refused_as_they_say() {
    let text = std::fs::read_to_string(Path::new(ROOT).join("tests/data/seal/data-keys.json"));
    let vectors: Vectors = serde_json::from_str(&text.unwrap()).unwrap();
    assert_eq!(vectors.cases.len(), 23);
    vectors.check();
}

#[test]
#[ignore = "writes target/golden/seal/data-keys.json"]
#[expect(clippy::disallowed_methods, reason = "it need not be durable")]
fn make_the_vectors_of_data_keys() {
    let mut node = Node::new(&NAMES);
    let [destroyed, disabled, retired] = [(); 3].map(|()| {
        let sealed = node.keys.seal("secrets", "row", b"value").unwrap();
        node.change(KeyChange::Rotate);
        sealed
    });
    node.change(KeyChange::Disable(&[dek_of(&destroyed), dek_of(&disabled)]));
    node.change(KeyChange::DestroyUnchecked(&[dek_of(&destroyed)]));
    node.change(KeyChange::Stage);
    let Node { keys, stored, .. } = &node;
    let row = keys.create_tenant(stored, "tenants", "acme").unwrap();
    let row = keys.change_tenant(stored, "tenants", "acme", &row, KeyChange::Rotate).unwrap();
    let tenant = keys.tenant("tenants", "acme", &row).unwrap();
    let [value, of_tenant] =
        [keys, &tenant].map(|keys| keys.seal("secrets", "row", b"value").unwrap());
    let [entry, tenants_entry] =
        [keys, &tenant].map(|keys| keys.seal_entry("raft@m1", 7, b"entry").unwrap());
    let long = vec![7; 64 << 10];
    let [empty, short, full] = [&b""[..], b"state", &long].map(|plain| {
        let mut sealed = Vec::new();
        keys.seal_stream("state@m1", &mut sealed, |out| out.write_all(plain)).unwrap();
        sealed
    });
    let sum = |plain: &[u8]| hex(&Sha256::digest(plain));
    let (v, e, s) =
        (["value", "secrets", "row"], ["entry", "raft@m2", "7"], ["stream", "state@m1", ""]);
    let cases: [(&str, [&str; 3], &[u8], &str); 23] = [
        ("a value", v, &value, &sum(b"value")),
        ("under a retired DEK", v, &retired, &sum(b"value")),
        ("under a disabled DEK", v, &disabled, "disabled"),
        ("under a destroyed DEK", v, &destroyed, "unknown-dek"),
        ("under a later DEK", v, &flipped(&value, 10), "reload"),
        ("of another row", ["value", "secrets", "other"], &value, "unauthentic"),
        ("of another table", ["value", "tenants", "row"], &value, "unauthentic"),
        ("altered", v, &flipped(&value, 60), "unauthentic"),
        ("truncated", v, &value[..55], "damaged"),
        ("of another version", v, &flipped(&value, 6), "unsupported"),
        ("with a damaged marker", v, &flipped(&value, 0), "damaged"),
        ("plaintext", v, b"value", "unsealed"),
        ("a tenant's value", v, &of_tenant, "foreign"),
        ("tenant: its value", v, &of_tenant, &sum(b"value")),
        ("tenant: its entry", e, &tenants_entry, &sum(b"entry")),
        ("an entry, at another place", e, &entry, &sum(b"entry")),
        ("at another index", ["entry", "raft@m1", "8"], &entry, "unauthentic"),
        ("of another log", ["entry", "state@m1", "7"], &entry, "unauthentic"),
        ("a value as an entry", e, &value, "damaged"),
        ("an empty stream", s, &empty, &sum(b"")),
        ("a stream of one full chunk", s, &full, &sum(&long)),
        ("a stream without its last chunk", s, &short[..88], "damaged"),
        ("a stream that was cut", s, &short[..124], "unauthentic"),
    ];
    let cases = cases.map(|(what, [kind, name, at], sealed, result)| {
        let [what, kind, name, at, result] = [what, kind, name, at, result].map(str::to_owned);
        let (by_tenant, sealed) = (what.starts_with("tenant:"), Base64::encode_string(sealed));
        Case { what, kind, by_tenant, name, at, sealed, result }
    });
    let vectors = Vectors {
        about: "Data keys, as docs/formats.md specifies them. Bytes are in base64.".to_owned(),
        cluster: "prod".to_owned(),
        unlock_key: key(1).to_text().to_string(),
        stored: Base64::encode_string(stored),
        file_key: file_key(stored, &key(1)),
        names: NAMES.map(str::to_owned).into(),
        tenant: Base64::encode_string(&row),
        cases: cases.into(),
    };
    vectors.check();
    let made = Path::new(ROOT).join("target/golden/seal");
    std::fs::create_dir_all(&made).unwrap();
    let text = serde_json::to_string_pretty(&vectors).unwrap() + "\n";
    std::fs::write(made.join("data-keys.json"), text).unwrap();
}

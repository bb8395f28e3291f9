//! DEKs that are stored in the caller's database, and the plaintext that passes through them.

use base64ct::{Base64, Base64Unpadded, Encoding};
use nodeseal::data_keys::{KeyChange, RowChange, SharedKeys, StartOptions, block_on};
use nodeseal::{DataKeys, UnlockKey};
use nodeseal_testkit::database::Memory;

use super::by_hand::{fact, hkdf, open};
use super::watch::wiped;

const PLAIN: &[u8] = b"%p%: a value that is a secret %p%";

#[test]
fn data_keys_through_their_life() {
    let vectors: serde_json::Value =
        serde_json::from_str(include_str!("../data/seal/data-keys.json")).unwrap();
    let field = |name: &str| vectors[name].as_str().unwrap();
    let [stored, file_key] =
        ["stored", "file_key"].map(|name| Base64::decode_vec(field(name)).unwrap());
    let text = str::from_utf8(&stored[40..]).unwrap();
    let (header, sealed) = (&text[..text.find("sealed ").unwrap()], fact(text, "sealed"));
    let sealed = Base64Unpadded::decode_vec(sealed).unwrap();
    let contents = open(&file_key[..].try_into().unwrap(), header.as_bytes(), &sealed);

    let key = UnlockKey::from_text(field("unlock_key")).unwrap();
    let value = DataKeys::unlock(&stored, "prod", &key).unwrap().seal("secrets", "r", b"").unwrap();
    let dek = &contents.windows(40).find(|dek| dek[..8] == value[8..16]).unwrap()[8..];
    let [value_key, entry_key] = ["nodeseal/v1/data-value", "nodeseal/v1/data-entry"]
        .map(|label| hkdf(dek, &[label.as_bytes(), &stored[8..24]]));
    let secrets: [(&str, &[u8]); 5] = [
        ("file key", &file_key),
        ("DEK", dek),
        ("value key", &value_key),
        ("entry key", &entry_key),
        ("plaintext", PLAIN),
    ];
    wiped("data keys", &secrets, || {
        let mut keys = DataKeys::unlock(&stored, "prod", &key).unwrap();
        let value = keys.seal("secrets", "r", PLAIN).unwrap();
        keys.seal_values("secrets", [("r", PLAIN); 3]).unwrap();
        let mut entry = keys.seal_entry("raft@m1", 1, PLAIN).unwrap();
        let mut stream = Vec::new();
        keys.seal_stream("state@m1", &mut stream, |out| out.write_all(PLAIN)).unwrap();
        keys.reload(&keys.change(&stored, KeyChange::Rotate).unwrap(), &key).unwrap();

        keys.rebind(("secrets", "r"), ("secrets", "s"), &value).unwrap();
        keys.open_entry("raft@m1", 1, &entry).unwrap();
        keys.open_stream("state@m1", &stream[..], |_| Ok(())).unwrap();
        keys.seal_entries("raft@m1", [(2, PLAIN), (1, PLAIN)]).unwrap_err();
        let whole = entry.clone();
        entry.pop();
        keys.open_entries("raft@m1", [(1, whole), (1, entry)]).unwrap_err();
    });
}

#[test]
fn pages_and_changes_of_rows_that_are_not_sealed_yet() {
    let start = |db: &Memory| {
        let options = StartOptions::new("prod").key(UnlockKey::generate().unwrap());
        block_on(SharedKeys::start(db.clone(), options))
    };
    let db = Memory::default();
    let keys = start(&db).unwrap();
    block_on(keys.put("secrets", "sealed", b"")).unwrap();
    db.rows().insert(("secrets".into(), "plain".into()), PLAIN.into());
    wiped("rows", &[("plaintext", PLAIN)], || {
        block_on(keys.duties()).unwrap();
        // Without the keys, a start gives up in the middle of a page.
        db.rows().retain(|(label, _), _| label == "secrets");
        start(&db).unwrap_err();
        drop(std::hint::black_box(RowChange {
            id: Vec::new(),
            old: Some(PLAIN.into()),
            new: None,
        }));
    });
}

//! Tests of reading tables and config payloads.

use super::*;
use crate::swarm::tests::capture::Capture;

fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, u8::try_from(bytes.len()).unwrap()], bytes].concat()
}

#[test]
fn what_is_secret_is_told_by_its_length_and_what_is_new_by_its_number() {
    let annotations =
        [field(1, b"one"), field(2, &[field(1, b"env"), field(2, b"prod")].concat())].concat();
    let spec = [field(1, &annotations), field(2, b"payload"), field(15, b"later")].concat();
    let object = [field(1, b"id1"), field(3, &spec), vec![4 << 3, 1]].concat();
    let found = Json::from(json(schema::SECRET, &object).unwrap());
    let expected = serde_json::json!({
        "id": "id1",
        "internal": true,
        "spec": {
            "annotations": {"name": "one", "labels": {"env": "prod"}},
            "data_len": 7,
            "unknown_fields": [15],
        },
    });
    assert_eq!(found, expected);
    assert_eq!(name(SwarmObjectKind::Secret, &object).unwrap(), "one");
}

#[test]
fn a_damaged_config_hides_no_other() {
    let spec = [field(1, &field(1, b"app")), field(2, b"payload")].concat();
    let good = SecretBytes::from(&field(3, &spec)[..]);
    // Its spec is longer than what follows.
    let damaged = SecretBytes::from(&[3 << 3 | 2, 100, 0][..]);
    let (first, second) = ("a".to_owned(), "b".to_owned());
    let configs = || [(&first, &damaged), (&second, &good)].into_iter();
    let found = config_payload(configs(), "app").unwrap().unwrap();
    assert_eq!(found.expose(), b"payload");
    assert!(matches!(config_payload(configs(), "other"), Err(Error::Corrupted { .. })));
    assert!(config_payload(configs().skip(1), "other").unwrap().is_none());
}

/// Covers every kind in the captures, so a field unknown to this version would show up.
#[test]
fn every_object_of_the_captures_is_read_whole() {
    let mut seen = 0;
    for capture in ["2-snapshots", "three-managers-m1", "docker-26-2-snapshots"] {
        let capture = Capture::unpack(capture);
        let (fs, key) = (crate::fs::RealFs, capture.key());
        for kind in (1..=10).map(SwarmObjectKind::in_store) {
            let table = read(&fs, &capture.dir(), key.as_ref(), kind).unwrap();
            for object in table.objects {
                assert!(!object.json.contains("unknown_fields"), "{kind}: {}", object.json);
                let json: Json = serde_json::from_str(&object.json).unwrap();
                assert_eq!(json["id"], object.id);
                seen += 1;
            }
        }
    }
    assert!(seen > 30, "{seen}");
}

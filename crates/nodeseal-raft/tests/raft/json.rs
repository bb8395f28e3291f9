//! Ordinary serde types in a log.

use std::collections::BTreeMap;
use std::net::IpAddr;

use nodeseal_raft::Json;
use postcard::{from_bytes, to_stdvec};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Spec {
    Service {
        address: IpAddr,
        #[serde(skip_serializing_if = "Option::is_none")]
        image: Option<String>,
        #[serde(flatten)]
        rest: Value,
    },
}

#[derive(Serialize, Deserialize)]
struct Old {
    name: String,
}

#[derive(Serialize, Deserialize)]
struct New {
    name: String,
    #[serde(default)]
    replicas: u8,
}

#[test]
fn types_that_postcard_cannot_read_come_back() {
    let rest = json!({ "weight": 0.1 + 0.2, "text": "\u{feff}é\r\n\"[".repeat(99) });
    let spec = Spec::Service { address: [127, 0, 0, 1].into(), image: None, rest };
    let json = Json::new(&spec).unwrap();
    assert_eq!(*from_bytes::<Json<Spec>>(&to_stdvec(&json).unwrap()).unwrap(), spec);
    let sent = serde_json::to_vec(&json).unwrap();
    assert_eq!(*serde_json::from_slice::<Json<Spec>>(&sent).unwrap(), spec);
}

#[test]
fn a_new_field_reads_the_old_log_and_survives_an_old_node() {
    let stored = to_stdvec(&Json::new(&Old { name: "web".into() }).unwrap()).unwrap();
    assert_eq!(stored, b"\x14json1:{\"name\":\"web\"}");
    assert_eq!(from_bytes::<Json<New>>(&stored).unwrap().replicas, 0);
    let sent = to_stdvec(&Json::new(&New { name: "web".into(), replicas: 3 }).unwrap()).unwrap();
    assert_eq!(to_stdvec(&from_bytes::<Json<Old>>(&sent).unwrap()).unwrap(), sent);
}

#[test]
fn a_bad_value_fails_before_the_log_and_is_not_shown() {
    let nested = |levels| (0..levels).fold(json!(1), |inner, _| json!([inner]));
    assert!(Json::new(&nested(64)).is_ok() && Json::new(&nested(65)).is_err());
    assert!(Json::new(&f64::NAN).is_err() && Json::new(&BTreeMap::from([((1, 2), 3)])).is_err());
    assert!(Json::new(&"x".repeat(16 << 20)).is_err());
    assert!(from_bytes::<Json<Value>>(&to_stdvec("123").unwrap()).is_err());

    let secret = Json::new(&"hunter2".to_owned()).unwrap();
    let error = serde_json::from_value::<Json<u8>>(json!(secret)).unwrap_err();
    assert!(!format!("{secret:?} {error}").contains("hunter2"));
}

#[test]
fn brackets_and_quotes_in_strings_hide_no_level() {
    for text in ["]", "\""] {
        let nested = (0..65).fold(json!(1), |inner, _| json!([text, inner]));
        assert!(Json::new(&nested).is_err());
        assert!(
            from_bytes::<Json<Value>>(&to_stdvec(&format!("json1:{nested}")).unwrap()).is_err()
        );
    }
    assert!(Json::new(&vec![[1]; 65]).is_ok());
}

//! A selector in another tool's syntax withdraws no secret.

use serde_json::json;

use super::*;

#[test]
fn another_syntax_is_refused_unless_a_label_has_it() {
    let place = Place::open();
    place.write("one", b"one");
    place.ok("node add w1 -l zone=pci -l env=prod -l dn=cn=a,ou=b");
    place.ok("secret create db one --node-selector zone=pci");
    let selector = || place.json("secret inspect db")[0]["Selector"]["nodes"].clone();
    for wrong in [
        "zone==pci",
        "zone!=dmz",
        "zone=pci,env=prod",
        "zone=pci env=prod",
        "zone=pci;env=prod",
        "zone=pci&&env=prod",
        "zone=pci|dmz",
        "zone=~pci",
        "zone=!dmz",
        "zone=pci ",
        "zone,env",
        "zone = pci",
        "zone in (pci)",
        "!zone",
        "node.labels.zone=pci",
    ] {
        assert_eq!(
            place.code(&format!("secret update db --node-selector '{wrong}'")),
            2,
            "{wrong}"
        );
    }
    // Only a node has the last one.
    for wrong in ["--node-selector zone==pci", "--service-selector dn=cn=a,ou=b"] {
        assert_eq!(place.code(&format!("secret create other one {wrong}")), 2, "{wrong}");
    }
    assert_eq!(selector(), json!({"zone": "pci"}));
    place.ok("secret update db --any-node --node-selector dn=cn=a,ou=b --node-selector later=YQ==");
    assert_eq!(selector(), json!({"dn": "cn=a,ou=b", "later": "YQ=="}));

    for kind in ["secret", "service", "node"] {
        assert_eq!(place.messages(&format!("{kind} ls -f label=zone==pci")), 1, "{kind}");
    }
    assert_eq!(place.messages("node ls -f label=dn=cn=a,ou=b"), 0);
}

#[test]
fn a_further_selector_lifts_no_restriction() {
    let place = Place::open();
    place.write("one", b"one");
    for (option, kind) in [("node", "nodes"), ("service", "services")] {
        place.ok(&format!("secret create {kind} one --{option}-selector zone=pci"));
        let selector =
            || place.json(&format!("secret inspect {kind}"))[0]["Selector"][kind].clone();
        let update = |text| place.code(&format!("secret update {kind} --{option}-selector {text}"));
        assert_eq!(["disk", "disk=ssd", "zone", "zone=dmz"].map(update), [0, 0, 0, 1]);
        assert_eq!(selector(), json!({"zone": "pci", "disk": "ssd"}));
        place.ok(&format!("secret update {kind} --any-{option} --{option}-selector zone=dmz"));
        assert_eq!(selector(), json!({"zone": "dmz"}));
    }
}

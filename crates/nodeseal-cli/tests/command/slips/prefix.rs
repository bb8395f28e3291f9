//! A short name that is absent does not change the object whose ID begins with it.

use super::*;

#[test]
fn a_change_needs_four_characters_of_an_id() {
    let place = Place::open();
    place.write("one", b"one");
    let secret = place.ok("secret create db_password one");
    place.ok("secret rotate db_password data/audit.log");
    let service = place.ok("service create frontend --secret db_password");
    let (s, v, before) = (&secret[..3], &service[..3], place.read("data/audit.log"));
    for (line, name) in [
        (format!("secret rm {s}"), "db_password"),
        (format!("secret rotate {s} one"), "db_password"),
        (format!("secret update {s} --label-add a"), "db_password"),
        (format!("secret rollback {s}"), "db_password"),
        (format!("secret prune {s}"), "db_password"),
        (format!("service update frontend --secret-rm {s}"), "db_password"),
        (format!("service update {v} --label-add a"), "frontend"),
        (format!("service update {v} --rollback"), "frontend"),
        (format!("service rm {v}"), "frontend"),
        (format!("task run {v} --node w1"), "frontend"),
        (format!("task refresh --service {v}"), "frontend"),
    ] {
        let output = place.run(&line);
        assert!(code(&output) == 1 && text(&output.stderr).contains(name), "{line}: {output:?}");
    }
    assert_eq!(place.read("data/audit.log"), before);
    assert_eq!(place.json(&format!("secret inspect {s}"))[0]["ID"], secret);

    place.ok(&format!("secret create {s} one"));
    place.ok("secret create long_name one");
    let [short, long] = [s, "long_name"].map(|name| place.messages(&format!("secret rm {name}")));
    assert_eq!(short, long, "a short name is a name");
    for (kind, id, name) in [("service", &service, "frontend"), ("secret", &secret, "db_password")]
    {
        let output = place.run(&format!("{kind} rm {}", &id[..4]));
        assert!(code(&output) == 0 && text(&output.stderr).contains(name), "{output:?}");
        assert_eq!(text(&output.stdout).trim_end(), &id[..4]);
        assert_eq!(place.ok(&format!("{kind} ls -q")), "");
    }
}

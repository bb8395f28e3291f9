//! Tests that audit events name the secret, version, service, task and node that they concern.

use super::*;

/// Formats events without their time, index and requester.
fn lines(events: Vec<Event>) -> Vec<String> {
    let line = |event: Event| {
        let line = Event { index: None, by: String::new(), ..event }.to_string();
        line.split_once(' ').unwrap().1.to_owned()
    };
    events.into_iter().map(line).collect()
}

#[test]
fn grants_and_assignments_name_their_subjects() {
    let mut bench = Bench::new();
    bench.add_secret("a");
    bench.add_secret("b");
    bench.add_version("b", 2);
    bench.add_node("w1", Labels::new());
    let pinned = reference("a", "y").following(Follow::Pinned(1));
    let references = [reference("b", "x"), pinned, reference("b", "z")];
    let granted = [
        "secret=b service=web detail=x",
        "secret=a version=1 service=web detail=y",
        "secret=b service=web detail=z",
    ];
    // Two files of one version are one assignment.
    let assigned = ["secret=a version=1 task=t1 node=w1", "secret=b version=2 task=t1 node=w1"];

    let events = bench.add_service("web", &references).events;
    assert_eq!(lines(events), granted.map(|subject| format!("grant {subject}")));
    let events = bench.run("t1", "web", "w1").events;
    assert_eq!(lines(events), assigned.map(|subject| format!("assign {subject}")));
    let events = bench.end("t1", TaskState::Complete).events;
    assert_eq!(lines(events), assigned.map(|subject| format!("release {subject}")));
    let events = bench.ok(bench.update("web", &[])).events;
    assert_eq!(lines(events), granted.map(|subject| format!("revoke {subject}")));
}

#[test]
fn rotations_name_their_versions() {
    let mut bench = Bench::new();
    bench.add_secret("a");
    let payload = bench.sealed("a", 2, b"a 2");
    let add = Request::AddVersion { secret: secret("a"), number: 2, payload, current: true };
    assert_eq!(lines(bench.ok(add).events), ["secret.rotate secret=a version=2"]);
    let remove = Request::RemoveVersion { secret: secret("a"), number: 1 };
    assert_eq!(lines(bench.ok(remove).events), ["secret.remove-version secret=a version=1"]);
    let rotate = bench.cluster.new_payload_key(false).unwrap();
    assert_eq!(lines(bench.ok(rotate).events), ["payload-key.rotate version=2"]);

    let told = Told::default();
    drop(bench.cluster.reseal(Time::default(), "m1", &told).unwrap());
    let events = told.0.into_inner().unwrap();
    assert_eq!(lines(events), [r#"open secret=a version=2 detail="to be re-sealed""#]);
}

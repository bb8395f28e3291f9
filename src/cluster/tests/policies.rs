//! An operator's policy over developers' grants.

use super::*;

fn selector(services: &[(&str, Option<&str>)], nodes: &[(&str, Option<&str>)]) -> Selector {
    let required = |all: &[(&str, Option<&str>)]| -> Required {
        all.iter().map(|(k, v)| ((*k).to_owned(), v.map(ToOwned::to_owned))).collect()
    };
    Selector { services: required(services), nodes: required(nodes) }
}

fn set(bench: &mut Bench, id: &str, selector: Selector) -> Outcome {
    let version = bench.cluster.secret(&secret(id)).unwrap().index;
    let change = SecretChange::Selector(selector);
    bench.ok(Request::UpdateSecret { secret: secret(id), version, change })
}

fn service_with(id: &str, all: &[(&str, &str)], references: Vec<Reference>) -> Request {
    let name = id.to_owned();
    Request::CreateService { service: service(id), name, labels: labels(all), references }
}

#[test]
fn grants_are_checked_when_they_are_made() {
    let mut bench = Bench::new();
    bench.add_secret("s1");
    set(&mut bench, "s1", selector(&[("team", Some("pay")), ("reviewed", None)], &[]));
    let references = vec![reference("s1", "a")];
    for wrong in [&[][..], &[("team", "pay")], &[("team", "web"), ("reviewed", "")]] {
        let refusal = bench.refused(service_with("v1", wrong, references.clone()));
        let text = "the policy of secret 's1' does not allow service v1";
        assert_eq!(refusal.to_string(), text);
    }
    bench.ok(service_with("v1", &[("team", "pay"), ("reviewed", "yes")], references.clone()));
    bench.ok(service_with("v2", &[], vec![]));
    bench.refused(bench.update("v2", &references));
    // Nor does a rollback get around it.
    bench.ok(bench.update("v1", &[]));
    set(&mut bench, "s1", selector(&[("team", Some("web"))], &[]));
    let version = bench.cluster.service(&service("v1")).unwrap().index;
    bench.refused(Request::RollbackService { service: service("v1"), version });
}

#[test]
fn a_denied_secret_does_not_block_a_rollback_that_revokes_another() {
    let mut bench = Bench::new();
    bench.add_secret("s1");
    bench.add_secret("s2");
    bench.add_service("v1", &[reference("s1", "a")]);
    bench.ok(bench.update("v1", &[reference("s1", "a"), reference("s2", "b")]));
    set(&mut bench, "s1", selector(&[("team", None)], &[]));
    let version = bench.cluster.service(&service("v1")).unwrap().index;
    bench.ok(Request::RollbackService { service: service("v1"), version });
}

#[test]
fn and_again_when_a_task_comes_to_a_node() {
    let mut bench = Bench::new();
    bench.add_secret("s1");
    set(&mut bench, "s1", selector(&[], &[("zone", Some("pci"))]));
    bench.ok(service_with("v1", &[], vec![reference("s1", "a")]));
    bench.add_node("w1", labels(&[("zone", "dmz")]));
    bench.add_node("w2", labels(&[("zone", "pci")]));
    let text = "the policy of secret 's1' does not allow node w1";
    let refusal = bench.refused(new_task("t1", "v1", Some("w1"), TaskState::Assigned));
    assert_eq!(refusal.to_string(), text);
    bench.ok(new_task("t1", "v1", None, TaskState::Pending));
    let assign = |on| Request::UpdateTask {
        task: task("t1"),
        node: Some(node(on)),
        state: TaskState::Assigned,
    };
    assert_eq!(bench.refused(assign("w1")).to_string(), text);
    assert_eq!(bench.ok(assign("w2")).to_notify, [node("w2")]);
    // The labels that the service had when it was granted are not those that count now.
    set(&mut bench, "s1", selector(&[("team", None)], &[]));
    bench.refused(new_task("t2", "v1", Some("w2"), TaskState::Assigned));
}

/// A secret withdrawn by a policy does not block the rotation of a running task's other secrets.
#[test]
fn a_refresh_leaves_out_what_is_not_allowed() {
    let mut bench = Bench::new();
    for id in ["s1", "s2", "s3"] {
        bench.add_secret(id);
    }
    bench.ok(service_with("v1", &[], vec![reference("s1", "a"), reference("s2", "b")]));
    bench.add_node("w1", Labels::new());
    bench.run("t1", "v1", "w1");
    set(&mut bench, "s1", selector(&[], &[("zone", Some("pci"))]));
    set(&mut bench, "s3", selector(&[], &[("zone", Some("pci"))]));
    let withheld = |bench: &Bench| bench.cluster.task(&task("t1")).unwrap().withheld;
    assert_eq!(withheld(&bench), [secret("s1")]);

    bench.add_version("s2", 2);
    let references = ["s1", "s2", "s3"].map(|id| reference(id, id));
    bench.ok(bench.update("v1", &references));
    bench.ok(Request::RefreshTask { task: task("t1") });
    assert_eq!(bench.sent("w1", None).0, ["+s2:2", "+t1 s2=s2:2"]);
    assert_eq!(withheld(&bench), [secret("s1"), secret("s3")]);
    assert!(bench.cluster.tasks_behind(&service("v1")).is_empty());
    // It comes with the label.
    let all = labels(&[("zone", "pci")]);
    bench.ok(Request::PutNode { node: node("w1"), labels: all, card: None });
    assert_eq!(bench.sent("w1", None).0.last().unwrap(), "+t1 s1=s1:1 s2=s2:2 s3=s3:1");
    assert!(withheld(&bench).is_empty());
}

#[test]
fn a_stricter_policy_takes_a_secret_away_and_a_milder_one_gives_it_back() {
    let mut bench = Bench::new();
    bench.add_secret("s1");
    bench.add_secret("s2");
    let references = vec![reference("s1", "a"), reference("s2", "b")];
    bench.ok(service_with("v1", &[("team", "pay")], references));
    bench.add_node("w1", labels(&[("zone", "pci")]));
    bench.add_node("w2", labels(&[("zone", "dmz")]));
    bench.run("t1", "v1", "w1");
    bench.run("t2", "v1", "w2");
    let (_, sequence) = bench.sent("w2", None);

    let outcome = set(&mut bench, "s1", selector(&[], &[("zone", Some("pci"))]));
    assert_eq!(outcome.to_notify, [node("w2")]);
    assert_eq!(outcome.events.last().unwrap().action, Action::Released);
    let (sent, sequence) = bench.sent("w2", Some(sequence));
    assert_eq!(sent, ["+t2 b=s2:1", "-s1:1"]);

    // A node's labels count too.
    let put =
        |zone| Request::PutNode { node: node("w2"), labels: labels(&[("zone", zone)]), card: None };
    assert_eq!(bench.ok(put("pci")).to_notify, [node("w2")]);
    let (sent, sequence) = bench.sent("w2", Some(sequence));
    assert_eq!(sent, ["+s1:1", "+t2 a=s1:1 b=s2:1"]);
    assert!(bench.ok(put("pci")).to_notify.is_empty());

    // And a service's.
    let outcome = set(&mut bench, "s2", selector(&[("team", Some("pay"))], &[]));
    assert!(outcome.to_notify.is_empty());
    let version = bench.cluster.service(&service("v1")).unwrap().index;
    let references = vec![reference("s1", "a")];
    let (service, labels) = (service("v1"), labels(&[("team", "web")]));
    let update = Request::UpdateService { service, version, labels, references };
    assert_eq!(bench.ok(update).to_notify, [node("w1"), node("w2")]);
    let (sent, sequence) = bench.sent("w2", Some(sequence));
    assert_eq!(sent, ["+t2 a=s1:1", "-s2:1"]);

    set(&mut bench, "s1", selector(&[("nobody", None)], &[]));
    assert_eq!(bench.sent("w2", Some(sequence)).0, ["-t2", "-s1:1"]);
    assert!(bench.sent("w1", None).0.is_empty());
    // A task that ends while a policy withholds its secrets is still removed from the counts.
    bench.end("t2", TaskState::Complete);
    let outcome = set(&mut bench, "s1", Selector::default());
    assert_eq!(outcome.to_notify, [node("w1")]);
    assert!(bench.sent("w2", None).0.is_empty());
}

#[test]
fn a_task_that_waits_on_a_node_is_checked_when_it_starts_and_may_always_end() {
    let mut bench = Bench::new();
    bench.add_secret("s1");
    bench.add_service("v1", &[reference("s1", "a")]);
    bench.add_node("w1", Labels::new());
    bench.ok(new_task("t1", "v1", Some("w1"), TaskState::Pending));
    set(&mut bench, "s1", selector(&[], &[("zone", Some("pci"))]));
    let start = Request::UpdateTask { task: task("t1"), node: None, state: TaskState::Assigned };
    assert!(matches!(bench.refused(start), Refusal::Denied { .. }));
    bench.end("t1", TaskState::Failed);
}

#[test]
fn an_update_keeps_a_denied_reference_only_if_the_labels_stay() {
    let mut bench = Bench::new();
    bench.add_secret("s1");
    bench.add_secret("s2");
    let references = [reference("s1", "a"), reference("s2", "b")];
    bench.add_service("v1", &references);
    set(&mut bench, "s1", selector(&[("team", Some("pay"))], &[]));
    bench.ok(bench.update("v1", &references[..1]));
    let version = bench.cluster.service(&service("v1")).unwrap().index;
    let (labels, references) = (labels(&[("team", "web")]), references[..1].to_vec());
    bench.refused(Request::UpdateService { service: service("v1"), version, labels, references });
}

//! A payload that cannot or may not be opened holds up nothing else.

use super::*;
use crate::audit::Action::PayloadOpened;

/// Refuses to record the opening of one secret's payloads, or of all.
struct Refuses(Option<SecretId>);

impl Sink for Refuses {
    fn record(&self, event: &Event) -> Result<()> {
        assert_eq!(event.action, PayloadOpened);
        let refused = self.0.is_none() || self.0 == event.secret;
        if refused { Err(Error::Poisoned) } else { Ok(()) }
    }
}

/// Two secrets and a task on a node that has both.
fn granted() -> Bench {
    let mut bench = Bench::new();
    bench.add_secret("s1");
    bench.add_secret("s2");
    bench.add_service("v1", &[reference("s1", "a"), reference("s2", "b")]);
    bench.add_node("w1", Labels::new());
    bench.run("t1", "v1", "w1");
    bench
}

/// Puts a payload into the state that does not open there, as no command can.
fn spoil(bench: &mut Bench, id: &str) {
    let payload = bench.sealed("another", 1, b"payload");
    let secret = bench.cluster.secret_mut(&secret(id)).unwrap();
    secret.versions.get_mut(&1).unwrap().payload = payload;
}

fn names(unopened: &[Unopened]) -> Vec<String> {
    unopened.iter().map(|one| format!("{}:{}", one.secret, one.version)).collect()
}

#[test]
fn a_payload_that_was_sealed_for_something_else_is_refused_by_name() {
    let mut bench = granted();
    let add = |number, payload| Request::AddVersion {
        secret: secret("s1"),
        number,
        payload,
        current: true,
    };
    for (id, version) in [("s2", 2), ("s1", 1), ("s1", 3)] {
        let payload = bench.sealed(id, version, b"payload");
        let refusal = bench.refused(add(2, payload));
        assert_eq!(refusal, Refusal::Payload { secret: "s1".to_owned(), number: 2 });
        assert_eq!(refusal.to_string(), "the payload was not sealed for version 2 of secret s1");
    }
    let foreign = Bench::new().sealed("s1", 2, b"payload");
    assert!(matches!(bench.refused(add(2, foreign)), Refusal::Payload { .. }));
    let new = NewSecret::new(secret("s3"), "s3");
    let payload = bench.sealed("s3", 2, b"payload");
    let refusal = bench.refused(Request::CreateSecret { secret: new, payload });
    assert_eq!(refusal, Refusal::Payload { secret: "s3".to_owned(), number: 1 });
    bench.add_version("s1", 2);
}

#[test]
fn a_step_of_resealing_takes_what_is_the_same_and_leaves_the_rest() {
    let mut bench = granted();
    bench.add_secret("s3");
    bench.ok(bench.cluster.new_payload_key(false).unwrap());
    let key = bench.cluster.payload_key().unwrap();
    let resealed = |id: &str, made_for: &str, plain: &[u8]| {
        let old = bench.sealed(made_for, 1, plain);
        let made = key.reseal((&secret(made_for), 1), &key, &old, &mut Default::default());
        Resealed { secret: secret(id), from: 1, ..made.unwrap() }
    };
    let payloads = vec![
        resealed("s1", "s2", b"s1 1"),
        resealed("s2", "s2", b"s2 1"),
        resealed("s3", "s3", b"s3 2"),
    ];
    bench.ok(Request::Reseal { payloads });
    let keys = |bench: &Bench| {
        let key = |id| bench.cluster.secret(&secret(id)).unwrap().versions[0].key;
        ["s1", "s2", "s3"].map(key)
    };
    assert_eq!(keys(&bench), [1, 2, 1]);
    assert_eq!(bench.sent("w1", None).0.len(), 3, "both payloads open, and are what they were");
    let (rest, _) = bench.cluster.reseal(Time::default(), "", &Told::default()).unwrap();
    bench.ok(rest.unwrap());
    assert_eq!((keys(&bench), bench.cluster.payload_keys().len()), ([2; 3], 1));
}

#[test]
fn a_spoiled_payload_withholds_neither_others_nor_the_rotation() {
    let mut bench = granted();
    spoil(&mut bench, "s1");
    let dispatch = bench.dispatch("w1", None);
    let (assignment, unopened) = dispatch.open(Time::default(), "m1", &Told::default());
    assert_eq!(texts(&assignment), ["+s2:1", "+t1 a=s1:1 b=s2:1"]);
    assert_eq!(names(&unopened), ["s1:1"]);
    let text = "version 1 of secret s1 was not opened: the data does not authenticate";
    assert_eq!(unopened[0].to_string(), text);

    bench.ok(bench.cluster.new_payload_key(true).unwrap());
    let reseal = |bench: &Bench| {
        let (step, unopened) =
            bench.cluster.reseal(Time::default(), "m1", &Told::default()).unwrap();
        assert_eq!(names(&unopened), ["s1:1"]);
        step
    };
    bench.ok(reseal(&bench).unwrap());
    assert!(reseal(&bench).is_none(), "a loop comes to its end");
    assert_eq!(bench.cluster.under_exposed_key(), [(secret("s1"), 1)]);
}

/// A payload whose opening cannot be recorded stays sealed, and revocations do not wait for it.
#[test]
fn a_sink_that_refuses_keeps_back_payloads_only() {
    let mut bench = granted();
    let (_, sequence) = bench.sent("w1", None);
    bench.add_secret("s3");
    bench.add_service("v2", &[reference("s3", "c")]);
    bench.run("t2", "v2", "w1");
    bench.end("t1", TaskState::Shutdown);
    let open = |progress: &NodeProgress, sink: &dyn Sink| {
        let dispatch = bench.cluster.dispatch(&node("w1"), progress).unwrap();
        let (assignment, unopened) = dispatch.open(Time::default(), "m1", sink);
        (texts(&assignment), names(&unopened), assignment.position.sequence)
    };
    let (sent, unopened, sequence) = open(&since_then(Some(sequence)), &Refuses(None));
    assert_eq!(sent, ["+t2 c=s3:1", "-t1", "-s1:1", "-s2:1"]);
    assert_eq!(unopened, ["s3:1"]);

    // The node gets only the payloads that it reports missing and was granted.
    let missing = vec![(secret("s1"), 1), (secret("s3"), 1), (secret("s3"), 9)];
    let progress = NodeProgress { missing, ..since_then(Some(sequence)) };
    assert!(bench.cluster.dispatch(&node("w1"), &progress).unwrap().is_empty(), "nothing changed");
    assert_eq!(
        open(&progress, &Refuses(Some(secret("s3")))),
        (vec![], vec!["s3:1".into()], sequence)
    );
    assert_eq!(open(&progress, &Told::default()), (vec!["+s3:1".into()], vec![], sequence));
    assert_eq!(NodeProgress::decode(&progress.encode()).unwrap(), progress);
}

#[test]
fn an_event_that_is_refused_keeps_one_payload_under_the_old_key() {
    let mut bench = granted();
    bench.ok(bench.cluster.new_payload_key(true).unwrap());
    let refuses = Refuses(Some(secret("s1")));
    let (request, unopened) = bench.cluster.reseal(Time::default(), "m1", &refuses).unwrap();
    assert_eq!(names(&unopened), ["s1:1"]);
    bench.ok(request.unwrap());
    assert_eq!(bench.cluster.under_exposed_key(), [(secret("s1"), 1)]);
    assert!(bench.cluster.reseal(Time::default(), "m1", &refuses).unwrap().0.is_none());
}

#[test]
fn a_payload_is_compared_with_the_current_version_only() {
    let mut bench = Bench::new();
    bench.add_secret("s1");
    let payload = bench.sealed("s1", 2, b"second");
    bench.ok(Request::AddVersion { secret: secret("s1"), number: 2, payload, current: true });
    let payload = bench.sealed("s1", 3, b"staged");
    bench.ok(Request::AddVersion { secret: secret("s1"), number: 3, payload, current: false });
    let (now, sink) = (Time::default(), Told::default());
    let has = |bench: &Bench, payload: &[u8]| {
        bench.cluster.has_payload(&secret("s1"), payload, now, "m1", &sink).unwrap()
    };
    assert!(has(&bench, b"second"));
    for other in [&b"staged"[..], b"secon", b"second ", b""] {
        assert!(!has(&bench, other));
    }
    assert!(!bench.cluster.has_payload(&secret("s2"), b"second", now, "m1", &sink).unwrap());
    spoil(&mut bench, "s1");
    let change = SecretChange::Current(1);
    let version = bench.cluster.secret(&secret("s1")).unwrap().index;
    bench.ok(Request::UpdateSecret { secret: secret("s1"), version, change });
    assert!(!has(&bench, b"payload"), "it does not open");
}

#[test]
fn a_refused_event_does_not_repeat_those_before_it() {
    struct Picky(Told);

    impl Sink for Picky {
        fn record(&self, event: &Event) -> Result<()> {
            Refuses(Some(secret("s2"))).record(event)?;
            self.0.record(event)
        }
    }

    let (bench, sink) = (granted(), Picky(Told::default()));
    let dispatch = bench.dispatch("w1", None);
    let (_, unopened) = dispatch.open(Time::default(), "m1", &sink);
    assert_eq!(names(&unopened), ["s2:1"]);
    let events = sink.0.0.into_inner().unwrap();
    let opened: Vec<_> = events.into_iter().map(|event| event.secret).collect();
    assert_eq!(opened, [Some(secret("s1"))]);
}

#[test]
fn no_payload_is_compared_without_a_record() {
    let (bench, sink, now) = (granted(), Told::default(), Time::default());
    let refused = bench.cluster.has_payload(&secret("s1"), b"guess", now, "eve", &Refuses(None));
    assert!(matches!(refused, Err(Error::Poisoned)));
    assert!(!bench.cluster.has_payload(&secret("s1"), b"guess", now, "eve", &sink).unwrap());
    let events = sink.0.into_inner().unwrap();
    let [event] = events.as_slice() else { panic!("{events:?}") };
    assert_eq!((event.action, event.by.as_str(), event.version), (PayloadOpened, "eve", Some(1)));
    assert_eq!(event.secret, Some(secret("s1")));
}

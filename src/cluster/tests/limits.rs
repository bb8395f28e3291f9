//! Oversized commands are refused, and refusals stay short.

use super::*;

/// Longest line of the audit about a refusal.
const SHORT: usize = 1500;

#[track_caller]
fn briefly(bench: &mut Bench, request: Request) -> String {
    let refusal = bench.refused(request);
    assert!(refusal.to_string().len() < SHORT, "{} bytes", refusal.to_string().len());
    let outcome =
        Outcome { index: 1, result: Err(refusal.clone()), to_notify: vec![], events: vec![] };
    assert!(outcome.encode().len() < SHORT);
    refusal.to_string()
}

#[test]
fn what_is_too_large_is_refused_by_its_bound() {
    let mut bench = Bench::new();
    bench.add_secret("s1");
    let long = "x".repeat(1_118_576);
    let named = Reference { name: long.clone(), ..reference("s1", "a") };
    let text = briefly(&mut bench, new_service("v1", &[named]));
    assert_eq!(text, "a secret's name exceeds 64 bytes");

    let request = Request::create_service(service("v1"), &long, labels(&[]), vec![]);
    assert!(Command::new(Time::now(), "", request).check().is_err());

    let many: Vec<_> = (0..1025).map(|n| reference("s1", &format!("f{n}"))).collect();
    assert_eq!(briefly(&mut bench, new_service("v1", &many)), "the service has over 1024 secrets");
    bench.add_service("v1", &many[1..]);

    let index = bench.cluster.secret(&secret("s1")).unwrap().index;
    let mut selector = Selector::default();
    selector.nodes.insert("k".to_owned(), Some(long.clone()));
    let change = SecretChange::Selector(selector);
    briefly(&mut bench, Request::UpdateSecret { secret: secret("s1"), version: index, change });

    let volume = |id: &str| Referrer { kind: "volume".to_owned(), id: id.to_owned() };
    for referrer in [volume(&long), volume(""), volume("a\nb")] {
        let secrets = vec![secret("s1")];
        briefly(&mut bench, Request::PutReferrer { referrer: referrer.clone(), secrets });
        briefly(&mut bench, Request::RemoveReferrer { referrer });
    }
    let secrets = (0..1025).map(|n| secret(&format!("s{n}"))).collect();
    let put = Request::PutReferrer { referrer: volume("data"), secrets };
    assert_eq!(briefly(&mut bench, put), "the referrer has over 1024 secrets");
}

/// The requester's name goes into audit lines, so its length must be bounded.
#[test]
fn a_long_name_of_who_asks_is_refused_and_shortened() {
    let mut bench = Bench::new();
    let ask = |bench: &mut Bench, by: String| {
        let index = bench.cluster.applied() + 1;
        let command = Command { at: Time::default(), by, request: bench.new_secret("s1") };
        assert_eq!(command.check().is_ok(), command.by.len() < 256);
        bench.cluster.apply(index, command)
    };
    // The last character that fits has two bytes.
    let outcome = ask(&mut bench, format!("{}ä{}", "x".repeat(254), "x".repeat(1 << 20)));
    assert!(matches!(outcome.result, Err(Refusal::Invalid(_))));
    assert_eq!(outcome.events[0].by, "x".repeat(254));
    ask(&mut bench, "x".repeat(255)).result.unwrap();
}

#[test]
fn a_refusal_names_the_first_few_and_counts_the_rest() {
    let mut bench = Bench::new();
    bench.add_secret("s1");
    for n in 0..1000 {
        bench.add_service(&format!("v{n:063}"), &[reference("s1", "a")]);
    }
    let text = briefly(&mut bench, Request::RemoveSecret { secret: secret("s1") });
    assert!(text.starts_with("secret 's1' is in use by the following services: v000"), "{text}");
    assert!(text.ends_with(" and 996 more"), "{text}");
    let unknown: Vec<_> =
        (0..1000).map(|n| reference(&format!("u{n}"), &format!("f{n}"))).collect();
    let text = briefly(&mut bench, new_service("v", &unknown));
    assert!(text.starts_with("secrets not found: u0, u1, ") && text.ends_with(" more"), "{text}");
}

//! Commands: what decodes encodes to the same bytes, and a history of them does no harm. The input
//! is a list of commands, each after its length (2 bytes, little-endian). Payloads, which no fuzzer
//! guesses, are sealed here.
#![no_main]

use libfuzzer_sys::fuzz_target;
use nodeseal::Error;
use nodeseal::cluster::{Cluster, Command, Filter, Outcome, Request};
use nodeseal::grant::{NodeProgress, Position};
use nodeseal::time::Time;

/// Mostly the request, with a payload that opens.
fn sealed(cluster: &Cluster, request: Request) -> Request {
    let Some(key) = cluster.payload_key() else { return request };
    match request {
        Request::CreateSecret { secret, payload, .. } if payload.payload_len() % 8 != 7 => {
            key.create_secret(secret, b"payload").expect("sealed")
        }
        Request::AddVersion { secret, number, payload, current, .. }
            if payload.payload_len() % 8 != 7 =>
        {
            key.add_version(&secret, number, b"payload", current).expect("sealed")
        }
        other => other,
    }
}

fuzz_target!(|data: &[u8]| {
    let mut cluster = Cluster::new();
    let mut rest = data;
    let mut index = 0;
    while let Some((len, after)) = rest.split_first_chunk() {
        let len = usize::from(u16::from_le_bytes(*len)).min(after.len());
        let (bytes, after) = after.split_at(len);
        rest = after;
        match Command::decode(bytes) {
            Ok(mut command) => {
                assert_eq!(command.encode().expose(), bytes);
                index += 1;
                let incarnation = cluster.incarnation();
                command.request = sealed(&cluster, command.request);
                let outcome = cluster.apply(index, command);
                assert_eq!(Outcome::decode(&outcome.encode()).expect("an outcome"), outcome);
                let seen = Some(Position::new(incarnation, index - 1));
                let mut shown = NodeProgress::default();
                (shown.seen, shown.holds) = (seen, true);
                for node in &outcome.to_notify {
                    let dispatch = cluster.dispatch(node, &shown).expect("a node");
                    assert!(!dispatch.is_empty());
                }
            }
            Err(error) => {
                assert!(matches!(
                    error,
                    Error::Corrupted { .. }
                        | Error::Unsupported { .. }
                        | Error::EarlierRelease { .. }
                ));
            }
        }
    }
    let bytes = cluster.encode();
    let again = Cluster::decode(bytes.expose()).expect("a state");
    assert_eq!(again.encode().expose(), bytes.expose());
    assert_eq!(again.stats().payload_bytes, cluster.stats().payload_bytes);
    for info in cluster.nodes() {
        let secrets = |cluster: &Cluster| -> Vec<_> {
            let dispatch = cluster.dispatch(&info.id, &NodeProgress::default()).expect("a node");
            dispatch.secrets().map(|(id, version)| (id.clone(), version)).collect()
        };
        assert_eq!(secrets(&cluster), secrets(&again));
    }
    drop((cluster.secrets(&Filter::default()), cluster.lagging_nodes(), cluster.unused()));
    drop((cluster.expired(Time::now()), cluster.under_exposed_key()));
});

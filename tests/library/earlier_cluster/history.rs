//! A random history of every kind of command, with the release's outcomes and states.

use std::fs;

use nodeseal::cluster::{Cluster, Command, Filter};
use nodeseal::upgrade::OldCluster;
use nodeseal::{Error, UnlockKey};

use super::{delivered, key_in, unpack};

/// Returns the lines, each a word and bytes, and the unlock key.
fn history() -> (Vec<(String, Vec<u8>)>, UnlockKey) {
    let dir = unpack("cluster/history.tar.xz");
    let line = |line: &str| {
        let (word, hex) = line.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (word.to_owned(), (0..hex.len()).step_by(2).map(byte).collect())
    };
    let text = fs::read_to_string(dir.path().join("history.txt")).unwrap();
    (text.lines().map(line).collect(), key_in(&dir.path().join("history.key")).unwrap())
}

#[test]
fn a_replay_refuses_what_the_release_refused_and_reaches_its_states() {
    let ((lines, key), mut old, mut states) = (history(), OldCluster::new(), 0);
    for (word, bytes) in &lines {
        if word != "state" {
            let outcome = old.apply(old.applied() + 1, bytes).unwrap();
            assert_eq!(outcome.result.is_ok(), word == "ok", "{outcome:?}");
            continue;
        }
        let replayed = core::mem::replace(&mut old, OldCluster::decode(bytes).unwrap());
        let [(replayed, _), (decoded, _)] = [replayed, OldCluster::decode(bytes).unwrap()]
            .map(|it| it.convert(Some(&key)).unwrap());
        assert!(replayed.encode().expose() == decoded.encode().expose(), "{replayed:?}");
        // The payload of a version is `id/number`.
        for node in decoded.nodes() {
            let files = delivered(&decoded, node.id.as_str());
            for task in decoded.tasks_on(&node.id).into_iter().filter(|it| it.state.needs_secrets())
            {
                for grant in task.grants.iter().filter(|it| !task.withheld.contains(&it.secret)) {
                    let expected = format!("{}/{}", grant.secret, grant.version);
                    assert_eq!(
                        files[&format!("{}/{}", task.id, grant.target)],
                        expected.as_bytes()
                    );
                }
            }
        }
        states += 1;
    }
    assert_eq!((states, old.applied()), (5, 1500));
}

#[test]
fn a_payload_that_never_opened_is_kept_and_reported() {
    let (lines, key) = history();
    let old = OldCluster::decode(&lines.last().unwrap().1).unwrap();
    let (state, unopened) = old.convert(Some(&key)).unwrap();
    let last = state.secrets(&Filter::default()).pop().unwrap();
    let unopened: Vec<_> = unopened.into_iter().map(|it| (it.secret, it.version)).collect();
    assert_eq!(unopened, [(last.id, last.versions.last().unwrap().number)]);
}

#[test]
fn the_lock_record_converts_only_with_its_key() {
    let (lines, key) = history();
    let convert = |key| OldCluster::decode(&lines.last().unwrap().1).unwrap().convert(key);
    let other = UnlockKey::generate().unwrap();
    assert!(matches!(convert(None), Err(Error::KeyRequired)));
    assert!(matches!(convert(Some(&other)), Err(Error::WrongKey)));
    assert!(convert(Some(&key)).unwrap().0.lock_record().unwrap().is_for(&key));
}

#[test]
fn payload_keys_from_before_a_change_of_the_lock_are_exposed() {
    let (lines, key) = history();
    let convert = |bytes: &[u8]| OldCluster::decode(bytes).unwrap().convert(Some(&key)).unwrap().0;
    let locked = &lines.last().unwrap().1;
    let exposed = |state: Cluster| Vec::from_iter(state.payload_keys().iter().map(|it| it.exposed));
    assert_eq!(exposed(convert(&without_lock(locked))), [false]);
    assert_eq!(exposed(convert(locked)), [true]);
}

/// The record follows `format 1 · applied 2`, as `1 · length 1 · record 74`.
fn without_lock(state: &[u8]) -> Vec<u8> {
    assert_eq!(state[3..5], [1, 74]);
    [&state[..3], &[0], &state[79..]].concat()
}

#[test]
fn no_state_or_command_is_called_corrupted() {
    let mut refused = 0;
    for (word, bytes) in history().0 {
        if word == "state" {
            for result in [Cluster::decode(&without_lock(&bytes)), Cluster::decode(&bytes)] {
                assert!(matches!(result, Err(Error::EarlierRelease { .. })), "{result:?}");
            }
        } else if let Err(error) = Command::decode(&bytes) {
            assert!(matches!(error, Error::EarlierRelease { .. }), "{error}");
            refused += 1;
        }
    }
    // The history has that many reports of keys, lock records and re-sealings.
    assert!(refused >= 45 + 36 + 17, "{refused}");
}

//! Loading and checking stored keys, and the states of a DEK.

use nodeseal::data_keys::{DekState, KeyChange, STAMP_LEN};
use nodeseal::{DataKeys, ErrorKind};

use super::{Node, dek_of, flipped, key, refused, unlock};

#[test]
fn a_wrong_key_damage_and_misuse_are_three_errors() {
    let Node { stored, mut keys, .. } = Node::new(&["t"]);
    refused!(DataKeys::unlock(&stored, "prod", &key(2)), WrongKey);
    refused!(DataKeys::unlock(&stored, "test", &key(1)), OtherIdentity { .. });
    refused!(DataKeys::unlock(&stored, "a b", &key(1)), Misuse(Name(_)));
    for at in (0..STAMP_LEN).chain((STAMP_LEN..stored.len()).step_by(97)) {
        for damaged in [flipped(&stored, at), stored[..at].to_vec()] {
            let kind = DataKeys::unlock(&damaged, "prod", &key(1)).unwrap_err().kind();
            // Bytes 6 and 7 are the version and the kind.
            let later = damaged.len() > at && matches!(at, 6 | 7);
            assert_eq!(
                kind,
                if later { ErrorKind::Unsupported } else { ErrorKind::Corrupted },
                "{at}"
            );
        }
    }
    refused!(keys.reload(&flipped(&stored, 10), &key(1)), Corrupted { .. });
    let huge = [stored, vec![b'\n'; 4 << 20]].concat();
    refused!(DataKeys::unlock(&huge, "prod", &key(1)), Corrupted { .. });
}

#[test]
fn a_handle_tells_newer_older_diverged_and_foreign_bytes_apart() {
    let mut node = Node::new(&["t"]);
    let first = node.stored.clone();
    let lost = node.keys.change(&first, KeyChange::Rotate).unwrap();
    let after_lost = unlock(&lost).change(&lost, KeyChange::Rotate).unwrap();
    node.change(KeyChange::Rotate);
    let Node { stored, mut keys, .. } = node;

    assert_eq!(keys.stamp(), stored[..STAMP_LEN]);
    keys.check(&stored[..STAMP_LEN]).unwrap();
    assert!(!keys.reload(&stored, &key(1)).unwrap());
    refused!(keys.check(&stored[..STAMP_LEN - 1]), Corrupted { .. });
    refused!(unlock(&first).check(&stored), DataKeys(Reload));
    refused!(keys.check(&first), DataKeys(Older));
    refused!(keys.reload(&first, &key(2)), DataKeys(Older));
    refused!(keys.advance(unlock(&first)), DataKeys(Older));
    refused!(keys.check(&lost), DataKeys(Diverged));
    refused!(keys.reload(&after_lost, &key(1)), DataKeys(Diverged));
    refused!(unlock(&after_lost).check(&stored), DataKeys(Diverged));
    refused!(keys.reload(&Node::new(&["t"]).stored, &key(1)), DataKeys(Foreign));
    refused!(keys.follow(&Node::new(&["t"]).stored, &key(1)), DataKeys(Foreign));
    keys.check(&stored).unwrap();
    for truth in [&after_lost, &first, &stored] {
        keys.follow(truth, &key(1)).unwrap().check(truth).unwrap();
    }
}

#[test]
fn a_restore_of_the_keys_alone_leaves_the_newer_rows_open_to_be_resealed() {
    let mut node = Node::new(&["t"]);
    let backup = node.stored.clone();
    node.change(KeyChange::Rotate);
    let mut row = node.keys.seal("t", "r", b"newer").unwrap();
    node.stored = backup;
    let written = node.keys.follow(&node.stored, &key(1)).unwrap().seal("t", "s", b"").unwrap();
    unlock(&node.stored).open("t", "s", &written).unwrap();
    node.change(KeyChange::Rotate);
    assert_eq!(node.keys.open("t", "r", &row).unwrap().expose(), b"newer");

    let old = row.clone();
    let store = |_: &[u8], new: &[u8]| {
        row = new.to_vec();
        Ok::<_, nodeseal::Error>(true)
    };
    nodeseal::data_keys::Resealer::new("t").value(&node.keys, "r", &old, store).unwrap();
    assert_eq!(unlock(&node.stored).open("t", "r", &row).unwrap().expose(), b"newer");

    let disabled = node.disable_all();
    node.change(KeyChange::DestroyUnchecked(&disabled));
    refused!(node.keys.open("t", "r", &old), UnknownDek(_));
}

#[test]
fn a_stale_handle_cannot_overwrite_the_dek_of_another_node() {
    let mut node = Node::new(&["t"]);
    let stale = unlock(&node.stored);
    node.change(KeyChange::Rotate);
    refused!(stale.change(&node.stored, KeyChange::Rotate), DataKeys(Reload));
    refused!(stale.open("t", "r", &node.keys.seal("t", "r", b"v").unwrap()), DataKeys(Reload));
}

#[test]
fn a_change_takes_effect_only_when_it_is_loaded() {
    let Node { stored, mut keys, .. } = Node::new(&["t"]);
    let next = keys.change(&stored, KeyChange::Rotate).unwrap();
    refused!(keys.reload(&next, &key(2)), WrongKey);
    let sealed = keys.seal("t", "r", b"v").unwrap();
    assert_eq!(unlock(&stored).open("t", "r", &sealed).unwrap().expose(), b"v");
}

#[test]
fn a_dek_goes_through_its_states() {
    let mut node = Node::new(&["t"]);
    let old = node.keys.seal("t", "r", b"old").unwrap();
    let first = [dek_of(&old)];
    refused!(node.try_change(KeyChange::Disable(&first)), Misuse(State(_)));

    node.change(KeyChange::Stage);
    let staged = node.keys.deks(DekState::Staged);
    assert_eq!(dek_of(&node.keys.seal("t", "r", b"").unwrap()), first[0]);
    refused!(node.try_change(KeyChange::Disable(&staged)), Misuse(State(_)));
    let lagging = unlock(&node.stored);
    node.change(KeyChange::Activate(staged[0]));
    let new = node.keys.seal("t", "r", b"new").unwrap();
    assert_eq!(dek_of(&new), staged[0]);
    assert_eq!(lagging.open("t", "r", &new).unwrap().expose(), b"new");

    assert_eq!(node.keys.open("t", "r", &old).unwrap().expose(), b"old");
    refused!(node.try_change(KeyChange::Activate(first[0])), Misuse(State(_)));
    refused!(node.try_change(KeyChange::DestroyUnchecked(&first)), Misuse(State(_)));
    node.change(KeyChange::Disable(&first));
    refused!(node.keys.open("t", "r", &old), DataKeys(Disabled(_)));
    node.change(KeyChange::Enable(&first));
    assert_eq!(node.keys.open("t", "r", &old).unwrap().expose(), b"old");

    let backup = node.stored.clone();
    node.change(KeyChange::Disable(&first));
    node.change(KeyChange::DestroyUnchecked(&[first[0], first[0]]));
    refused!(node.keys.open("t", "r", &old), UnknownDek(_));
    refused!(node.try_change(KeyChange::Enable(&first)), UnknownDek(_));
    assert_eq!(node.keys.open("t", "r", &new).unwrap().expose(), b"new");
    assert_eq!(unlock(&backup).open("t", "r", &old).unwrap().expose(), b"old");
}

#[test]
fn status_counts_the_attempts_at_old_deks_in_their_present_state() {
    let mut node = Node::new(&["t", "log@a"]);
    let value = node.keys.seal("t", "r", b"v").unwrap();
    let entries = node.keys.seal_entries("log@a", [(1, "a"), (2, "b")]).unwrap();
    let seen = |node: &Node| {
        node.keys.status().deks.iter().map(|dek| (dek.state, dek.attempts)).collect::<Vec<_>>()
    };
    node.keys.open("t", "r", &value).unwrap();
    node.change(KeyChange::Rotate);
    node.keys.open("t", "r", &value).unwrap();
    node.keys.open_entries("log@a", entries.iter()).unwrap();
    node.change(KeyChange::Declare(&["u"]));
    assert_eq!(seen(&node), [(DekState::Retired, 3), (DekState::Active, 0)]);
    node.change(KeyChange::Disable(&[dek_of(&value)]));
    node.keys.open("t", "r", &value).unwrap_err();
    assert_eq!(seen(&node), [(DekState::Disabled, 1), (DekState::Active, 0)]);
    assert_eq!(node.keys.status().generation, 4);
}

/// Returns the stored keys after so many rotations, and checks that the first value still opens.
fn rotated(count: usize) -> Node {
    let mut node = Node::new(&["t"]);
    let first = node.keys.seal("t", "r", b"v").unwrap();
    (0..count).for_each(|_| node.change(KeyChange::Rotate));
    assert_eq!(node.keys.open("t", "r", &first).unwrap().expose(), b"v");
    assert_eq!(node.keys.deks(DekState::Retired).len(), count);
    node
}

#[test]
fn rotation_goes_beyond_the_64_deks_of_a_key_file() {
    assert!(rotated(100).stored.len() < 4000 + 100 * 70);
}

#[test]
#[ignore = "slow: 8,192 rotations"]
fn ten_years_fit_and_a_full_set_still_answers_a_leak() {
    let mut node = rotated(3653);
    assert!(node.stored.len() < 235_000, "{}", node.stored.len());
    (3654..8192).for_each(|_| node.change(KeyChange::Rotate));
    refused!(node.try_change(KeyChange::Rotate), Misuse(TooLarge { .. }));
    node.unlock_key = key(2);
    node.change(KeyChange::Leaked(&key(2)));
}

#[test]
fn names_are_declared_and_labels_are_permanent() {
    let mut node = Node::new(&["t", "log@a"]);
    refused!(node.keys.seal("u", "r", b""), DataKeys(Undeclared(_)));
    refused!(node.keys.seal_entry("log@b", 1, b""), DataKeys(Undeclared(_)));
    refused!(node.keys.seal_entry("t", 1, b""), Misuse(State(_)));
    for bad in ["", "@a", "a@", "a@b@c", "a\n", "\u{feff}a", &"a".repeat(65)] {
        refused!(node.try_change(KeyChange::Declare(&[bad])), Misuse(Name(_)));
        refused!(node.keys.seal(bad, "r", b""), Misuse(Name(_)));
    }
    node.change(KeyChange::Declare(&["u", "log@b", "t"]));
    node.keys.seal("u", "r", b"").unwrap();
    refused!(node.try_change(KeyChange::Forget(&["u"])), Misuse(State(_)));
    refused!(node.try_change(KeyChange::Forget(&["log@a", "log@b"])), Misuse(State(_)));
    refused!(node.try_change(KeyChange::Forget(&["log@c"])), DataKeys(Undeclared(_)));
    node.change(KeyChange::Forget(&["log@a"]));
    assert_eq!(node.keys.status().names, ["log@b", "t", "u"]);

    let many: Vec<String> = (0..1025).map(|n| format!("t{n}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    refused!(DataKeys::create("prod", &many, &key(1)), Misuse(TooLarge { .. }));
    assert_eq!(Node::new(&many[1..]).keys.status().names.len(), 1024);
}

#[test]
fn threads_share_a_handle() {
    let keys =
        DataKeys::unlock(&Node::new(&["t"]).stored, "prod", &std::sync::Arc::new(key(1))).unwrap();
    let sealed = std::thread::scope(|scope| scope.spawn(|| keys.seal("t", "r", b"v")).join());
    let opened = std::thread::spawn(move || keys.open("t", "r", &sealed.unwrap().unwrap())).join();
    assert_eq!(opened.unwrap().unwrap().expose(), b"v");
}

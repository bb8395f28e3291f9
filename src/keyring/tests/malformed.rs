//! Tests of files whose checksum is right, and whose slots or keyspaces break the format's rules.

use super::*;
use crate::key::Card;

const MALFORMED: Option<&str> = Some("the key file is malformed");
const TOO_MANY: Option<&str> = Some("the key file has too many slots");

/// Returns the corruption that was found, if any.
#[track_caller]
fn corruption<T>(result: Result<T>) -> Option<&'static str> {
    match result {
        Ok(_) => None,
        Err(Error::Corrupted { what, .. }) => Some(what),
        Err(other) => panic!("{other:?}"),
    }
}

/// Returns the base64 of `len` zeros.
fn zeros(len: usize) -> String {
    "A".repeat((len * 4).div_ceil(3))
}

fn slot(kind: &str, parameters: &str, blob: &str) -> String {
    let [id, confirm, share, wrapped] = [16, 32, 1120, 48].map(zeros);
    format!("slot {kind} {id} {parameters} {blob} {confirm} {share} {wrapped}\n")
}

fn header(slots: &str) -> String {
    let commit = zeros(32);
    format!(
        "nodeseal-keys 1\ncluster prod\nnode m1\nepoch 1\nkek-version 0\n{slots}commit {commit}\n"
    )
}

fn parsed(slots: &str) -> Option<&'static str> {
    let file = checked(format!("{}sealed AAAA\n", header(slots)).as_bytes());
    corruption(KeyFile::parse(&SecretBytes::from_vec(file)))
}

#[test]
fn slot_lines_are_checked_alone_and_together() {
    let (unlock, none) = (slot("unlock", "-", "-"), format!("slot none {}\n", zeros(32)));
    let provider = |name| slot("provider", name, "-");
    let recovery = |of| slot("recovery", of, "-");
    let blob = |len| slot("provider", "a", &zeros(len));
    for (what, slots, expected) in [
        ("a key in plaintext", none.clone(), None),
        ("a key in plaintext and a slot", none + &unlock, MALFORMED),
        ("no key in plaintext", "slot none\n".to_owned(), MALFORMED),
        ("a short key in plaintext", format!("slot none {}\n", zeros(31)), MALFORMED),
        ("an empty blob", blob(0), MALFORMED),
        ("the longest blob", blob(MAX_BLOB), None),
        ("a longer blob", blob(MAX_BLOB + 1), MALFORMED),
        ("two unlock keys", unlock.repeat(2), None),
        ("three unlock keys", unlock.repeat(3), TOO_MANY),
        ("four passphrases", slot("passphrase", "8192,1,1", "-").repeat(4), None),
        ("five passphrases", slot("passphrase", "8192,1,1", "-").repeat(5), TOO_MANY),
        ("four providers", ["a", "b", "c", "d"].map(provider).concat(), None),
        ("five providers", ["a", "b", "c", "d", "e"].map(provider).concat(), TOO_MANY),
        ("a provider twice", provider("a").repeat(2), TOO_MANY),
        ("both recovery keys", ["cluster", "node"].map(recovery).concat(), None),
        ("a recovery key twice", recovery("node").repeat(2), TOO_MANY),
    ] {
        assert_eq!(parsed(&slots), expected, "{what}");
    }
}

#[test]
fn a_header_has_256_kib_at_most() {
    let room = (256 << 10) - header("slot \n").len();
    let with = |len| parsed(&format!("slot {}\n", "x".repeat(len)));
    assert_eq!(with(room), None);
    assert_eq!(with(room + 1), Some("the key file's header is larger than its format allows"));
}

#[test]
fn each_slot_has_its_own_id_and_its_own_card() {
    let (_, keyring) = locked();
    let own = Arc::clone(&keyring.shared().writer().set.slots[0]);
    let other = Slot::for_card(Opener::Unlock, Card::of_unlock_key(key(2).secret())).unwrap();
    let other = Arc::new(other);
    let opened = |cards: &[&Arc<Slot>], lines: &[&Arc<Slot>]| {
        let (disk, file_key) = (SimFs::new(), random::key().unwrap());
        let mut set = keyring.shared().writer().set.clone();
        set.slots = cards.iter().copied().cloned().collect();
        let lines = lines.iter().map(|slot| SlotLine::Known(slot.wrap(&me(), &file_key).unwrap()));
        let header = Header::new(me(), 1, 0, Slots::Wrapped(lines.collect()), &file_key).encode();
        let mut sealed = set.encode().unwrap();
        xchacha::seal(file_key.expose(), header.expose(), sealed.expose_mut()).unwrap();
        put(&disk, KeyFile::encode(&header, sealed.expose()).expose());
        corruption(unlock(&disk, &key(1)))
    };
    let mismatch = Some("the key set does not match its slots");
    assert_eq!(opened(&[&own, &other], &[&own, &other]), None);
    assert_eq!(opened(&[&own, &own], &[&own, &own]), mismatch, "an id twice");
    assert_eq!(opened(&[&own], &[&own, &own]), mismatch, "a slot without a card");
    assert_eq!(opened(&[&other], &[&own]), mismatch, "the card of another key");
}

#[test]
fn keyspaces_are_sorted_and_distinct_and_an_absent_fence_is_zeros() {
    let (_, keyring) = locked();
    // The file already has `raft`, whose id is all nines.
    for (what, name, id, fenced, fence, valid) in [
        ("another", "snap", 1, 0, 0, true),
        ("one with a fence", "snap", 1, 1, 7, true),
        ("an absent fence with a value", "snap", 1, 0, 7, false),
        ("the same name", "raft", 1, 0, 0, false),
        ("an earlier name", "log", 1, 0, 0, false),
        ("the same id", "snap", 9, 0, 0, false),
    ] {
        let value = [&[id; 16][..], &[1], &[0; 8], &[fenced], &[fence; 40], name.as_bytes()];
        let more = |set: &mut SecretBytes| set.extend_from_slice(&field(6, &value.concat()));
        let disk = SimFs::new();
        put(&disk, &written(&keyring, |_| (), more));
        let expected = (!valid).then_some("the key set is not well formed");
        assert_eq!(corruption(unlock(&disk, &key(1))), expected, "{what}");
    }
}

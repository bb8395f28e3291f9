//! Tests that writers and readers agree on the longest data.
//!
//! Nothing touches the large buffers, so they take no memory.

use super::*;
use crate::error::Misuse;

fn is_too_large<T>(result: &Result<T>) -> bool {
    matches!(result, Err(Error::Misuse(Misuse::TooLarge { .. })))
}

#[test]
fn a_record_holds_a_gibibyte_at_most() {
    for (len, fits) in [(1 << 30, true), ((1 << 30) + 1, false)] {
        let mut bytes = vec![0; RECORD_OVERHEAD + len];
        assert_eq!(is_too_large(&record::check(&mut bytes)), !fits);
        bytes[0] = RECORD;
        // Only a record of a possible length gets as far as its key.
        let records = &mut [(entry(1, 1), &mut bytes[..])];
        let opened = open_all(|_, _, _, _| Err(Error::WrongKey), Era::NONE, records);
        assert_eq!(matches!(opened, Err((0, Error::WrongKey))), fits, "{opened:?}");
    }
}

#[test]
fn a_cell_holds_a_gibibyte_at_most() {
    let keyring = keyring();
    let cells = raft(&keyring).cells();
    // A cell that fits then fails before it is copied.
    keyring.destroy().unwrap();
    let plaintext = vec![0; (1 << 30) + 1];
    assert!(is_too_large(&cells.seal("table", b"row", &plaintext)));
    assert!(matches!(cells.seal("table", b"row", &plaintext[1..]), Err(Error::Poisoned)));
}

#[test]
fn the_longest_vote_is_sealed_and_opens() {
    let cells = raft(&keyring()).cells();
    let state = |len| LogState { vote: vec![7; len], ..LogState::default() };
    let sealed = cells.seal_state(&state(4096)).unwrap();
    assert_eq!(cells.open_state(sealed.bytes()).unwrap(), state(4096));
    assert!(is_too_large(&cells.seal_state(&state(4097))));
}

//! Tests of the facts that a transition records: reasons, times, the last leak and replaced slots.

use super::*;

fn running(state: &Lifecycle) -> Vec<Reason> {
    state.running.iter().collect()
}

#[test]
fn a_rotation_has_the_reason_of_the_event_that_began_it() {
    let (clear, locked) = (first(Mode::Clear), with_slots());
    let exposed = Lifecycle { slots: [(slot(1), true)].into(), ..with_slots() };
    let passphrase: SlotIds = [slot(8)].into_iter().collect();
    let slots = SlotChange {
        added: [slot(2)].into_iter().collect(),
        dropped: [slot(1)].into_iter().collect(),
        ..SlotChange::default()
    };
    let (wanted, rekey) = (Wanted::OtherKey, Rekey::KeepDek);
    let cases = [
        (&clear, lock(6, Wanted::OtherKey, Rekey::NewDek), Reason::Locked),
        (&locked, lock(6, Wanted::OtherKey, Rekey::NewDek), Reason::UnlockKeyChanged),
        (&locked, lock(6, Wanted::OtherKey, Rekey::Leaked), Reason::Leaked),
        (&locked, lock(6, Wanted::Off, Rekey::NewDek), Reason::AutolockOff),
        (&locked, KeyEvent::SlotsRemoved(passphrase), Reason::UnlockKeyChanged),
        (&locked, KeyEvent::Rotate(Reason::Age), Reason::Age),
        (&locked, KeyEvent::Rotate(Reason::Uses), Reason::Uses),
        (&exposed, KeyEvent::Lock { version: 6, leaked: 0, wanted, slots, rekey }, Reason::Exposed),
    ];
    for (state, event, reason) in cases {
        assert_eq!(running(&step(state, event, 2).next), [reason], "{event:?}");
    }
}

#[test]
fn reasons_last_until_their_round_ends() {
    let begun = step(&first(Mode::Locked), KeyEvent::Rotate(Reason::Requested), 2).next;
    let queued = step(&begun, KeyEvent::Rotate(Reason::Age), 3).next;
    assert_eq!(running(&queued), [Reason::Requested]);
    let overtaken = step(&queued, KeyEvent::Rotate(Reason::Leaked), 4).next;
    assert_eq!(running(&overtaken), [Reason::Requested, Reason::Age, Reason::Leaked]);
    let next_round = step(&queued, KeyEvent::Unreferenced(&[id(1)]), 4).next;
    assert_eq!(running(&next_round), [Reason::Age]);
}

#[test]
fn each_dek_keeps_the_time_at_which_it_was_made() {
    let rotated = step(&first(Mode::Locked), KeyEvent::Rotate(Reason::Age), 7).next;
    assert_eq!(rotated.deks().map(|dek| dek.made_at).collect::<Vec<_>>(), [7, 1]);
}

#[test]
fn a_record_without_the_last_leak_does_not_make_it_new_again() {
    let leaked = step(&with_slots(), leaky(6, 6, Wanted::SameKey, 0, 0), 2).next;
    let without = step(&leaked, leaky(7, 0, Wanted::SameKey, 0, 0), 3).next;
    let again = step(&without, leaky(8, 6, Wanted::SameKey, 0, 0), 4);
    assert_eq!(again.effects, [Effect::WrapForRecord]);
}

#[test]
fn a_replaced_slot_brings_a_new_dek_only_on_request() {
    let state = Lifecycle { slots: [(slot(8), true)].into(), ..with_slots() };
    let replace = |rekey| KeyEvent::SlotReplaced { old: slot(8), new: slot(9), rekey };
    let kept = step(&state, replace(false), 2);
    assert!(kept.effects.is_empty());
    assert_eq!(kept.next.slots, [(slot(9), false)].into());
    // It does not wait for a rotation that is under way.
    let busy = step(&state, KeyEvent::Rotate(Reason::Age), 2).next;
    let rekeyed = step(&busy, replace(true), 3);
    assert_eq!(rekeyed.effects, [Effect::NewDek(id(3))]);
    assert_eq!(running(&rekeyed.next), [Reason::Age, Reason::UnlockKeyChanged]);
}

#[test]
fn a_dek_is_newly_exposed_only_once() {
    let locked = first(Mode::Locked);
    let leaked = step(&locked, KeyEvent::Rotate(Reason::Leaked), 2).next;
    let later = step(&leaked, KeyEvent::Attached("tls"), 3).next;
    assert!(leaked.exposes_since(&locked) && !later.exposes_since(&leaked));
}

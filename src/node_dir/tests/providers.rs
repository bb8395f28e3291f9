//! Enrolling and checking providers.

use super::*;
use crate::keyring::{Exposed, Slot};

fn blob(store: &Store) -> Option<Vec<u8>> {
    store.keyring().provider_blob("it")
}

fn is_exposed(store: &Store) -> bool {
    store.keyring().status().exposed().contains(&Exposed::Provider("it".into()))
}

fn with_tpm() -> Machine {
    Machine { device: Arc::new(Device { on_boot: true, ..Device::default() }), ..Machine::empty() }
        .made()
}

#[test]
fn the_timer_renews_a_good_slot_and_leaves_a_dead_one() {
    let machine = Machine::empty().made();
    let first = blob(&start(&machine.dir(), None).unwrap());
    let store = start(&machine.fast(), None).unwrap();
    until(|| blob(&store) != first);
    machine.device.fail(Some(|| WayError::Changed("another key".into())));
    while !matches!(machine.next_alert(), Alert::Drill { error: WayError::Changed(_), .. }) {}
    let (dead, wraps) = (blob(&store), machine.device.wraps.load(SeqCst));
    assert!(!machine.dir().check(store.keyring()));
    assert_eq!((blob(&store), machine.device.wraps.load(SeqCst)), (dead, wraps));
}

#[test]
fn only_enrolling_adds_a_slot_or_ends_its_exposure() {
    let machine = Machine::empty().made();
    leak(start(&machine.dir(), None).unwrap().keyring());
    let store = start(&machine.fast(), None).unwrap();
    // The start's, and then the timer's.
    assert!(matches!(
        [machine.next_alert(), machine.next_alert()],
        [Alert::Exposed { .. }, Alert::Exposed { .. }]
    ));
    assert!(!machine.dir().check(store.keyring()) && is_exposed(&store));
    machine.dir().enroll(store.keyring(), "it").unwrap();
    assert!(machine.dir().check(store.keyring()) && !is_exposed(&store));

    store.keyring().drill(Way::key(key(2))).unwrap();
    store.keyring().remove_slots(|slot| slot.provider.is_some()).unwrap();
    drop(store);
    let store = start(&machine.dir(), Some(2)).unwrap();
    assert!(!machine.dir().check(store.keyring()) && blob(&store).is_none());
    assert!(matches!(machine.alerted().pop(), Some(Alert::Drill { error: WayError::NoSlot, .. })));
}

#[test]
fn an_operators_enrollment_makes_a_new_dek_and_a_renewal_does_not() {
    let machine = Machine::empty().made();
    let store = start(&machine.dir(), None).unwrap();
    let active = || store.keyring().status().deks.iter().find(|it| it.active).unwrap().id;
    let first = active();
    assert!(machine.dir().check(store.keyring()) && active() == first);
    machine.dir().enroll(store.keyring(), "it").unwrap();
    assert_ne!(active(), first);
}

#[test]
fn a_leak_between_the_drill_and_the_renewal_keeps_the_slot_exposed() {
    let machine = Machine::empty().made();
    let store = start(&machine.dir(), None).unwrap();
    let (keyring, named) = (store.keyring(), &machine.dir().providers[0]);
    let drilled = named.way().drill(&keyring.shared().read_file().unwrap()).unwrap();
    let slot = Slot::enroll(keyring.identity(), "it", &named.provider, LONG).unwrap();
    leak(keyring);
    keyring.renew_drilled(drilled, slot).unwrap();
    assert!(is_exposed(&store));
}

#[test]
fn no_slot_is_written_before_the_log_has_opened_or_for_another_node() {
    let machine = Machine::empty().made();
    let (dir, keyring) = (machine.dir(), machine.dir().unlock(None, || false).unwrap());
    let before = machine.files();
    assert!(matches!(dir.enroll(&keyring, "it"), Err(WayError::File(Error::Misuse(_)))));
    assert!(!dir.check(&keyring) && machine.files() == before);
    let _store = dir.open(&keyring).unwrap();
    let other = NodeDir { me: Identity::new("prod", "m2").unwrap(), ..machine.dir() };
    for (dir, name) in [(&dir, "another"), (&other, "it")] {
        assert!(matches!(dir.enroll(&keyring, name), Err(WayError::File(Error::Misuse(_)))));
    }
    assert!(matches!(other.open(&keyring), Err(Error::Misuse(_))));
}

#[test]
fn a_renewal_does_not_replace_a_spare_of_other_keys() {
    let (machine, spare) = (Machine::empty().made(), Path::new("/node/keys/node.keys.spare"));
    let other = Machine::empty().made();
    start(&other.dir(), None).unwrap().keyring().checkpoint().unwrap();
    machine.disk.write_file(spare, &other.disk.read_file(spare).unwrap()).unwrap();
    let dir = machine.bare().provider("it", machine.device.clone());
    let store = start(&dir, None).unwrap();
    let before = blob(&store);
    assert!(!dir.check(store.keyring()) && blob(&store) == before);
    assert!(matches!(machine.alerted()[..], [Alert::Renewal { .. }]));
}

#[test]
fn a_hung_provider_keeps_no_file_of_a_stopped_node() {
    let machine = Machine::empty().made();
    let store = start(&machine.fast(), None).unwrap();
    let (_hung, before) = (machine.device.hang(), machine.device.calls.load(SeqCst));
    until(|| machine.device.calls.load(SeqCst) > before);
    drop(store);
    start(&machine.bare(), Some(1)).unwrap();
}

#[test]
fn a_tpm_has_no_timer_and_its_stale_slot_is_an_alert() {
    let machine = with_tpm();
    machine.device.is_stale.store(true, SeqCst);
    let store = start(&machine.fast(), None).unwrap();
    assert!(matches!(machine.alerted()[..], [Alert::Stale { .. }]));
    let (calls, epoch) = (machine.device.calls.load(SeqCst), store.keyring().epoch());
    until(|| store.keyring().epoch() > epoch + 3);
    assert_eq!(machine.device.calls.load(SeqCst), calls);
    assert!(!machine.dir().check(store.keyring()));
    assert_eq!(machine.device.wraps.load(SeqCst), 1);
}

#[test]
fn a_tpm_is_neither_tested_nor_enrolled_in_a_later_phase_of_the_boot() {
    let machine = with_tpm();
    let store = start(&machine.dir(), None).unwrap();
    machine.device.fail(Some(|| WayError::Changed("PCR 11".into())));
    assert!(machine.dir().check(store.keyring()));
    let refused = machine.dir().enroll(store.keyring(), "it");
    assert!(matches!(refused, Err(WayError::File(Error::Misuse(_)))), "{refused:?}");
}

#[test]
fn a_renewal_that_met_an_outage_is_repeated_by_the_retest() {
    let machine = Machine::empty().made();
    let dir = machine.dir();
    let store = start(&dir, None).unwrap();
    machine.device.cannot_wrap.store(true, SeqCst);
    assert!(!dir.check(store.keyring()));
    let (before, all) = (blob(&store), Vec::from_iter(dir.providers.iter().cloned().map(Arc::new)));
    machine.device.cannot_wrap.store(false, SeqCst);
    dir.retest(&all, &|| Some(store.keyring().clone()));
    assert!(
        blob(&store) != before
            && dir.health().problems().all(|(kind, _)| !kind.starts_with("provider"))
    );
}

#[test]
fn a_provider_can_refuse_an_operators_enrollment_and_is_still_renewed() {
    let machine = Machine::empty().made();
    let dir = machine
        .bare()
        .provider("it", machine.device.clone())
        .provider("new", machine.device.clone());
    let store = start(&dir, None).unwrap();
    machine.device.refuses_enrollment.store(true, SeqCst);
    let before = blob(&store);
    for name in ["it", "new"] {
        assert!(matches!(dir.enroll(store.keyring(), name), Err(WayError::Refused(_))));
    }
    assert!(blob(&store) == before && store.keyring().provider_blob("new").is_none());
    dir.check(store.keyring());
    assert!(blob(&store) != before);
}

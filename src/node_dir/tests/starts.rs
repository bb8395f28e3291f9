//! Unlocking and opening, and the anchor.

use super::*;
use crate::key::{Costs, Passphrase, RecoveryKey};
use crate::keyring::Exposed;
use crate::secret::SecretBytes;

#[test]
fn a_start_creates_nothing() {
    let machine = Machine::empty();
    assert!(matches!(start(&machine.dir(), Some(1)), Err(WayError::File(Error::Missing(_)))));
    assert!(machine.files().is_empty());
    let machine = machine.made();
    let elsewhere = machine.dir().log("unmounted", || Options::new("raft"));
    let before = machine.files();
    assert!(matches!(start(&elsewhere, None), Err(WayError::File(Error::Missing(_)))));
    assert!(machine.files() == before);
}

#[test]
fn each_typed_secret_starts_the_node_and_none_renews_its_exposed_slot() {
    let (machine, recovery) = (Machine::empty().made(), RecoveryKey::generate().unwrap());
    let passphrase = || Passphrase::new(SecretBytes::from(&b"correct horse"[..])).unwrap();
    let store = start(&machine.dir(), Some(1)).unwrap();
    store.keyring().add_recovery(&recovery.card()).unwrap();
    store.keyring().add_passphrase(&passphrase(), Costs::FLOOR).unwrap();
    leak(store.keyring());
    drop(store);
    assert!(matches!(start(&machine.dir(), Some(1)), Err(WayError::Wrong)));
    let saved = Way::read_saved(recovery.to_text().as_bytes()).unwrap();
    for way in [Some(Way::key(key(2))), Some(saved), Some(Way::key(passphrase())), None] {
        let store = machine.dir().open(&machine.dir().unlock(way, || false).unwrap()).unwrap();
        let exposed = store.keyring().status().exposed();
        assert!(exposed.contains(&Exposed::Passphrases(1)));
        assert!(exposed.contains(&Exposed::Provider("it".into())));
    }
}

#[test]
fn without_a_key_or_an_enrolled_provider_it_does_not_wait() {
    let machine = Machine::empty();
    machine.dir().create(Protector::unlock_key(&key(1)), &[]).unwrap();
    assert!(matches!(machine.dir().unlock(None, || unreachable!()), Err(WayError::NoSlot)));
    assert!(matches!(machine.alerted()[..], [Alert::Drill { error: WayError::NoSlot, .. }]));
}

#[test]
fn it_waits_out_an_outage_with_few_alerts_and_gives_up_with_the_providers_error() {
    let machine = Machine::empty().made();
    machine.device.fail(Some(|| WayError::Refused("a wrong PIN".into())));
    assert!(matches!(start(&machine.dir(), None), Err(WayError::Refused(_))));
    assert!(matches!(machine.alerted()[..], [Alert::Waiting { error: WayError::Refused(_), .. }]));

    let before = machine.device.calls.load(SeqCst);
    let repaired = || {
        if machine.device.calls.load(SeqCst) == before + 2 {
            machine.device.fail(None);
        }
        true
    };
    machine.dir().unlock(None, repaired).unwrap();
    assert_eq!(machine.alerted().len(), 1);
}

#[test]
fn a_typed_key_starts_the_node_while_another_start_waits_for_a_hung_provider() {
    let machine = Machine::empty().made();
    let (dir, before) = (machine.dir(), machine.device.calls.load(SeqCst));
    let hung = machine.device.hang();
    let waiting = thread::spawn(move || dir.unlock(None, || true));
    until(|| machine.device.calls.load(SeqCst) > before);
    let _store = start(&machine.dir(), Some(1)).unwrap();
    drop(hung);
    assert!(matches!(waiting.join().unwrap(), Err(WayError::File(Error::Busy(_)))));
}

#[test]
fn an_old_disk_is_refused_before_its_keyring_is_returned() {
    let machine = Machine::empty().made();
    drop(start(&machine.dir(), None).unwrap());
    let old = machine.disk.after_kill();
    append(&start(&machine.dir(), None).unwrap(), 1);
    let machine = Machine { disk: old, ..machine };
    let unlocked = machine.dir().unlock(None, || false);
    assert!(matches!(unlocked, Err(WayError::File(Error::RolledBack { .. }))));
    // Peers unlock without it.
    let keyring = machine.bare().unlock(Some(Way::key(key(1))), || false).unwrap();
    assert!(matches!(machine.dir().open(&keyring), Err(Error::RolledBack { .. })));
}

/// The limit that [`NodeDir::anchor`] states: a count does not say whose it is.
#[test]
fn a_new_node_takes_over_the_anchor_of_one_that_was_hardly_used() {
    let old = Machine::empty();
    old.dir().create(Protector::unlock_key(&key(1)), &[]).unwrap();
    append(&start(&old.dir(), Some(1)).unwrap(), 1);
    let new = Machine { counter: Arc::clone(&old.counter), ..Machine::empty() }.made();
    drop(start(&new.dir(), Some(1)).unwrap());
    assert!(matches!(start(&old.dir(), Some(1)), Err(WayError::File(Error::RolledBack { .. }))));
    // The old node has lost nothing, and starts with an anchor of its own.
    let old = Machine { counter: Arc::default(), ..old };
    assert_entries(&start(&old.dir(), Some(1)).unwrap(), 1);
}

#[test]
fn refused_starts_do_not_make_an_old_key_file_current_under_a_new_anchor() {
    let machine = Machine::empty().made();
    let store = start(&machine.bare(), Some(1)).unwrap();
    let old = machine.disk.read_file(Path::new(KEY_FILE)).unwrap();
    store.keyring().checkpoint().unwrap();
    store.keyring().checkpoint().unwrap();
    drop(store);
    for path in [KEY_FILE, "/node/keys/node.keys.spare"] {
        machine.disk.write_file(Path::new(path), &old).unwrap();
    }
    for _ in 0..12 {
        let started = start(&machine.dir(), None);
        assert!(matches!(started, Err(WayError::File(Error::RolledBack { .. }))), "{started:?}");
    }
    assert_eq!(machine.disk.read_file(Path::new(KEY_FILE)), Some(old));
}

#[test]
fn starts_that_cannot_raise_the_anchor_do_not_leave_it_ever_further_behind() {
    let machine = Machine::empty().made();
    append(&start(&machine.dir(), None).unwrap(), 1);
    machine.counter.is_broken.store(true, SeqCst);
    for _ in 0..5 {
        assert!(matches!(start(&machine.dir(), None), Err(WayError::File(Error::Unanchored(_)))));
    }
    let epoch = machine.dir().unlock(None, || false).unwrap().epoch();
    assert_eq!(epoch, machine.counter.epoch.load(SeqCst) + 1);
}

#[test]
fn a_restart_writes_no_slot_and_takes_at_most_one_epoch() {
    for wears_out in [false, true] {
        let counter = Arc::new(Counter { wears_out, ..Counter::default() });
        let machine = Machine { counter, ..Machine::empty() }.made();
        machine.device.is_stale.store(true, SeqCst);
        let epoch = start(&machine.dir(), None).unwrap().keyring().epoch();
        assert_eq!(machine.counter.epoch.load(SeqCst), epoch);
        let costs = [1, 1, 0, 0, 0, 1].map(|entries| {
            let before = machine.counter.epoch.load(SeqCst);
            append(&start(&machine.dir(), None).unwrap(), entries);
            machine.counter.epoch.load(SeqCst) - before
        });
        assert_eq!(costs, if wears_out { [1, 1, 1, 0, 0, 1] } else { [1; 6] });
        assert_eq!(machine.device.wraps.load(SeqCst), 1);
    }
}

#[test]
fn the_timer_raises_the_anchor_alerts_if_it_cannot_and_outlives_a_panic() {
    let machine = Machine::empty().made();
    let alerts = machine.alerts.0.clone();
    let on_alert = Arc::new(move |alert| {
        alerts.send(alert).unwrap();
        panic!("in the callback");
    });
    let dir = NodeDir { on_alert, providers: Vec::new(), ..machine.fast() };
    let store = start(&dir, Some(1)).unwrap();
    machine.counter.is_broken.store(true, SeqCst);
    assert!(matches!(
        [machine.next_alert(), machine.next_alert()],
        [Alert::Anchor(_), Alert::Anchor(_)]
    ));
    machine.counter.is_broken.store(false, SeqCst);
    let epoch = store.keyring().epoch();
    until(|| machine.counter.epoch.load(SeqCst) > epoch);
}

#[test]
fn the_timers_end_with_the_last_handle() {
    let machine = Machine::empty().made();
    let dir = machine.dir();
    let clone = start(&dir, None).unwrap().clone();
    assert_eq!(Arc::strong_count(&dir.on_alert), 4);
    drop(clone);
    until(|| Arc::strong_count(&dir.on_alert) == 1);
}

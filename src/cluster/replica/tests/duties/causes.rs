//! Each cause of a duty suffices alone.

use super::*;
use crate::cluster::{KeyIntent, KeyReport};
use crate::keyring::Exposed;

fn locked() -> Replica {
    create(&SimFs::new(), Protector::unlock_key(&key(1))).unwrap()
}

#[test]
fn a_manager_is_awaited_while_it_lags_is_not_locked_or_is_exposed() {
    let (replica, other) = (locked(), NodeId::new("m2").unwrap());
    rotate(&replica, 2);
    let clean = KeyReport::from(&replica.keyring().status());
    for report in [
        clean,
        KeyReport { kek_version: 0, ..clean },
        KeyReport { locked: false, ..clean },
        KeyReport { exposed: true, ..clean },
    ] {
        let joined = after(replica.view(), Request::put_node(other.clone(), Labels::new(), None));
        let found =
            after(joined, Request::report_keys(other.clone(), report)).duties(replica.keyring());
        let is_silent = report.kek_version == 0;
        assert_eq!(found.contains(&Duty::AwaitManagers(vec![other.clone()])), is_silent);
        let has_steps = found.contains(&Duty::AwaitActions(vec![other.clone()]));
        assert_eq!(has_steps, report != clean && !is_silent);
    }
}

#[test]
fn maintenance_is_due_for_an_old_dek_an_old_report_or_an_old_payload_key() {
    let replica = locked();
    let propose = |request| replica.propose("", request).unwrap().result.unwrap();
    add(&replica, "a").unwrap();
    let _ = replica.keyring().rotate_dek(Reason::Requested).unwrap();
    propose(replica.due(false).unwrap().0.unwrap());
    assert_eq!(duties(&replica), [Duty::Maintain]);
    replica.upkeep(replica.store()).unwrap();
    assert_eq!(duties(&replica), [Duty::Maintain]);
    replica.maintain().unwrap();

    propose(replica.view().new_payload_key(false).unwrap());
    assert_eq!(duties(&replica), [Duty::Maintain]);
    // A key change that has nothing else to do still maintains.
    replica.change_keys("", &KeyIntent::confirm(&key(1))).unwrap().unwrap();
    assert_eq!(duties(&replica), []);
}

#[test]
fn a_key_file_that_followed_a_lost_record_needs_another_key() {
    let replica = locked();
    let [lost, kept] = [2, 3].map(|byte| record(&replica).with_key(&key(byte)).unwrap());
    let _ = replica.keyring().reconcile(&lost).unwrap();
    let state = after(replica.view(), Request::replace_unlock_key(kept));
    assert_eq!(state.duties(replica.keyring()), [Duty::ChangeUnlockKey]);
}

#[test]
fn a_leak_that_only_the_key_file_knows_names_its_recovery_key() {
    let replica = locked();
    enroll(&replica);
    let _ = replica.keyring().rotate_dek(Reason::Leaked).unwrap();
    assert!(duties(&replica).contains(&Duty::Replace(Exposed::RecoveryKey)));
}

#[test]
fn a_card_leaks_until_the_exposed_recovery_key_is_gone() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::unlock_key(&key(1))).unwrap();
    enroll(&replica);
    let before = put_card(&replica, "w1");
    leak(&replica, 2);
    let between = put_card(&replica, "w2");
    assert!(duties(&replica).contains(&Duty::ReplaceNodeKeys(vec![before.clone()])));
    change(&replica, set_recovery(&replica.view(), None));
    put_card(&replica, "w3");
    assert!(
        duties(&forget(&disk, &replica)).contains(&Duty::ReplaceNodeKeys(vec![before, between]))
    );
}

#[test]
fn the_first_and_the_last_of_many_losses_are_kept() {
    let replica = locked();
    let mut losses = Vec::new();
    for n in 0..20 {
        add(&replica, &format!("s{n}")).unwrap();
        losses.push((replica.view().applied() + 1).to_le_bytes());
        let mut change = Change::new();
        crate::cluster::notes::Notes::save_loss(replica.store(), &mut change);
        replica.store().apply(change).unwrap();
    }
    losses.drain(15..19);
    assert_eq!(replica.store().meta("loss").unwrap().expose(), losses.as_flattened());
}

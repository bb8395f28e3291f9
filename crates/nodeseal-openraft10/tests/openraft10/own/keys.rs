//! Key changes that meet restarts, crashes, silent members and each other.

use std::collections::BTreeSet;
use std::thread;

use nodeseal::cluster::{KeyIntent, KeyRefusal};
use nodeseal::id::NodeId;
use nodeseal_openraft10::ManagerError;
use nodeseal_testkit::Random;
use nodeseal_testkit::sample::extent;

use super::engines::again;
use super::group::Group;
use super::*;

fn named(name: &str) -> BTreeSet<String> {
    [name.to_owned()].into()
}

#[test]
fn a_node_that_misses_a_rotation_or_half_of_one_loses_the_old_key() {
    in_every_setup(|setup| {
        let mut group = Group::new(setup, 3);
        let key = group.next_key();
        group.change(&KeyIntent::rotate(&key));
        group.settle();
        group.stop(2);
        group.start(2);
        group.stop(3);
        group.change(&KeyIntent::confirm(&key));
        // The maintenance also purges the log, so the third node gets a snapshot.
        assert_eq!(group.do_duties(), named("m3"));
        assert_eq!(group.opened_by(&group.keys[0]), [3]);
        group.start(3);
        // Its key file begins at a version that the log has with another key.
        group.create(4, Protector::unlock_key(&key));
        group.admit(4, true);
        group.judge();
    });
}

#[test]
fn nodes_that_restart_before_their_first_snapshot_remember_the_one_that_is_down() {
    in_every_setup(|setup| {
        let mut group = Group::new(setup, 3);
        (1..=3).for_each(|id| group.stop(id));
        (1..=2).for_each(|id| group.start(id));
        group.leak();
        assert_eq!(group.do_duties(), named("m3"));
        group.start(3);
        group.judge();
        assert!(group.keys.len() > 2, "the second key's card was logged under a leaked DEK");
    });
}

#[test]
fn a_leak_waits_for_a_voter_and_a_learner_that_never_ran_their_maintenance() {
    in_every_setup(|setup| {
        let mut group = Group::unmaintained(setup, 3);
        group.stop(3);
        group.settle();
        for id in [4, 5] {
            group.join(id, false);
            group.stop(id);
        }
        group.leak();
        // The operator does not wait. The silent nodes may yet log this key's card under a leaked DEK.
        group.settle();
        group.rotate();
        assert_eq!(group.do_duties().len(), 3);
        assert_eq!(group.opened_by(&group.keys[0]), [3, 4, 5]);

        let (key, fifth) = (group.next_key(), NodeId::new("unreported-raft-id.5").unwrap());
        let evict = KeyIntent::evict(&fifth, Some(&key), &[]).unwrap();
        let early = group.engine.node(1).change(&evict);
        assert!(matches!(early, Err(ManagerError::Keys(KeyRefusal::StillMember(_)))), "{early:?}");
        again(|| group.engine.leader(1)?.dismiss_learner(5)).unwrap();
        assert_eq!(group.do_duties().len(), 3, "its disk still has the cluster's keys");
        group.change(&evict);
        group.disks.remove(&5);

        group.start(3);
        assert_eq!(group.do_duties(), named("unreported-raft-id.4"));
        assert_eq!(group.keys.len(), 4);
        group.start(4);
        group.judge();
        assert_eq!((group.keys.len(), group.on(1, |node| node.synced()).nodes().len()), (5, 4));
    });
}

#[test]
fn racing_key_changes_stop_no_node_and_refuse_no_key_that_opens() {
    in_every_setup(|setup| {
        let mut group = Group::new(setup, 3);
        for other in [KeyIntent::rotate, KeyIntent::leak] {
            let keys = [group.next_key(), group.next_key()];
            let (engine, intents) = (&group.engine, [KeyIntent::leak(&keys[0]), other(&keys[1])]);
            let results = thread::scope(|scope| {
                let calls = [(2, &intents[0]), (3, &intents[1])];
                calls
                    .map(|(id, intent)| {
                        scope.spawn(move || again(|| engine.node(id).change(intent)))
                    })
                    .map(|call| call.join().unwrap())
            });
            group.settle();
            for (key, result) in keys.iter().zip(results) {
                if let Err(error) = result {
                    assert!(matches!(error, ManagerError::Keys(KeyRefusal::Superseded)), "{error}");
                    assert!(group.opened_by(key).is_empty());
                }
            }
            assert!(keys.iter().any(|key| group.opened_by(key) == [1, 2, 3]));
        }
        (1..=3).for_each(|id| group.stop(id));
        (1..=3).for_each(|id| group.start(id));
        group.judge();
    });
}

#[test]
fn seeded_power_cuts_amid_key_changes_lose_no_row_and_leave_no_old_key() {
    in_every_setup(|setup| {
        let mut random = Random::new(2 * u64::from(setup.is_nine) + u64::from(setup.is_on_disk));
        let mut group = Group::new(setup, 3);
        let mut hits = 0;
        for _ in 0..extent(3, 20) {
            let key = group.next_key();
            let intents = match random.percent(50) {
                true => vec![KeyIntent::leak(&key)],
                false => vec![KeyIntent::rotate(&key), KeyIntent::confirm(&key)],
            };
            for intent in intents {
                let victim = 1 + random.below(3);
                group.disks[&victim].cut_at(random.below(80));
                let node = group.engine.node(victim);
                hits += usize::from(node.change(&intent).and_then(|()| group.try_write()).is_err());
                group.stop(victim);
                group.start(victim);
                group.change(&intent);
            }
        }
        assert_ne!(hits, 0);
        group.judge();
    });
}

#[test]
fn a_first_lock_before_any_maintenance_asks_for_another_key() {
    let mut group = Group::of(Setup { is_nine: false, is_on_disk: false });
    (1..=2).for_each(|id| group.create(id, Protector::none()));
    group.engine.node(1).initialize([1, 2].into()).unwrap();
    group.change(&KeyIntent::lock(&group.keys[0]));
    group.judge();
    assert_eq!(group.keys.len(), 2, "the first key's card was logged under open DEKs");
}

#[test]
fn a_silent_member_that_comes_and_goes_between_changes_is_left_to_evict() {
    let mut group = Group::new(Setup { is_nine: false, is_on_disk: false }, 1);
    group.rotate();
    group.join(2, false);
    group.stop(2);
    group.settle();
    again(|| group.engine.leader(1)?.dismiss_learner(2)).unwrap();
    assert_eq!(group.do_duties(), named("unreported-raft-id.2"));

    // If it never held the log, no key has to change.
    let name = NodeId::new("unreported-raft-id.2").unwrap();
    group.on(1, |node| node.ask(nodeseal::cluster::Request::remove_node(name.clone())));
    assert_eq!(group.settle(), []);
}

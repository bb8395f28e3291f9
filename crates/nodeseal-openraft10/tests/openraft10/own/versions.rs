//! Nodes that stop under one version of openraft and continue under the other, during a membership change.

use std::thread::{scope, sleep};
use std::time::Duration;

use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::engines::{self, ten};
use super::group::Group;
use super::*;

const PATIENCE: Duration = Duration::from_secs(30);

/// Returns the vote, the snapshot and the later entries on node 1's disk.
fn stored(group: &Group) -> Value {
    let disk = group.disks[&1].after_kill();
    group.engine.export(&disk, &unlock(&disk, 1, group.keys.last().unwrap()).unwrap())
}

fn term(group: &Group) -> u64 {
    stored(group)["vote"]["leader_id"]["term"].as_u64().unwrap()
}

/// Returns the sets of voters in the last membership after node 1's snapshot.
fn voters(group: &Group) -> Vec<Vec<u64>> {
    let log = stored(group);
    let mut entries = log["entries"].as_array().unwrap().iter().rev();
    let last = entries.find_map(|entry| entry.pointer("/payload/Membership/configs"));
    last.map_or_else(Vec::new, |configs| serde_json::from_value(configs.clone()).unwrap())
}

/// A new unlock key makes every node build a snapshot and purge its log.
fn compact(group: &mut Group) {
    group.rotate();
    group.judge();
    assert!(!stored(group)["meta"].is_null());
    group.write();
}

fn change_version(group: &mut Group) {
    let (ids, before) = (Vec::from_iter(group.disks.keys().copied()), term(group));
    ids.iter().for_each(|id| group.stop(*id));
    group.setup.is_nine ^= true;
    group.engine = engines::new(group.setup, false);
    ids.iter().for_each(|id| group.start(*id));
    group.write();
    assert!(term(group) > before, "the vote was forgotten");
}

#[test]
fn nodes_continue_under_the_other_version_during_a_membership_change() {
    in_every_setup(|setup| {
        let (mut group, ten) = (Group::of(setup), ten::Network::new(150));
        if !setup.is_nine {
            group.engine = Box::new(ten.clone());
        }
        group.create(1, Protector::unlock_key(&group.keys[0]));
        group.engine.node(1).initialize([1].into()).unwrap();
        group.write();
        assert_eq!(group.settle(), []);
        compact(&mut group);
        for id in [2, 3] {
            group.join(id, false);
            group.stop(id);
        }
        // The new voters are away, so the log ends with the joint membership.
        let (leader, on_ten) = (group.engine.node(1), ten.0.lock().unwrap().get(&1).cloned());
        let change = move || {
            // On 0.10, `admit` waits for the learner, and one more voter needs no joint membership.
            let Some(leader) = on_ten else { return leader.admit(2, true).is_ok() };
            let change = async {
                timeout(PATIENCE, leader.raft().change_membership([1, 2, 3], false)).await
            };
            matches!(Runtime::new().unwrap().block_on(change), Ok(Ok(_)))
        };
        scope(|scope| {
            let change = scope.spawn(change);
            while voters(&group).len() < 2 && !change.is_finished() {
                sleep(Duration::from_millis(200));
            }
            group.engine.stop(1);
            assert!(!change.join().unwrap(), "the change has ended");
        });
        assert_eq!(voters(&group).len(), 2);

        change_version(&mut group);
        [2, 3].into_iter().for_each(|id| group.admit(id, true));
        group.on(1, |node| node.synced());
        assert_eq!(voters(&group), [[1, 2, 3]]);
        compact(&mut group);

        // The joiner gets the snapshot that the other version has built.
        change_version(&mut group);
        group.join(4, true);
        group.judge();
    });
}

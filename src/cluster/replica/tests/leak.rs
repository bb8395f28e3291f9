//! Assessments of leaks. The oracle tries the old key on the disk.

use std::collections::BTreeSet;

use nodeseal_testkit::sample::extent;

use super::*;
use crate::audit::{Action, Event, Sink};
use crate::cluster::{Leak, LeakFinding};

mod evidence;

#[expect(clippy::unwrap_in_result, reason = "only the disk may fail")]
fn propose(replica: &Replica, next: impl FnOnce(&LockRecord) -> Result<LockRecord>) -> Result<()> {
    let record = next(replica.view().lock_record().unwrap()).unwrap();
    replica.propose("alice", Request::set_lock(record)).map(|done| done.result.unwrap())
}

fn declare(old: &LockRecord) -> Result<LockRecord> {
    Ok(old.with_key(&key(2))?.with_leak())
}

fn locked() -> (SimFs, Replica) {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::unlock_key(&key(1))).unwrap();
    add(&replica, "a").unwrap();
    (disk, replica)
}

fn read_only(disk: &SimFs, keys: &[UnlockKey]) -> Result<Store> {
    let keyring =
        unlock(Keyring::open_read_only(at(disk, "/keys"), &me(), LockPolicy::Any)?, keys)?;
    Store::open(at(disk, "/log"), &keyring, options().read_only())
}

/// Returns the present time if the first key opens the disk.
fn opened_by_old_key(disk: &SimFs) -> Option<Time> {
    read_only(disk, &[key(1)]).ok().map(|_| Time::now())
}

fn assess(disk: &SimFs, leak: &Leak, at: Time) -> Vec<LeakFinding> {
    let store = read_only(disk, &[key(1), key(2)]).unwrap();
    Replica::assess_leak_in(&store, &Replica::read(&store).unwrap(), AUDIT, leak, at).unwrap()
}

fn covers(found: &[LeakFinding], at: Time) -> bool {
    found.iter().any(|found| {
        matches!(found, LeakFinding::Period { from, until } if *from <= at && until.is_none_or(|end| at < end))
    })
}

fn secrets(found: &[LeakFinding]) -> BTreeSet<&str> {
    let names = found.iter().filter_map(|found| match found {
        LeakFinding::Secret { name, .. } => Some(name.as_str()),
        _ => None,
    });
    names.collect()
}

/// The first fault interrupts the declaration, and the second the start that finishes it.
#[test]
fn no_pair_of_faults_makes_an_assessment_understate_a_leak() {
    let (base, replica) = locked();
    replica.close().unwrap();
    let before = Time::now();
    let store = |disk: &SimFs| {
        Store::open(at(disk, "/log"), &keyring(disk, &[key(1), key(2)]).unwrap(), options())
            .unwrap()
    };
    let calm = base.after_kill();
    let (replica, begun) = (open(&calm).unwrap(), calm.operations());
    propose(&replica, declare).unwrap();
    let operations = calm.operations() - begun;
    let (mut faults, mut lags) = ([Fault::Crash, Fault::Full, Fault::Broken].iter().cycle(), 0);
    for (round, first) in (0..).zip((0..operations).step_by(extent(11, 2))) {
        let disk = base.after_kill();
        let replica = open(&disk).unwrap();
        disk.inject(first, Fault::CrashAmid);
        let _ = propose(&replica, declare);
        let killed = disk.after_kill();
        let between = opened_by_old_key(&killed);
        for second in (round % 7..operations).step_by(extent(19, 7)) {
            let (disk, fault) = (killed.after_kill(), *faults.next().unwrap());
            let opened = store(&disk);
            disk.inject(second, fault);
            let _started = on(&disk, opened);
            let disk = disk.after_kill();
            let last = opened_by_old_key(&disk).or(between).unwrap_or(before);
            let what = format!("a kill at {first}, {fault:?} at {second}");
            assert!(covers(&assess(&disk, &Leak::UnlockKey, before), last), "{what}");

            let replica = open(&disk).unwrap();
            let found = |at| replica.assess_leak(&Leak::UnlockKey, at).unwrap();
            assert!(covers(&found(before), last) && covers(&found(last), before), "{what}");
            if replica.view().lock_record().unwrap().is_for(&key(2)) {
                // The doubt ends with the next start.
                add(&replica, "later").unwrap();
                assert_eq!(secrets(&found(before)), ["a"].into(), "{what}");
                assert!(!found(before).contains(&LeakFinding::DeclareLeak), "{what}");
                let changes = lines(&disk).into_iter().filter(|line| line.0 == "lock.change");
                assert_eq!(changes.count(), 2, "{what}");
                lags += usize::from(last > before);
            }
        }
    }
    assert!(lags > 0, "no fault fell between the log and the key file");
}

#[test]
fn a_leaked_key_stops_working_without_the_audit_file_and_is_assessed_widely() {
    let (disk, replica) = locked();
    disk.fail_at(0, std::io::ErrorKind::Other);
    replica.audit().record(&Event::new(Action::Unlocked, Time::now())).unwrap_err();
    let before = Time::now();
    propose(&replica, declare).unwrap_err();
    drop(replica);
    assert_eq!(opened_by_old_key(&disk), None);
    let after = Time::now();
    assert!(covers(&assess(&disk, &Leak::UnlockKey, before), after));
    assert!(covers(&open(&disk).unwrap().assess_leak(&Leak::UnlockKey, before).unwrap(), after));
}

#[test]
fn a_secret_that_was_removed_under_an_earlier_key_is_listed_while_the_log_has_it() {
    let (disk, replica) = locked();
    replica.propose("", Request::remove_secret(secret("a"))).unwrap().result.unwrap();
    propose(&replica, |old| old.with_key(&key(2))).unwrap();
    // As earlier releases did: re-sealing, and no snapshot.
    replica.upkeep(replica.store()).unwrap();
    let mut is_there = false;
    let read = read_only(&disk, &[key(2)]).unwrap().read(.., |_, entry| {
        is_there |= matches!(Command::decode(entry)?.request, Request::CreateSecret { .. });
        Ok::<_, Error>(())
    });
    read.unwrap();
    assert!(is_there, "the new key reads the removed secret's entry");
    for leak in [Leak::UnlockKey, Leak::Node(me().node_id().clone())] {
        assert_eq!(secrets(&assess(&disk, &leak, Time::now())), ["a"].into());
    }
}

#[test]
fn only_a_declared_leak_whose_key_is_gone_ends_the_compromise_of_a_node() {
    let (_, replica) = locked();
    let (node, before) = (Leak::Node(me().node_id().clone()), Time::now());
    let lasts = || covers(&replica.assess_leak(&node, before).unwrap(), Time::now());
    propose(&replica, |old| old.with_key(&key(2))).unwrap();
    assert!(lasts(), "no leak was declared");
    propose(&replica, |old| Ok(old.renewed()?.with_leak())).unwrap();
    assert!(lasts(), "the key was kept");
    propose(&replica, |old| Ok(old.with_pending(&key(3))?.with_leak())).unwrap();
    assert!(lasts(), "the old key still opens the key file");
    let request = replica.view().confirm_unlock_key(&key(3)).unwrap();
    replica.propose("", request).unwrap().result.unwrap();
    assert!(!lasts());
}

/// An earlier release logged the leak and its `lock.change`, and was killed. Either it finished the change later and
/// was killed again, or this release finishes it.
#[test]
fn a_lag_is_inferred_for_the_lines_of_an_earlier_release() {
    for is_finished in [true, false] {
        let (disk, replica) = locked();
        let (before, mut state) = (Time::now(), replica.view());
        let record = declare(state.lock_record().unwrap()).unwrap();
        let command = Command::new(Time::now(), "", Request::set_lock(record));
        let (last, mut change) = (replica.store().state().last, replica.store().change());
        let id = crate::seal::LogId::new(last.index + 1, last.era);
        change.push(id, |out| out.extend_from_slice(command.encode().expose())).unwrap();
        change.committed(id);
        replica.store().apply(change).unwrap();
        replica.audit().record_applied(&state.apply(id.index, command).events).unwrap();
        let during = opened_by_old_key(&disk).unwrap();
        if is_finished {
            let _ = replica.keyring().reconcile(state.lock_record().unwrap()).unwrap();
        }
        drop(replica);
        let replica = open(&disk).unwrap();
        let noted = lines(&disk).iter().any(|line| line.0 == "lock.behind");
        assert_eq!(noted, !is_finished);
        let found = replica.assess_leak(&Leak::UnlockKey, before).unwrap();
        assert!(covers(&found, during) && !covers(&found, Time::now()), "{found:?}");
    }
}

#[test]
fn a_lock_record_that_came_in_a_snapshot_is_a_gap_in_the_evidence() {
    let leader = create(&SimFs::new(), Protector::unlock_key(&key(1))).unwrap();
    skip_snapshot(&leader);
    add(&leader, "a").unwrap();
    let disk = SimFs::new();
    let (me, protector) = (Identity::new("prod", "m2").unwrap(), Protector::unlock_key(&key(1)));
    let keyring = Keyring::create(at(&disk, "/keys"), &me, protector, &[]).unwrap();
    let follower = Replica::with_engine(&keyring, AUDIT, None, 0).unwrap();
    leader.store().read(1.., |id, entry| follower.apply(id.index, entry).map(drop)).unwrap();
    let before = Time::now();
    propose(&leader, declare).unwrap();
    // The first key opens the follower's key file, and so this secret once it arrives.
    add(&leader, "b").unwrap();
    follower.install(leader.view().encode().expose()).unwrap();
    for _ in 0..2 {
        for leak in [Leak::UnlockKey, Leak::Node(leader.keyring().identity().node_id().clone())] {
            let found = follower.assess_leak(&leak, before).unwrap();
            assert_eq!(secrets(&found), ["a", "b"].into());
            assert!(found.iter().any(|found| matches!(found, LeakFinding::Unseen(_))));
        }
        follower.follow_lock().unwrap();
    }
}

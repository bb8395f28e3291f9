//! Tests of how a new lock record is reported, and of which keys it leaves exposed.

use super::*;
use crate::key::{RecoveryCard, RecoveryKey};

type Next = fn(&LockRecord) -> Result<LockRecord>;

const NEW_KEY: Next = |record| record.with_key(&UnlockKey::generate()?);
const PENDING: Next = |record| record.with_pending(&UnlockKey::generate()?);
const RECOVERY: Next = |record| record.with_recovery(&RecoveryKey::generate()?.card());
const SAME: Next = LockRecord::renewed;
const CONFIRM: Next = LockRecord::confirm;
const LEAK: Next = |record| Ok(record.renewed()?.with_leak());

fn report(bench: &mut Bench, locked: bool) {
    let report = KeyReport { kek_version: 100, locked, ..KeyReport::default() };
    bench.ok(Request::ReportKeys { node: node("m1"), report });
}

/// Sets a record, and returns the detail of its audit event.
fn set(bench: &mut Bench, record: LockRecord) -> String {
    let outcome = bench.ok(Request::SetLock { record: Arc::new(record), rotation: false });
    outcome.events[0].detail.clone().unwrap()
}

fn change(bench: &mut Bench, next: Next) -> String {
    let record = next(bench.cluster.lock_record().unwrap()).unwrap();
    set(bench, record)
}

fn enroll(bench: &Bench, card: &RecoveryCard) -> Request {
    Request::set_lock(bench.cluster.lock_record().unwrap().with_recovery(card).unwrap())
}

fn restart(bench: &mut Bench) {
    bench.cluster = Cluster::decode(bench.cluster.encode().expose()).unwrap();
}

/// Returns a cluster whose only manager was locked before the first record came.
fn locked() -> Bench {
    let mut bench = Bench::new();
    bench.add_node("m1", Labels::new());
    report(&mut bench, true);
    set(&mut bench, LockRecord::locked(1, &UnlockKey::generate().unwrap()));
    bench
}

#[test]
fn a_record_may_be_as_far_ahead_as_a_key_file_follows() {
    set(&mut locked(), LockRecord::off(1 + crate::keyring::MAX_STEP));
}

#[test]
fn the_audit_event_names_the_recovery_key_if_nothing_else_changed() {
    let steps: [(Next, &str); 11] = [
        (SAME, "locked"),
        (RECOVERY, "recovery key"),
        (SAME, "locked"),
        (RECOVERY, "recovery key"),
        (LockRecord::without_recovery, "recovery key"),
        (|record| RECOVERY(&NEW_KEY(record)?), "locked"),
        (|record| RECOVERY(&PENDING(record)?), "pending"),
        (RECOVERY, "recovery key"),
        (SAME, "pending"),
        (LockRecord::turned_off, "off"),
        (SAME, "off"),
    ];
    let mut bench = locked();
    for (at, (next, detail)) in steps.into_iter().enumerate() {
        assert_eq!(change(&mut bench, next), detail, "step {at}");
    }
}

#[test]
fn a_recovery_key_that_was_removed_is_not_set_again() {
    for removal in [LockRecord::without_recovery, RECOVERY, LockRecord::turned_off] {
        let (mut bench, card) = (locked(), RecoveryKey::generate().unwrap().card());
        for _ in 0..2 {
            bench.ok(enroll(&bench, &card));
        }
        change(&mut bench, removal);
        set(&mut bench, LockRecord::locked(10, &UnlockKey::generate().unwrap()));
        restart(&mut bench);
        assert!(matches!(bench.refused(enroll(&bench, &card)), Refusal::State(_)));
        change(&mut bench, RECOVERY);
    }
}

#[test]
fn a_key_file_with_a_removed_recovery_key_is_adopted_without_it() {
    let (mut bench, card) = (locked(), RecoveryKey::generate().unwrap().card());
    bench.ok(enroll(&bench, &card));
    change(&mut bench, LockRecord::without_recovery);
    let held = bench.cluster.lock_record().unwrap().with_recovery(&card).unwrap();
    let version = held.version();
    bench.ok(bench.cluster.adoption(held).unwrap());
    let adopted = bench.cluster.lock_record().unwrap();
    assert!(adopted.version() > version && !adopted.has_recovery());
}

#[test]
fn the_last_64_recovery_keys_are_remembered() {
    let mut bench = locked();
    let cards: Vec<_> = (0..66).map(|_| RecoveryKey::generate().unwrap().card()).collect();
    for card in &cards {
        bench.ok(enroll(&bench, card));
    }
    restart(&mut bench);
    for n in [1, 64] {
        assert!(matches!(bench.refused(enroll(&bench, &cards[n])), Refusal::State(_)));
    }
    for n in [65, 0] {
        bench.ok(enroll(&bench, &cards[n]));
    }
}

#[test]
fn a_list_of_removed_recovery_keys_that_no_writer_makes_is_refused() {
    let mut cluster = locked().cluster;
    cluster.keys.former_recovery = vec![u64::MAX; 65];
    assert!(Cluster::decode(cluster.encode().expose()).is_err());
    cluster.keys.former_recovery.truncate(1);
    let one = cluster.encode().expose().to_vec();
    Cluster::decode(&one).unwrap();
    let encoded = crate::wire::encode(0, &cluster.keys.former_recovery, 0);
    let list = &encoded.expose()[1..];
    let at = one.windows(list.len()).position(|bytes| bytes == list).unwrap();
    let none = [&one[..at], &[0], &one[at + list.len()..]].concat();
    assert!(Cluster::decode(&none).is_err());
}

#[test]
fn the_version_of_a_state_says_whether_it_has_retired_keys() {
    let mut cluster = locked().cluster;
    for (count, version) in [(0, 1), (1, 2), (64, 2)] {
        cluster.keys.former_unlock = (0..count).collect();
        let mut bytes = cluster.encode().expose().to_vec();
        assert_eq!(bytes[0], version);
        assert_eq!(Cluster::decode(&bytes).unwrap().keys.former_unlock, cluster.keys.former_unlock);
        bytes[0] = 3 - version;
        assert!(Cluster::decode(&bytes).is_err());
    }
    cluster.keys.former_unlock.push(64);
    assert!(Cluster::decode(cluster.encode().expose()).is_err());
}

#[test]
fn a_key_is_exposed_by_a_leak_or_by_arriving_in_an_exposed_log() {
    // Each step comes with whether the manager is locked by then. The results say whether the
    // unlock key and the payload key are to be replaced.
    type Case<'a> = (&'a [(Next, bool)], [bool; 2]);
    let cases: [Case<'_>; 14] = [
        (&[], [false, false]),
        (&[(NEW_KEY, true)], [false, false]),
        (&[(NEW_KEY, false)], [true, false]),
        (&[(NEW_KEY, false), (SAME, true)], [true, false]),
        (&[(NEW_KEY, false), (NEW_KEY, true)], [false, false]),
        (&[(SAME, false)], [false, false]),
        (&[(LEAK, true)], [true, true]),
        (&[(PENDING, true), (SAME, false), (CONFIRM, false)], [false, false]),
        (&[(PENDING, false), (SAME, true), (CONFIRM, true)], [true, false]),
        (&[(PENDING, true), (LEAK, true), (CONFIRM, true)], [true, true]),
        (&[(RECOVERY, true), (RECOVERY, true)], [false, false]),
        (&[(RECOVERY, false), (RECOVERY, true)], [true, true]),
        (&[(RECOVERY, false), (SAME, true)], [false, false]),
        (&[(RECOVERY, false), (RECOVERY, true), (NEW_KEY, true), (RECOVERY, true)], [false, true]),
    ];
    for (at, (steps, due)) in cases.into_iter().enumerate() {
        let mut bench = locked();
        for (next, locked) in steps {
            report(&mut bench, *locked);
            change(&mut bench, *next);
        }
        report(&mut bench, true);
        let unlock_key = bench.cluster.unlock_key_task() == Some(UnlockKeyTask::Change);
        assert_eq!([unlock_key, bench.cluster.payload_key_is_due()], due, "case {at}");
    }
}

#[test]
fn the_keys_that_an_exposed_recovery_key_could_read_are_due_when_it_goes() {
    for end in [RECOVERY, LockRecord::without_recovery] {
        let mut bench = locked();
        for next in [RECOVERY, LEAK, PENDING, CONFIRM] {
            change(&mut bench, next);
        }
        bench.ok(bench.cluster.new_payload_key(false).unwrap());
        bench.cluster = Cluster::decode(bench.cluster.encode().expose()).unwrap();
        let due = |it: &Cluster| {
            (it.recovery_is_exposed(), it.unlock_key_task(), it.payload_key_is_due())
        };
        assert_eq!(due(&bench.cluster), (true, None, false));
        change(&mut bench, end);
        assert_eq!(due(&bench.cluster), (false, Some(UnlockKeyTask::Change), true));
    }
}

#[test]
fn a_payload_key_that_arrives_before_a_manager_has_followed_a_leak_is_exposed() {
    for has_followed in [false, true] {
        let mut bench = locked();
        change(&mut bench, LEAK);
        let kek_version = if has_followed { 2 } else { 1 };
        let early = KeyReport { kek_version, locked: true, ..KeyReport::default() };
        bench.ok(Request::ReportKeys { node: node("m1"), report: early });
        bench.ok(bench.cluster.new_payload_key(true).unwrap());
        report(&mut bench, true);
        assert_eq!(bench.cluster.payload_key_is_due(), !has_followed);
    }
}

#[test]
fn only_a_restore_forgets_the_managers_that_lag() {
    let mut bench = locked();
    bench.ok(Request::ReportKeys { node: node("m1"), report: KeyReport::default() });
    assert_eq!(bench.cluster.lagging_nodes().len(), 1);
    bench.ok(bench.cluster.next_incarnation().unwrap());
    assert_eq!(bench.cluster.lagging_nodes().len(), 1);
    assert_eq!(bench.cluster.restored().unwrap().lagging_nodes(), []);
}

//! The rotation that the maintenance makes because of the DEK's age.

use std::thread;

use nodeseal::RecoveryKey;
use nodeseal::data_keys::DekState;

use super::*;

/// The three threads below must begin within this time.
const AGE: Duration = Duration::from_secs(5);

fn aging(byte: u8) -> StartOptions {
    options(byte).rotate_after(Some(AGE))
}

fn states(keys: &SharedKeys<Memory>) -> Vec<DekState> {
    ok(keys.status()).deks.iter().map(|dek| dek.state).collect()
}

/// The cases share one wait.
#[test]
fn an_old_dek_is_rotated_once_for_all_nodes_unless_an_operator_is_amid_a_procedure() {
    let [(db, plain), (staged_db, staged), (leaked_db, leaked)] = [(); 3].map(|()| filled());
    let nodes = [(); 3].map(|()| start(&db, aging(1)));
    let _ = ok(start(&db, options(1).rotate_after(Some(1000 * AGE))).maintain());
    assert_eq!(states(&plain), [DekState::Active]);
    ok(staged.change(KeyChange::Stage));
    ok(leaked.change(KeyChange::SetRecovery(&RecoveryKey::generate().unwrap().card())));
    ok(leaked.change(KeyChange::Leaked(&key(2))));
    let before = [&staged, &leaked].map(|keys| states(keys).len());
    thread::sleep(AGE);

    let _ = ok(plain.maintain());
    assert_eq!(states(&plain), [DekState::Active]);
    thread::scope(|scope| {
        for node in &nodes {
            // Two passes at once may keep one of them from finishing.
            scope.spawn(|| drop(block_on(node.maintain())));
        }
    });
    assert_eq!(states(&plain).len(), 2);
    let duties = ok(plain.maintain()).duties;
    assert!(matches!(duties[..], [DatabaseDuty::Destroy(_)]), "{duties:?}");
    assert_eq!(states(&plain), [DekState::Disabled, DekState::Active]);
    assert_whole(&db, 1);

    let _ = ok(start(&staged_db, aging(1)).maintain());
    let _ = ok(start(&leaked_db, aging(2)).maintain());
    assert_eq!([&staged, &leaked].map(|keys| states(keys).len()), before);
}

//! A rotation that is paused amid a file holds guards, which its owner cannot see.

use std::sync::mpsc::channel;
use std::thread;

use nodeseal::store::Rotation;

use super::several::rotating;
use super::waiting::run_with;
use super::*;

fn paused(store: &Store) -> Rotation {
    let mut rotation = store.rotation().rate(u64::MAX).budget(1);
    assert!(matches!(rotation.step().unwrap(), RotationStep::Resealed { entries: 1, .. }));
    rotation
}

fn with_own_rows(store: &Store) -> Rotation {
    store.rotation().also(|sweep| {
        sweep.shown("mine");
        Ok(())
    })
}

fn resume(mut rotation: Rotation) -> Result<bool> {
    rotation.run(|_| ControlFlow::Continue(()))
}

#[test]
#[cfg(feature = "cluster")]
fn the_unlock_key_changes_between_two_slices_of_the_upkeep() {
    use nodeseal::UnlockKey;
    use nodeseal::cluster::{KeyIntent, Replica};

    let (disk, dir) = (SimFs::new(), tempfile::tempdir().unwrap());
    let [first, second] = [(); 2].map(|()| UnlockKey::generate().unwrap());
    let protector = Protector::unlock_key(&first);
    let keyring = Keyring::create(at(&disk, "keys"), &me(), protector, &[]).unwrap();
    let log = Store::create(at(&disk, "log"), &keyring, options("log")).unwrap();
    let replica = Replica::open(log.clone(), dir.path().join("audit.log")).unwrap();
    replica.maintain().unwrap();
    replica.change_keys("alice", &KeyIntent::rotate(&second)).unwrap().unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();

    // `change_keys` has no `progress` that could end a hang.
    let (done, ended) = channel();
    thread::spawn(move || {
        let mut rotation = paused(&log);
        replica.change_keys("alice", &KeyIntent::confirm(&second)).unwrap().unwrap();
        assert!(replica.upkeep_with(&log, &mut rotation, |_| ControlFlow::Continue(())).unwrap());
        done.send(replica.duties(&log)).unwrap();
    });
    assert_eq!(ended.recv_timeout(std::time::Duration::from_secs(60)).unwrap(), []);
    assert_eq!(keyring.status().deks.len(), 1);
}

#[test]
fn a_run_finishes_beside_a_rotation_of_its_store_that_another_thread_has_paused() {
    let disk = SimFs::new();
    let (keyring, stores) = rotating(&disk, 1);
    let twin = thread::scope(|scope| scope.spawn(|| paused(&stores[0])).join().unwrap());
    assert!(run_with(with_own_rows(&stores[0]), || ()).unwrap());
    assert!(resume(twin).unwrap());
    assert_eq!(keyring.status().deks.len(), 1);
    for (_, disk) in disk.power_cuts(0..2) {
        is_whole(&open(&disk, &open_keyring(&disk), "0").unwrap(), "0");
    }
}

#[test]
fn a_run_names_the_store_whose_rotation_its_own_thread_has_paused() {
    let (keyring, stores) = rotating(&SimFs::new(), 2);
    let other = paused(&stores[1]);
    is_not_shown(run_with(with_own_rows(&stores[0]), || ()), &["1"]);
    assert!(resume(other).unwrap());
    assert_eq!(keyring.status().deks.len(), 1);
    is_whole(&stores[1], "1");
}

#[test]
fn a_run_reseals_a_shown_store_whose_rotation_its_own_thread_has_paused() {
    let (_keyring, stores) = rotating(&SimFs::new(), 2);
    let (other, shown) = (paused(&stores[1]), stores[1].clone());
    let show = move |sweep: &mut Sweep| shown.show(sweep).map(|()| sweep.shown("mine"));
    assert!(run_with(stores[0].rotation().also(show), || ()).unwrap());
    assert!(resume(other).unwrap());
    is_whole(&stores[1], "1");
}

#[test]
#[ignore = "slow: waits for more than ten seconds"]
fn a_run_waits_until_another_thread_resumes_another_stores_rotation() {
    let (keyring, stores) = rotating(&SimFs::new(), 2);
    let (other, (go, told), (ready, is_ready)) = (stores[1].clone(), channel(), channel());
    let owner = thread::spawn(move || {
        let rotation = paused(&other);
        ready.send(()).unwrap();
        told.recv().unwrap();
        resume(rotation).unwrap()
    });
    is_ready.recv().unwrap();
    let late = || go.send(()).map(|()| assert!(owner.join().unwrap())).unwrap();
    assert!(run_with(with_own_rows(&stores[0]), late).unwrap());
    assert_eq!(keyring.status().deks.len(), 1);
}

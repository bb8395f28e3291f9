//! The owners of files for containers in a user namespace.

use std::fs;
use std::os::unix::fs::MetadataExt;

use nodeseal::Error;
use nodeseal::delivery::{Deliveries, DeliveryError, DeliveryOptions};
use nodeseal_testkit::namespace::{As, isolated};

use crate::support::{PAYLOAD, assert_empty, assign, me, on_disk, task_id, with_task};

#[test]
#[ignore = "needs root"]
fn owners_follow_the_offset_also_when_it_changes() {
    isolated("owners::owners_follow_the_offset_also_when_it_changes", |who| {
        if who == As::User {
            return;
        }
        let assigned = with_task(&[("d/a", 7, 8, 0o400, PAYLOAD)]);
        let secrets = assigned.task(&task_id("t1")).unwrap();
        let new = DeliveryOptions::new;
        for options in [new(), new().plain_files(), new().in_place().allow_disk()] {
            let disk = on_disk();
            let dir = disk.path().join("secrets");
            let open = |uid, gid| {
                Deliveries::open(&dir, &me(), options.clone().id_offset(uid, gid)).unwrap()
            };
            let owner = || fs::metadata(dir.join("t1/d/a")).map(|it| (it.uid(), it.gid())).unwrap();
            open(100_000, 200_000).deliver(&secrets).unwrap().detach();
            assert_eq!(owner(), (100_007, 200_008));
            for (uid, gid, changed) in
                [(100_000, 200_000, 0), (100_000, 5, 1), (u32::MAX - 8, 5, 1), (0, 0, 1)]
            {
                let mut delivery = open(uid, gid).recover([task_id("t1")]).unwrap().kept.remove(0);
                assert_eq!(delivery.has(&secrets.grants()[0]), changed == 0);
                assert_eq!(delivery.update(&secrets).unwrap().len(), changed);
                assert_eq!(owner(), (uid + 7, gid + 8));
                assert_eq!(fs::read(dir.join("t1/d/a")).unwrap(), PAYLOAD);
                delivery.detach();
            }
            assert_eq!(open(0, 0).recover([]).unwrap().removed, ["t1"]);
        }
    });
}

/// A sum that wraps would give the file to another user, and `chown` ignores the largest id.
#[test]
fn an_offset_that_overflows_is_refused_and_holds_up_no_withdrawal() {
    let disk = on_disk();
    let dir = disk.path().join("secrets");
    let open = |(uid, gid)| {
        let options = DeliveryOptions::new().in_place().allow_disk().id_offset(uid, gid);
        Deliveries::open(&dir, &me(), options).unwrap()
    };
    let is_refusal = |error| matches!(error, DeliveryError::Other(Error::Unsupported { .. }));
    let (task, mine) = (task_id("t1"), disk.path().metadata().unwrap());
    let mut assigned = with_task(&[("a", 7, 7, 0o444, PAYLOAD)]);
    for offset in [(u32::MAX - 7, 0), (0, u32::MAX - 7), (u32::MAX, 0), (0, u32::MAX - 6)] {
        assert!(is_refusal(open(offset).deliver(&assigned.task(&task).unwrap()).unwrap_err()));
        assert_empty(&dir);
    }

    let files = ["a", "b"].map(|target| (target, mine.uid(), mine.gid(), 0o444, PAYLOAD));
    assign(&mut assigned, "t1", 1, &files);
    open((0, 0)).deliver(&assigned.task(&task).unwrap()).unwrap().detach();
    let mut delivery = open((u32::MAX, 0)).recover([task.clone()]).unwrap().kept.remove(0);
    assign(&mut assigned, "t1", 1, &files[..1]);
    assert!(is_refusal(delivery.update(&assigned.task(&task).unwrap()).unwrap_err()));
    assert_eq!(["a", "b"].map(|name| delivery.path().join(name).exists()), [true, false]);
}

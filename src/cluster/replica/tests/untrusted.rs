//! One flipped bit in each entry of a log in turn.

use super::*;
use crate::cluster::Untrusted;
use crate::fs::Fs;
use crate::store::Accept;

/// Returns the log's last segment: its path and its bytes, without the zeros at its end.
fn segment(disk: &SimFs) -> (std::path::PathBuf, Vec<u8>) {
    let path =
        disk.paths().into_iter().rfind(|path| path.extension().is_some_and(|it| it == "wal"));
    let mut bytes = disk.read_file(path.as_ref().unwrap()).unwrap();
    bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap().next_multiple_of(8));
    (path.unwrap(), bytes)
}

fn untrusted(disk: &SimFs) -> Result<Untrusted> {
    let (keyring, options) = (keyring(disk, &[key(1)])?, options().accept(Accept::Corruption));
    Replica::untrusted(&Store::open(at(disk, "/log"), &keyring, options)?, AUDIT)
}

#[test]
fn exactly_what_changed_from_a_corrupted_entry_on_is_named() {
    let disk = SimFs::new();
    let mut replica = create(&disk, Protector::unlock_key(&key(1))).unwrap();
    replica.audit = Arc::new(Arc::into_inner(replica.audit).unwrap().rotate_at(500));
    let (service, task) = (ServiceId::new("v1").unwrap(), TaskId::new("t1").unwrap());
    add(&replica, "quiet").unwrap();
    add(&replica, "s1").unwrap();
    let uses = vec![Reference::new(secret("s1"), "s1").unwrap()];
    let node = Some(me().node_id().clone());
    let mut starts = Vec::new();
    let pending = replica.view().lock_record().unwrap().with_pending(&key(2)).unwrap();
    let lock_record = pending.version();
    for request in [
        Request::replace_unlock_key(pending),
        replica.view().new_payload_key(false).unwrap(),
        Request::create_service(service.clone(), "v1", Labels::new(), uses),
        Request::create_task(task.clone(), service.clone(), node, TaskState::Running),
        Request::remove_task(task.clone()),
        Request::remove_service(service.clone()),
        Request::remove_secret(secret("s1")),
        Request::put_node(NodeId::new("w1").unwrap(), Labels::new(), None),
    ] {
        starts.push(segment(&disk).1.len());
        // A requester cannot pass a text off as a field.
        replica.propose(r#"x","secret":"quiet"#, request).unwrap().result.unwrap();
    }
    skip_snapshot(&replica);
    replica.close().unwrap();
    assert_eq!(untrusted(&disk.after_kill()).unwrap(), Untrusted::default());
    for (n, start) in starts.into_iter().enumerate() {
        let (disk, path) = (disk.after_kill(), segment(&disk).0);
        let mut bytes = disk.read_file(&path).unwrap();
        bytes[start + 100] ^= 1;
        disk.write_file(&path, &bytes).unwrap();
        assert!(matches!(open(&disk), Err(Error::Corrupted { .. })));
        let expected = Untrusted {
            lock_record: (n == 0).then_some(lock_record),
            payload_key: (n <= 1).then_some(2),
            tasks: (n <= 4).then(|| task.clone()).into_iter().collect(),
            grants: (n <= 5).then(|| (service.clone(), secret("s1"))).into_iter().collect(),
            secrets: (n <= 6).then(|| secret("s1")).into_iter().collect(),
            nodes: [NodeId::new("w1").unwrap()].into(),
            services: [].into(),
        };
        assert_eq!(untrusted(&disk).unwrap(), expected, "entry {n}");
        if n == 0 {
            (1..9).for_each(|n| drop(disk.remove(Path::new(&format!("{AUDIT}.{n}")))));
            assert!(untrusted(&disk).unwrap_err().to_string().contains("were deleted"));
        }
    }
}

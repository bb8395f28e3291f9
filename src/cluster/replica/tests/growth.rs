//! Snapshots cost no more than the commands between them, and still bound the log.

use super::*;

fn add_of_size(replica: &Replica, name: &str, len: usize) {
    let key = replica.view().payload_key().unwrap();
    let request = key.create_secret(NewSecret::new(secret(name), name), &vec![7; len]).unwrap();
    replica.propose("", request).unwrap().result.unwrap();
}

/// Returns the size of each snapshot file.
fn snapshots(disk: &SimFs) -> impl Iterator<Item = usize> {
    let paths = disk.paths().into_iter();
    let paths = paths.filter(|path| path.extension().is_some_and(|ext| ext == "snap"));
    paths.map(|path| disk.read_file(&path).unwrap().len())
}

#[test]
fn the_bytes_written_grow_no_faster_than_the_secrets() {
    let disk = SimFs::new();
    let keyring = Keyring::create(at(&disk, "/keys"), &me(), Protector::none(), &[]).unwrap();
    let store = Store::create(at(&disk, "/log"), &keyring, options().segment_size(1 << 20));
    let replica = on(&disk, store.unwrap()).unwrap();
    let mut in_snapshots = 0;
    let [few, many] = [0..1100, 1100..5500].map(|numbers| {
        for n in numbers {
            let before = replica.store().snapshot_at();
            add_of_size(&replica, &format!("s{n}"), 1024);
            if replica.store().snapshot_at() != before {
                in_snapshots += snapshots(&disk).sum::<usize>();
            }
        }
        let in_log: u64 = replica.store().stats().deks.values().map(|dek| dek.bytes_sealed).sum();
        in_log + u64::try_from(in_snapshots).unwrap()
    });
    // Five times the secrets, and half as much again.
    assert!(2 * many <= 15 * few, "{few} {many}");
}

#[test]
fn small_commands_replace_a_large_snapshot_after_one_for_each_512_bytes() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::none()).unwrap();
    add_of_size(&replica, "a", 300_000);
    add_of_size(&replica, "b", 300_000);
    let first = replica.store().state().last;
    replica.compact(first).unwrap();
    replica.propose("", Request::RemoveSecret { secret: secret("a") }).unwrap().result.unwrap();
    for _ in 0..1200 {
        let node = NodeId::new("n").unwrap();
        let request = Request::PutNode { node, labels: Labels::new(), card: None };
        replica.propose("", request).unwrap().result.unwrap();
    }
    let entries = replica.store().state().purged.index - first.index;
    assert!((600_000 / 512..=1200).contains(&entries), "{entries}");
    assert!(snapshots(&disk).max().unwrap() < 400_000, "the removed secret is gone");
}

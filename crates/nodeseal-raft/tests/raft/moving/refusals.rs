//! Sources and targets that would lose a row or a vote.

use std::path::Path;

use nodeseal::fs::Fs;
use nodeseal::store::Accept;

use super::*;

#[track_caller]
fn assert_refused<T>(result: io::Result<T>) {
    assert_eq!(result.err().map(|error| error.kind()), Some(io::ErrorKind::InvalidInput));
}

#[test]
fn a_source_that_is_not_whole_leaves_no_store() {
    let slips: [fn(&mut Old); 18] = [
        |old| *old = Old::default(),
        |old| old.vote = None,
        |old| old.last = None,
        |old| old.vote.as_mut().unwrap().leader.term = 1,
        |old| old.snapshot = None,
        |old| (old.snapshot, old.entries) = (None, (1..=9).map(entry).collect()),
        |old| (old.snapshot, old.entries) = (None, Vec::new()),
        |old| old.snapshot = snapshot(4),
        |old| old.snapshot.as_mut().unwrap().0.membership.configs.clear(),
        |old| drop(old.entries.remove(1)),
        |old| old.snapshot.as_mut().unwrap().1.clear(),
        |old| drop(old.entries.pop()),
        |old| old.entries.push(entry(9)),
        |old| old.entries.push(entry(10)),
        |old| old.entries[2].id.leader.term = 1,
        |old| old.entries.insert(0, Entry { id: id(1, 5), ..entry(5) }),
        |old| old.committed = Some(id(2, 10)),
        |old| old.committed = Some(id(3, 7)),
    ];
    for (n, slip) in slips.into_iter().enumerate() {
        println!("slip {n}");
        let (disk, mut old) = (SimFs::new(), Old::new(Some(5)));
        slip(&mut old);
        assert_refused(old.import(&disk));
        assert!(Store::open(at(&disk, "/sealed"), &keyring(&disk), options()).is_err());
        assert!(Old::new(Some(5)).import(&disk).unwrap());
    }
}

#[test]
fn an_ignored_error_does_not_finish() {
    let (disk, old) = (SimFs::new(), Old::new(None));
    let mut import = old.begin(&disk, &keyring(&disk)).unwrap().unwrap();
    import.append(old.entries).unwrap();
    assert_refused(import.snapshot(&snapshot(5).unwrap().0, io::empty()));
    assert_refused(import.finish());
    assert!(store(&disk).is_err());
}

#[test]
fn a_source_that_ran_after_the_import_is_refused() {
    let old = Old::new(None);
    let disk = old.imported();
    assert_refused(Old { last: Some(id(3, 10)), ..old.clone() }.import(&disk));
    let vote = Some(Vote { leader: id(4, 0).leader, committed: false });
    assert_refused(Old { vote, ..old.clone() }.import(&disk));
    assert_eq!(Old::export(&disk).unwrap(), old);
}

#[tokio::test]
async fn a_node_that_ran_on_both_logs_gets_another_error() {
    let disk = Old::new(None).imported();
    start(&disk).await.0.append([entry(10)], drop).await.unwrap();
    let refused = Old { last: Some(id(3, 10)), ..Old::new(None) }.import(&disk.after_kill());
    assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::InvalidData);
}

#[test]
fn a_target_that_is_used_or_lost_is_refused() {
    let (old, used, foreign) = (Old::new(None), SimFs::new(), SimFs::new());
    drop(store(&used).unwrap());
    foreign.write_file(Path::new("/sealed/0.wal"), b"the old log").unwrap();
    let lost = old.imported();
    let files = |disk: &SimFs| {
        Vec::from_iter(disk.paths().into_iter().filter(|it| it.starts_with("/sealed")))
    };
    files(&lost).iter().for_each(|path| lost.remove(path).unwrap());
    [&used, &foreign, &lost].into_iter().for_each(|disk| assert_refused(old.import(disk)));
    assert_eq!(files(&foreign), [Path::new("/sealed/0.wal")]);
}

#[test]
fn a_store_that_cannot_be_exported_is_not_marked() {
    let mut old = Old::new(None);
    old.entries[9].payload = Payload::Normal(json!({ "op": "of a later version" }));
    let unreadable = old.imported();
    assert!(Old::export(&unreadable).is_err());
    assert!(Log::<u64>::new(store(&unreadable).unwrap()).is_ok());

    let disk = Old::new(None).imported();
    let running = store(&disk).unwrap();
    assert!(
        Export::<u64, Value, Rows>::begin(at(&disk, "/sealed"), running.keyring(), options())
            .is_err()
    );
    drop(running);
    disk.remove(Path::new("/sealed/store.high-water")).unwrap();
    Store::open(at(&disk, "/sealed"), &keyring(&disk), options().accept(Accept::HighWater))
        .unwrap();
    assert!(Old::export(&disk).is_err());
    let store = store(&disk).unwrap();
    nodeseal_raft::accept_loss(&store).unwrap();
    assert!(Log::<u64>::new(store).is_ok());
}

/// Some programs store a restored state in this way, and begin a new log.
#[test]
fn a_snapshot_without_a_log_id_is_refused_unless_it_is_empty() {
    let (disk, old) = (SimFs::new(), Old::new(None));
    let meta = Meta { last: None, ..snapshot(5).unwrap().0 };
    let mut import = old.begin(&disk, &keyring(&disk)).unwrap().unwrap();
    assert_refused(import.snapshot(&meta, &b"restored rows"[..]));
    assert_refused(import.append(old.entries.clone()));
    assert_refused(import.finish());
    assert!(store(&disk).is_err());

    assert!(Old { snapshot: Some((meta, String::new())), ..old.clone() }.import(&disk).unwrap());
    assert_eq!(Old::export(&disk).unwrap(), old);
}

#[test]
fn a_store_that_no_import_made_passes_only_beside_an_empty_source() {
    let (disk, old) = (SimFs::new(), Old::new(None));
    drop(store(&disk).unwrap());
    assert!(!Old::default().import(&disk).unwrap());
    assert_refused(Old { vote: old.vote, ..Old::default() }.import(&disk));
    assert_refused(Old { last: old.last, ..Old::default() }.import(&disk));
}

//! Random histories of three nodes on one database. Each row must open as its last committed value.

use std::collections::BTreeMap;

use nodeseal::Error;
use nodeseal::data_keys::{DataKeysError, DekState, KeyChange, Resealer};
use nodeseal_testkit::Random;

use super::{Node, key, scan, unlock};

#[derive(Clone)]
struct Database {
    keys: Vec<u8>,
    /// Each row's stored bytes, and the value that was written.
    rows: BTreeMap<[u8; 1], (Vec<u8>, u64)>,
}

/// Returns the number of DEKs that were destroyed, and of destructions that were refused.
fn history(seed: u64) -> [usize; 2] {
    let mut random = Random::new(seed);
    let mut db = Database { keys: Node::new(&["t"]).stored, rows: BTreeMap::new() };
    let mut nodes = [(); 3].map(|()| unlock(&db.keys));
    let (mut backup, mut census, mut outcome) = (db.clone(), None, [0, 0]);
    for step in 0..150 {
        let keys = &mut nodes[usize::try_from(random.below(3)).unwrap()];
        if random.below(4) != 0 {
            keys.follow(&db.keys, &key(1)).unwrap();
        }
        let (retired, disabled) = (keys.deks(DekState::Retired), keys.deks(DekState::Disabled));
        let change = match (random.below(14), keys.check(&db.keys), &census) {
            (0, ..) => KeyChange::Rotate,
            (1, ..) => {
                keys.deks(DekState::Staged).pop().map_or(KeyChange::Stage, KeyChange::Activate)
            }
            (2 | 3, ..) => KeyChange::Disable(&retired),
            (4, ..) => KeyChange::Enable(&disabled),
            (5 | 6, _, Some(census)) if !disabled.is_empty() => {
                KeyChange::Destroy(&disabled, census)
            }
            (7 | 8, Ok(keys), _) => {
                let rows: Vec<&[u8]> = db.rows.values().map(|(row, _)| &row[..]).collect();
                scan(census.insert(keys.census(&db.keys).unwrap()), "t", &rows);
                continue;
            }
            (9, Ok(keys), _) => {
                for (name, (row, _)) in &mut db.rows {
                    let read = row.clone();
                    let swap = |old: &[u8], new: &[u8]| {
                        Ok::<_, Error>(std::mem::replace(row, new.into()) == old)
                    };
                    Resealer::new("t").value(keys, name, &read, swap).unwrap();
                }
                continue;
            }
            (10, ..) if random.below(3) == 0 => {
                std::mem::swap(&mut db, &mut backup);
                continue;
            }
            (_, Ok(keys), _) => {
                let name = [u8::try_from(random.below(3)).unwrap()];
                db.rows
                    .insert(name, (keys.seal("t", name, &u64::to_le_bytes(step)).unwrap(), step));
                continue;
            }
            _ => continue,
        };
        let destroys = matches!(change, KeyChange::Destroy(..));
        match keys.change(&db.keys, change) {
            // The node loads its change, and the transaction rolls back.
            Ok(changed) if random.below(8) == 0 => assert!(keys.reload(&changed, &key(1)).unwrap()),
            Ok(changed) => {
                db.keys = changed;
                outcome[0] += if destroys { disabled.len() } else { 0 };
            }
            Err(Error::DataKeys(refusal)) => {
                outcome[1] += usize::from(matches!(refusal, DataKeysError::InUse { .. }))
            }
            Err(other) => panic!("seed {seed}, step {step}: {other}"),
        }
    }
    for db in [db, backup] {
        let keys = unlock(&db.keys);
        let keys = unlock(
            &keys.change(&db.keys, KeyChange::Enable(&keys.deks(DekState::Disabled))).unwrap(),
        );
        for (name, (row, value)) in db.rows {
            assert_eq!(
                keys.open("t", name, &row).unwrap().expose(),
                value.to_le_bytes(),
                "seed {seed}"
            );
        }
    }
    outcome
}

#[test]
fn no_history_of_checked_writes_loses_a_row() {
    let outcomes: Vec<_> = (0..12).map(history).collect();
    assert!((0..2).all(|at| outcomes.iter().any(|outcome| outcome[at] > 0)), "{outcomes:?}");
}

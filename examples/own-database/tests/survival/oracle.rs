//! The values that the rows may hold, known without the library.

use std::collections::BTreeMap;

use crate::released::{Database, Keys};

/// For each row, its last acknowledged value and then the later ones. `None` is an absent row.
#[derive(Default)]
pub(crate) struct Oracle(BTreeMap<String, Vec<Option<String>>>);

impl Oracle {
    /// Notes a write that may or may not last.
    pub(crate) fn attempted(&mut self, id: &str, value: Option<&str>) {
        self.0.entry(id.into()).or_insert_with(|| vec![None]).push(value.map(Into::into));
    }

    /// Notes that a completed sync covers all writes so far.
    pub(crate) fn synced(&mut self) {
        for values in self.0.values_mut() {
            values.drain(..values.len() - 1);
        }
    }

    /// Notes a write that must last.
    pub(crate) fn acknowledged(&mut self, id: &str, value: Option<&str>) {
        self.0.insert(id.into(), vec![value.map(Into::into)]);
    }

    /// Writes a row durably.
    pub(crate) fn put(&mut self, db: &impl Database, keys: &mut Keys, id: &str, value: &str) {
        db.write(|tx| keys.put(tx, id, value.as_bytes())).unwrap();
        self.acknowledged(id, Some(value));
    }

    /// Compares every row, and returns the number that lack their latest, unacknowledged write. From then on, each must
    /// keep the value that was found.
    pub(crate) fn verify(&mut self, db: &impl Database, mut keys: Keys) -> usize {
        let (mut behind, mut present, mut stored) = (0, 0, 0);
        db.read(|tx| {
            for (id, values) in &mut self.0 {
                let found =
                    keys.get(tx, id).unwrap_or_else(|error| panic!("{id} is lost: {error}"));
                let found = found.map(|value| String::from_utf8(value.expose().into()).unwrap());
                assert!(values.contains(&found), "{id} holds {found:?}, not one of {values:?}");
                behind += usize::from(values.last() != Some(&found));
                present += usize::from(found.is_some());
                *values = vec![found];
            }
            tx.for_each(&mut |_| stored += 1)
        })
        .unwrap();
        assert_eq!(stored, present, "there are rows that nobody wrote");
        behind
    }
}

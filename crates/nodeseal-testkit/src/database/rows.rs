//! The rules for single calls of a database.

use std::collections::BTreeMap;

use nodeseal::data_keys::{Database, GuardedWrite, KEYS, RECORDS, RowChange, RowGuard, STAMP_LEN};
use nodeseal::{DataKeys, UnlockKey};

use super::{SECRETS, Subject, TENANTS};

type Page = Vec<(Vec<u8>, Vec<u8>)>;

/// A connection whose calls block.
struct Calls<'a, S: Subject>(&'a S, S::Database);

fn change(id: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) -> RowChange {
    RowChange { id: id.into(), old: old.map(Vec::from), new: new.map(Vec::from) }
}

fn unguarded(label: &str, rows: Vec<RowChange>) -> GuardedWrite {
    GuardedWrite {
        guards: Vec::new(),
        label: label.into(),
        rows,
        overwrites: false,
        as_caller: false,
    }
}

fn new_keys() -> (Vec<u8>, DataKeys) {
    let key = UnlockKey::generate().unwrap();
    let stored = DataKeys::create("prod", &[SECRETS, TENANTS], &key).unwrap();
    let keys = DataKeys::unlock(&stored, "prod", &key).unwrap();
    (stored, keys)
}

impl<'a, S: Subject> Calls<'a, S> {
    fn new(subject: &'a S) -> Self {
        Self(subject, subject.connect())
    }

    fn get(&self, label: &str, id: &[u8]) -> Option<Vec<u8>> {
        self.0.block_on(self.1.get(label, id)).unwrap()
    }

    fn page(&self, label: &str, after: Option<&[u8]>) -> Page {
        self.0.block_on(self.1.page(label, after)).unwrap()
    }

    fn write(&self, write: &GuardedWrite) -> usize {
        self.0.block_on(self.1.write(write)).unwrap()
    }

    fn set(&self, label: &str, id: &[u8], new: Option<&[u8]>) {
        let old = self.get(label, id);
        if old.as_deref() != new {
            assert_eq!(self.write(&unguarded(label, vec![change(id, old.as_deref(), new)])), 1);
        }
    }
}

pub(super) fn is_empty(subject: &impl Subject) -> bool {
    let db = Calls::new(subject);
    db.get(KEYS, &[]).is_none()
        && [SECRETS, TENANTS, RECORDS].iter().all(|label| db.page(label, None).is_empty())
}

pub(super) fn clear(subject: &impl Subject) {
    let db = Calls::new(subject);
    db.set(KEYS, &[], None);
    for label in [SECRETS, TENANTS, RECORDS] {
        while let page @ [_, ..] = &db.page(label, None)[..] {
            let rows = page.iter().map(|(id, old)| change(id, Some(old), None)).collect();
            assert_eq!(db.write(&unguarded(label, rows)), page.len(), "rows were not removed");
        }
    }
}

pub(super) fn swaps(subject: &impl Subject) {
    let (db, other, (_, keys)) = (Calls::new(subject), Calls::new(subject), new_keys());
    let sealed = |len| keys.seal(SECRETS, "", &vec![0; len]).unwrap();
    let id = subject.id(1);
    for (label, id) in [(KEYS, &[][..]), (RECORDS, b"record"), (SECRETS, &id), (TENANTS, &id)] {
        let values =
            [None, Some(Vec::new()), Some(b"plain".to_vec()), Some(sealed(1)), Some(sealed(99))];
        let steps = values.iter().zip(values.iter().cycle().skip(1));
        for (old, new) in steps.map(|(old, new)| (old.as_deref(), new.as_deref())) {
            for wrong in values.iter().filter(|wrong| wrong.as_deref() != old) {
                let write = unguarded(label, vec![change(id, wrong.as_deref(), Some(b"wrong"))]);
                assert_eq!(db.write(&write), 0, "{label}: a row changed without its old bytes");
            }
            assert_eq!(db.write(&unguarded(label, vec![change(id, old, new)])), 1, "{label}");
            assert_eq!(other.get(label, id).as_deref(), new, "{label}: another node's read");
        }
        for (len, is_put) in [(200, false), (200, true), (70_000, false), (70_000, true)] {
            let (new, overwrites) = (sealed(len), is_put && label == SECRETS);
            let write = GuardedWrite {
                overwrites,
                as_caller: overwrites,
                ..unguarded(label, vec![change(id, None, Some(&new))])
            };
            let is_stored = subject.block_on(db.1.write(&write)).is_ok();
            assert!(db.get(label, id) == is_stored.then_some(new), "{label}: a value was cut");
            db.set(label, id, None);
        }
    }
    // A tenant has read one of these, and the row has become another tenant's.
    let (ours, theirs) = (sealed(1), new_keys().1.seal(SECRETS, "", b"").unwrap());
    for old in [None, Some(&b"plain"[..]), Some(&ours)] {
        let rows = vec![change(&id, old, Some(&sealed(2)))];
        let write = GuardedWrite { as_caller: true, ..unguarded(SECRETS, rows) };
        for (found, changed) in [(Some(&theirs[..]), 0), (old, 1)] {
            other.set(SECRETS, &id, found);
            assert_eq!(db.write(&write), changed);
            assert_eq!(db.get(SECRETS, &id).as_deref() == found, changed == 0, "a tenant's put");
        }
    }
    db.set(SECRETS, &id, None);
    let rows =
        vec![change(&id, Some(b"gone"), Some(b"a")), change(&subject.id(2), None, Some(b"b"))];
    assert_eq!(db.write(&unguarded(SECRETS, rows)), 1, "a row that has changed must be skipped");
}

pub(super) fn guards(subject: &impl Subject) {
    let (db, other, (stored, keys)) = (Calls::new(subject), Calls::new(subject), new_keys());
    let id = subject.id(1);
    let tenant = keys.create_tenant(&stored, TENANTS, &id).unwrap();
    let rows = [(KEYS, &[][..], &stored), (TENANTS, &id, &tenant)];
    rows.iter().for_each(|(label, id, bytes)| other.set(label, id, Some(bytes)));
    let guards = rows.map(|(label, id, bytes)| RowGuard::new(label, id, bytes));
    let writes = |call: &str| {
        let (overwrites, as_caller) = (call == "put", matches!(call, "put" | "tenant"));
        let (old, new) = (db.get(SECRETS, &id), keys.seal(SECRETS, &id, b"value").unwrap());
        let rows = vec![change(&id, old.as_deref().filter(|_| !overwrites), Some(&new))];
        let write = GuardedWrite {
            guards: guards.to_vec(),
            overwrites,
            as_caller,
            ..unguarded(SECRETS, rows)
        };
        let changed = match call {
            "skipping" => subject.block_on(db.1.write_skipping_locked(&write)).unwrap(),
            _ => db.write(&write),
        };
        let is_written = changed == 1;
        assert_eq!(db.get(SECRETS, &id), if is_written { Some(new) } else { old });
        is_written
    };
    let each_write = || ["put", "swap", "skipping", "tenant"].map(writes);
    for (label, id, bytes) in rows {
        // After a restore, other keys may have the same generation.
        let differing = [1, 255].map(|step| {
            let mut other = bytes.clone();
            other[STAMP_LEN - 1] = other[STAMP_LEN - 1].wrapping_add(step);
            other
        });
        for changed in [Some(&differing[0][..]), Some(&differing[1]), None] {
            other.set(label, id, changed);
            assert_eq!(each_write(), [false; 4], "a write ignored the guard of {label}");
            other.set(label, id, Some(bytes));
            assert_eq!(each_write(), [true; 4], "a write failed although its guards hold");
        }
    }
}

pub(super) fn pages(subject: &impl Subject) {
    let (db, other) = (Calls::new(subject), Calls::new(subject));
    let value = new_keys().1.seal(SECRETS, "", b"value").unwrap();
    let mut unseen: BTreeMap<_, _> =
        (0..2500).map(|n| (subject.id(n), [&value[..], &n.to_be_bytes()].concat())).collect();
    let rows = unseen.iter().map(|(id, value)| change(id, None, Some(value))).collect();
    assert_eq!(db.write(&unguarded(SECRETS, rows)), unseen.len());
    other.set(TENANTS, &subject.id(2500), Some(b"of another label"));
    let (mut page, mut deletes_last) = (db.page(SECRETS, None), false);
    while let (Some((first, _)), Some((last, _))) = (page.first(), page.last()) {
        for (id, value) in &page {
            assert_eq!(unseen.remove(id).as_ref(), Some(value), "a row is wrong or repeated");
        }
        other.set(SECRETS, if deletes_last { last } else { first }, None);
        (page, deletes_last) = (db.page(SECRETS, Some(last)), !deletes_last);
    }
    assert_eq!(unseen.len(), 0, "the pages left rows out");
}

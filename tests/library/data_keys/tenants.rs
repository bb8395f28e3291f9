//! Tenants.

use nodeseal::data_keys::{DekState, KeyChange, Resealer};
use nodeseal::{DataKeys, Error, Result};

use super::{Node, flipped, key, refused, scan, unlock};

/// A parent, and the row and the handle of its tenant `acme`.
struct Acme {
    parent: Node,
    row: Vec<u8>,
    keys: DataKeys,
}

impl Acme {
    fn new() -> Self {
        let parent = Node::new(&["t", "tenants"]);
        let row = parent.keys.create_tenant(&parent.stored, "tenants", "acme").unwrap();
        Self { keys: parent.keys.tenant("tenants", "acme", &row).unwrap(), parent, row }
    }

    fn load(&self) -> Result<DataKeys> {
        self.parent.keys.tenant("tenants", "acme", &self.row)
    }

    fn change(&mut self, change: KeyChange<'_>) -> Result<()> {
        let Node { keys, stored, .. } = &self.parent;
        self.row = keys.change_tenant(stored, "tenants", "acme", &self.row, change)?;
        self.keys.advance(self.load()?)
    }
}

#[test]
fn only_the_tenants_own_row_opens_its_values() {
    let Acme { parent: Node { keys: parent, stored, .. }, row, keys } = Acme::new();
    let sealed = keys.seal("t", "r", b"v").unwrap();
    refused!(parent.open("t", "r", &sealed), DataKeys(Foreign));
    refused!(keys.open("t", "r", &parent.seal("t", "r", b"v").unwrap()), DataKeys(Foreign));
    let anew = parent.create_tenant(&stored, "tenants", "acme").unwrap();
    refused!(
        parent.tenant("tenants", "acme", &anew).unwrap().open("t", "r", &sealed),
        UnknownDek(_)
    );
    refused!(keys.check(&anew), DataKeys(Foreign));

    refused!(parent.tenant("tenants", "other", &row), Unauthentic);
    refused!(parent.open("tenants", "acme", &row), Corrupted { .. });
    assert!((0..row.len()).all(|at| parent.tenant("tenants", "acme", &flipped(&row, at)).is_err()));
    let renamed = parent.rebind(("tenants", "acme"), ("tenants", "other"), &row).unwrap();
    let other = parent.tenant("tenants", "other", &renamed).unwrap();
    assert_eq!(other.open("t", "r", &sealed).unwrap().expose(), b"v");
}

#[test]
fn a_tenant_has_no_slots_names_or_tenants_of_its_own() {
    let mut acme = Acme::new();
    refused!(acme.change(KeyChange::Declare(&["u"])), Misuse(State(_)));
    refused!(acme.change(KeyChange::AddUnlockKey(&key(2))), Misuse(State(_)));
    refused!(acme.keys.change(&acme.row, KeyChange::Rotate), Misuse(State(_)));
    refused!(acme.keys.create_tenant(&acme.row, "tenants", "sub"), Misuse(State(_)));
    refused!(acme.keys.reload(&acme.row, &key(1)), Misuse(State(_)));
    refused!(DataKeys::unlock(&acme.row, "prod", &key(1)), Misuse(State(_)));
    acme.parent.change(KeyChange::Declare(&["u"]));
    acme.keys.advance(acme.load().unwrap()).unwrap();
    acme.keys.seal("u", "r", b"").unwrap();
}

#[test]
fn a_tenant_with_one_dek_stays_within_200_bytes() {
    let mut acme = Acme::new();
    let of_parent = acme.parent.keys.seal("t", "r", b"v").unwrap();
    for _ in 0..140 {
        assert!(acme.row.len() <= 200, "{}", acme.row.len());
        let sealed = acme.keys.seal("t", "r", b"v").unwrap();
        acme.change(KeyChange::Rotate).unwrap();
        let old = acme.keys.deks(DekState::Retired);
        acme.change(KeyChange::Disable(&old)).unwrap();
        let mut census = acme.keys.census(&acme.row).unwrap();
        scan(&mut census, "tenants", &[&acme.row]);
        scan(&mut census, "t", &[&sealed]);
        refused!(acme.change(KeyChange::Destroy(&old, &census)), DataKeys(InUse { .. }));
        let mut census = acme.keys.census(&acme.row).unwrap();
        let newer = acme.keys.seal("t", "r", b"v").unwrap();
        ["tenants", "t"].iter().for_each(|name| scan(&mut census, name, &[&of_parent, &newer]));
        acme.change(KeyChange::Destroy(&old, &census)).unwrap();
    }
}

#[test]
fn the_parents_dek_goes_only_after_the_tenants_are_resealed() {
    let mut acme = Acme::new();
    let sealed = acme.keys.seal("t", "r", b"v").unwrap();
    let (asleep, first) = (unlock(&acme.parent.stored), acme.row.clone());
    acme.parent.change(KeyChange::Rotate);
    let swap = |_: &[u8], new: &[u8]| {
        acme.row = new.to_vec();
        Ok::<_, Error>(true)
    };
    Resealer::new("tenants").value(&acme.parent.keys, "acme", &first, swap).unwrap();
    let mut values = Resealer::new("t");
    values.value(&acme.parent.keys, "r", &sealed, |_, _| Err(Error::Poisoned)).unwrap();
    assert_eq!(values.current, 1);

    let parent = &mut acme.parent;
    let old = parent.keys.deks(DekState::Retired);
    parent.change(KeyChange::Disable(&old));
    let census = parent.census(&[("t", &[&sealed]), ("tenants", &[&first])]);
    refused!(parent.try_change(KeyChange::Destroy(&old, &census)), DataKeys(InUse { .. }));
    let census = parent.census(&[("t", &[&sealed]), ("tenants", &[&acme.row])]);
    parent.change(KeyChange::Destroy(&old, &census));

    refused!(asleep.create_tenant(&parent.stored, "tenants", "new"), DataKeys(Reload));
    let stale = asleep.change_tenant(&parent.stored, "tenants", "acme", &first, KeyChange::Rotate);
    refused!(stale, DataKeys(Reload));
    acme.keys.check(&acme.row).unwrap();
    assert_eq!(acme.load().unwrap().open("t", "r", &sealed).unwrap().expose(), b"v");
}

#[test]
fn after_a_leak_a_tenant_seals_nothing_until_it_is_rotated() {
    let mut acme = Acme::new();
    let old = acme.keys.seal("t", "r", b"v").unwrap();
    acme.change(KeyChange::Stage).unwrap();
    let (thief, staged) = (acme.load().unwrap(), acme.keys.deks(DekState::Staged)[0]);
    acme.parent.unlock_key = key(2);
    acme.parent.change(KeyChange::Leaked(&key(2)));

    for keys in [&acme.keys, &acme.load().unwrap()] {
        refused!(keys.seal("t", "r", b"v"), DataKeys(TenantExposed));
        assert!(keys.status().deks.iter().all(|dek| dek.exposed));
        assert_eq!(keys.open("t", "r", &old).unwrap().expose(), b"v");
    }
    refused!(acme.change(KeyChange::Activate(staged)), DataKeys(TenantExposed));
    acme.change(KeyChange::Rotate).unwrap();
    refused!(acme.change(KeyChange::Activate(staged)), Misuse(State(_)));
    refused!(thief.open("t", "r", &acme.keys.seal("t", "r", b"v").unwrap()), DataKeys(Reload));

    let Node { keys, stored, .. } = &acme.parent;
    let row = keys.create_tenant(stored, "tenants", "new").unwrap();
    keys.tenant("tenants", "new", &row).unwrap().seal("t", "r", b"v").unwrap();
}

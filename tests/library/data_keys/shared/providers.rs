//! A key service that has outages, and rotates its own key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::Relaxed};

use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::SecretKey;
use nodeseal::{Costs, Passphrase};

use super::super::slots::Token;
use super::*;

const WITHIN: Duration = Duration::from_secs(600);

/// Its blobs begin with the version of its key.
#[derive(Default)]
struct Service {
    is_down: AtomicBool,
    errs: AtomicBool,
    refuses: AtomicBool,
    is_of_boot: AtomicBool,
    unwraps: AtomicU8,
    /// It answers no question about a slot.
    is_limited: AtomicBool,
    is_alias: AtomicBool,
    oldest: AtomicU8,
    newest: AtomicU8,
}

impl Provider for Service {
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        let version = self.newest.load(Relaxed);
        Ok([vec![version], Token(version).wrap(context, secret)?].concat())
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        self.unwraps.fetch_add(1, Relaxed);
        let known = self.oldest.load(Relaxed)..=self.newest.load(Relaxed);
        if self.is_down.load(Relaxed) || !known.contains(&blob[0]) {
            return Err(WayError::Gone("down, or deleted".into()));
        }
        if self.refuses.load(Relaxed) {
            return Err(WayError::Refused("the policy forbids it".into()));
        }
        Token(blob[0] + u8::from(self.errs.load(Relaxed))).unwrap(context, &blob[1..])
    }

    fn depends_on_boot(&self) -> bool {
        self.is_of_boot.load(Relaxed)
    }

    fn is_stale(&self, blob: &[u8]) -> bool {
        !self.is_down.load(Relaxed)
            && (self.is_alias.load(Relaxed) || blob[0] != self.newest.load(Relaxed))
    }

    fn try_is_stale(&self, blob: &[u8]) -> Result<bool, WayError> {
        match self.is_limited.load(Relaxed) {
            true => Err(WayError::Gone("too many requests".into())),
            false => Ok(self.is_stale(blob)),
        }
    }
}

fn enroll(keys: &SharedKeys<Memory>) -> Arc<Service> {
    let service = Arc::<Service>::default();
    ok(keys.set_provider("kms", service.clone(), WITHIN));
    service
}

fn by(service: &Arc<Service>) -> StartOptions {
    let options = StartOptions::new("prod").tenants("tenants").max_age(Duration::ZERO);
    options.provider("kms", service.clone(), WITHIN)
}

fn put(keys: &SharedKeys<Memory>) -> nodeseal::Result<()> {
    block_on(keys.put("secrets", "0", b"0"))
}

#[test]
fn key_changes_during_an_outage_stop_no_running_node() {
    let (db, keys) = filled();
    let service = enroll(&keys);
    let (node, other) = (start(&db, by(&service)), start(&db, by(&service)));
    service.is_down.store(true, Relaxed);
    retire(&keys);
    ok(node.change(KeyChange::AddUnlockKey(&key(2))));
    ok(node.change(KeyChange::KeepUnlockKey(&key(2))));
    for id in ROWS {
        assert_eq!(ok(owner(&other, id).get("secrets", id)).unwrap().expose(), id.as_bytes());
    }
    put(&other).unwrap();
    assert_whole(&db, 2);
    refused!(block_on(SharedKeys::start(db.clone(), by(&service))), DataKeys(Provider(_)));

    // To this node, the outage is a revocation.
    enroll(&node);
    refused!(put(&other), DataKeys(Provider(_)));
}

#[test]
fn an_answer_outlasts_a_mistaken_restore() {
    let (db, keys) = filled();
    let (before, service) = (backup(&db), enroll(&keys));
    let (node, right) = (start(&db, by(&service)), backup(&db));
    *db.rows() = before;
    refused!(put(&node), DataKeys(Restored));
    *db.rows() = right;
    service.is_down.store(true, Relaxed);
    ok(keys.change(KeyChange::Rotate));
    put(&node).unwrap();
}

#[test]
fn a_wrong_answer_is_not_kept() {
    let (db, keys) = filled();
    let service = enroll(&keys);
    let node = start(&db, by(&service));
    enroll(&keys);
    service.errs.store(true, Relaxed);
    refused!(put(&node), DataKeys(NewUnlockKey));
    service.errs.store(false, Relaxed);
    ok(keys.change(KeyChange::Rotate));
    put(&node).unwrap();
}

#[test]
fn a_restart_does_not_forget_a_dropped_provider_or_passphrase() {
    let phrase = Passphrase::new(b"correct horse"[..].into()).unwrap();
    let setters: [&dyn Fn(&_); 2] = [&|keys| drop(enroll(keys)), &|keys: &SharedKeys<_>| {
        ok(keys.change(KeyChange::SetPassphrase(&phrase, Costs::FLOOR)));
    }];
    for set_slot in setters {
        let (db, keys) = filled();
        set_slot(&keys);
        let before = backup(&db);
        set_slot(&keys);
        let later = start(&db, options(1));
        let newer = super::super::unlock(&later.stored_keys());
        *db.rows() = before;
        refused!(put(&later), DataKeys(Restored));
        refused!(block_on(start(&db, options(1)).rescue(&newer, &[])), Misuse(_));
        set_slot(&later);
        put(&later).unwrap();
    }
}

#[test]
fn a_restarted_node_refuses_keys_that_were_forged_for_its_earlier_slot() {
    let (db, keys) = filled();
    let service = enroll(&keys);
    let mut forged = row(&db, KEYS, "");
    ok(keys.change(KeyChange::Leaked(&key(2))));
    enroll(&keys);
    assert_eq!(ok(keys.maintain()).left, 0);
    let node = start(&db, by(&service));

    for (old, new) in [(1, 8), (8, 9)] {
        let thief = DataKeys::unlock(&forged, "prod", &key(old)).unwrap();
        forged = thief.change(&forged, KeyChange::Leaked(&key(new))).unwrap();
    }
    set(&db, KEYS, "", &forged);
    refused!(put(&node), DataKeys(Restored));
    refused!(block_on(node.repair(&[])), DataKeys(Restored));
    assert_eq!(opened(&db, &backup(&db), 9), 0);
}

#[test]
fn the_status_shows_a_stale_slot_until_the_operator_renews_it() {
    let (db, keys) = filled();
    let service = enroll(&keys);
    let node = start(&db, by(&service));
    let stale = || Vec::from_iter(ok(node.status()).stale.into_iter().flat_map(|it| it.provider));
    assert!(stale().is_empty());
    service.newest.store(1, Relaxed);
    assert_eq!(stale(), ["kms"]);
    retire(&node);
    let unreachable = Arc::new(Service { is_down: true.into(), ..Service::default() });
    refused!(block_on(node.set_provider("kms", unreachable, WITHIN)), DataKeys(Provider(_)));
    assert_eq!(stale(), ["kms"]);

    ok(node.set_provider("kms", service.clone(), WITHIN));
    assert!(stale().is_empty());
    service.oldest.store(1, Relaxed);
    put(&start(&db, by(&service))).unwrap();
}

#[test]
fn a_slot_is_not_fresh_while_its_provider_does_not_say_so() {
    let (db, keys) = filled();
    let service = enroll(&keys);
    let node = start(&db, by(&service));
    service.is_limited.store(true, Relaxed);
    assert_eq!(ok(node.status()).stale.len(), 1);
    assert_eq!(ok(node.maintain()).duties, [DatabaseDuty::RenewSlot("kms".into())]);
    service.is_limited.store(false, Relaxed);
    assert_eq!(ok(node.maintain()).duties, []);
}

#[test]
fn a_rotation_of_the_services_key_is_a_duty_and_locks_no_node_out() {
    let (db, keys) = filled();
    let (behind, ahead) = (enroll(&keys), Arc::<Service>::default());
    let node = start(&db, by(&ahead));
    assert_eq!(ok(node.maintain()).duties, []);
    ahead.newest.store(1, Relaxed);
    for duties in [ok(node.maintain()).duties, ok(node.duties())] {
        assert_eq!(duties, [DatabaseDuty::RenewSlot("kms".into())]);
    }
    for service in [&behind, &ahead] {
        put(&start(&db, by(service))).unwrap();
    }

    behind.newest.store(1, Relaxed);
    ok(node.set_provider("kms", ahead.clone(), WITHIN));
    assert!(matches!(ok(node.maintain()).duties[..], [DatabaseDuty::Destroy(_)]));
    for service in [&behind, &ahead] {
        service.oldest.store(1, Relaxed);
        put(&start(&db, by(service))).unwrap();
    }
}

#[test]
fn no_renewal_is_due_if_it_would_not_help_or_the_slot_is_exposed() {
    let (db, keys) = filled();
    let service = enroll(&keys);
    let (node, before) = (start(&db, by(&service)), row(&db, KEYS, ""));
    service.is_alias.store(true, Relaxed);
    assert_eq!((ok(node.maintain()).duties, row(&db, KEYS, "")), (vec![], before));

    service.is_alias.store(false, Relaxed);
    service.newest.store(1, Relaxed);
    ok(keys.change(KeyChange::Leaked(&key(2))));
    let duties = ok(node.maintain()).duties;
    assert!(
        matches!(duties[..], [DatabaseDuty::ReplaceSlot(_), DatabaseDuty::Maintain]),
        "{duties:?}"
    );
}

#[test]
fn a_dead_slot_is_a_duty_until_it_is_replaced_and_an_outage_is_none() {
    let faults: [fn(&Service) -> &AtomicBool; 2] = [|it| &it.refuses, |it| &it.errs];
    for fault in faults {
        let (db, keys) = filled();
        let service = enroll(&keys);
        let node = start(&db, by(&service));
        fault(&service).store(true, Relaxed);
        service.is_down.store(true, Relaxed);
        assert_eq!(ok(node.maintain()).duties, []);

        service.is_down.store(false, Relaxed);
        service.unwraps.store(0, Relaxed);
        for duties in [ok(node.maintain()).duties, ok(node.maintain()).duties, ok(node.duties())] {
            assert_eq!(duties, [DatabaseDuty::DeadSlot("kms".into())]);
        }
        assert_eq!(service.unwraps.load(Relaxed), 1);
        assert!(block_on(SharedKeys::start(db.clone(), by(&service))).is_err());

        fault(&service).store(false, Relaxed);
        ok(node.set_provider("kms", service.clone(), WITHIN));
        assert!(matches!(ok(node.maintain()).duties[..], [DatabaseDuty::Destroy(_)]));
    }
}

#[test]
fn a_good_slot_is_tested_once_and_its_replacement_at_once() {
    let (db, keys) = filled();
    enroll(&keys);
    let service = Arc::<Service>::default();
    let node = start(&db, by(&service).key(key(1)));
    for _ in 0..3 {
        retire(&node);
        assert_eq!(service.unwraps.load(Relaxed), 1);
    }
    enroll(&keys);
    service.refuses.store(true, Relaxed);
    assert_eq!(ok(node.maintain()).duties[0], DatabaseDuty::DeadSlot("kms".into()));
}

#[test]
fn a_refusal_is_no_duty_if_the_node_would_still_start() {
    let (db, keys) = filled();
    let (new, old) =
        (enroll(&keys), Arc::new(Service { refuses: true.into(), ..Service::default() }));
    let node = start(&db, by(&old).provider("kms", new.clone(), WITHIN));
    for is_down in [true, false] {
        new.is_down.store(is_down, Relaxed);
        assert_eq!(ok(node.maintain()).duties, []);
    }

    let node = start(&db, by(&new));
    [&new.is_of_boot, &new.refuses].iter().for_each(|it| it.store(true, Relaxed));
    assert_eq!(ok(node.maintain()).duties, []);
}

#[test]
fn a_provider_without_a_slot_is_the_last_duty() {
    let (db, _) = filled();
    let (service, missing) = (Arc::<Service>::default(), DatabaseDuty::MissingSlot("kms".into()));
    let node = start(&db, by(&service).key(key(1)));
    assert_eq!(ok(node.maintain()).duties, std::slice::from_ref(&missing));
    enroll(&node);
    assert_eq!(ok(node.maintain()).duties, []);

    ok(node.change(KeyChange::Leaked(&key(2))));
    let duties = ok(node.maintain()).duties;
    let DatabaseDuty::ReplaceSlot(slot) = &duties[0] else { panic!("{duties:?}") };
    ok(node.change(KeyChange::RemoveSlot(slot)));
    assert_eq!(ok(node.duties()), [DatabaseDuty::Maintain, missing.clone()]);
    let duties = ok(node.maintain()).duties;
    assert!(matches!(&duties[..], [DatabaseDuty::Destroy(_), last] if *last == missing));
}

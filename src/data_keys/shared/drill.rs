//! The daily test that each provider would still start a node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::unlocker::{STATUS_WAIT, Unlockers};
use super::worker::lock;
use crate::data_keys::DataKeys;
use crate::data_keys::stored::Stored;
use crate::error::Result;
use crate::key::SlotId;
use crate::keyring::{Opener, Way, WayError};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A test that got an answer.
#[derive(Clone, Copy)]
struct Verdict {
    slot: SlotId,
    at: Instant,
    opens: bool,
}

/// The last verdict for each provider's name.
#[derive(Default)]
pub(super) struct Drills(Mutex<BTreeMap<String, Verdict>>);

/// The names of the providers that would start no node.
#[derive(Default)]
pub(super) struct Failing {
    pub(super) dead: Vec<String>,
    pub(super) missing: Vec<String>,
}

impl Drills {
    /// Blocks. Tests each slot that has no verdict from the last day. That also spares a provider that has refused,
    /// because more tries could lock a token.
    pub(super) fn run(&self, with: &Unlockers, keys: &DataKeys, now: Instant) -> Result<Failing> {
        let slots = keys.slots()?;
        let stored = Stored::parse(&keys.stored, slots.identity.cluster())?;
        let mut names = Vec::from_iter(with.providers.iter().map(|it| &it.0));
        names.sort();
        names.dedup();
        let mut failing = Failing::default();
        for name in names {
            let kind = Opener::Provider(name.clone());
            let slot = match slots.held.iter().find(|(slot, _)| slot.head.kind == kind) {
                Some((slot, false)) => slot.head.id,
                // An exposed slot has a duty already, and its service should refuse it.
                Some((_, true)) => continue,
                None => {
                    failing.missing.push(name.clone());
                    continue;
                }
            };
            let mut last = lock(&self.0).get(name).copied().filter(|it| it.slot == slot);
            if last.is_none_or(|it| now.duration_since(it.at) >= DAY)
                && let Some(opens) = opens(with, name, &stored)
            {
                let verdict = *last.insert(Verdict { slot, at: now, opens });
                lock(&self.0).insert(name.clone(), verdict);
            }
            if last.is_some_and(|it| !it.opens) {
                failing.dead.push(name.clone());
            }
        }
        Ok(failing)
    }
}

/// Asks each provider of this name, as a start does. Returns `None` if one that might open the slot gave no answer.
fn opens(with: &Unlockers, name: &str, stored: &Stored<'_>) -> Option<bool> {
    let mut verdict = Some(false);
    for (_, provider, within) in with.providers.iter().filter(|it| it.0 == name) {
        // In a later phase of the boot, a good slot would fail.
        if provider.depends_on_boot() {
            verdict = None;
            continue;
        }
        let way = Way::provider(name, Arc::clone(provider)).within(STATUS_WAIT.min(*within));
        match way.ask_for(&stored.file).and_then(|answer| Ok(stored.open(answer.with())?)) {
            Ok(_) => return Some(true),
            Err(WayError::Refused(_) | WayError::Wrong | WayError::Changed(_)) => {}
            Err(_) => verdict = None,
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use super::*;
    use crate::key::UnlockKey;
    use crate::keyring::Provider;
    use crate::secret::SecretKey;

    #[derive(Default)]
    struct Service {
        secret: Mutex<Option<SecretKey>>,
        is_down: AtomicBool,
    }

    impl Provider for Service {
        fn wrap(&self, _: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
            *lock(&self.secret) = Some(secret.duplicate());
            Ok(vec![0])
        }

        fn unwrap(&self, _: &[u8], _: &[u8]) -> Result<SecretKey, WayError> {
            if self.is_down.load(Relaxed) {
                return Err(WayError::TimedOut);
            }
            let secret = lock(&self.secret).as_ref().map(SecretKey::duplicate);
            secret.ok_or_else(|| WayError::Refused("deleted".into()))
        }
    }

    #[test]
    fn a_slot_is_tested_again_after_a_day_and_an_outage_postpones_nothing() {
        let (key, service) = (UnlockKey::generate().unwrap(), Arc::<Service>::default());
        let provider: Arc<dyn Provider> = service.clone();
        let stored = DataKeys::create("prod", &["t"], &key).unwrap();
        let keys = DataKeys::unlock(&stored, "prod", &key).unwrap();
        let stored = keys.set_provider(&stored, "kms", &provider, DAY).unwrap();
        let keys = DataKeys::unlock(&stored, "prod", &key).unwrap();
        let (drills, mut with, start) = (Drills::default(), Unlockers::default(), Instant::now());
        with.providers.push(("kms".into(), provider, DAY));
        let dead = |hours| drills.run(&with, &keys, start + DAY / 24 * hours).unwrap().dead.len();

        assert_eq!(dead(0), 0);
        let secret = lock(&service.secret).take();
        assert_eq!(dead(23), 0);
        service.is_down.store(true, Relaxed);
        assert_eq!(dead(24), 0);
        service.is_down.store(false, Relaxed);
        assert_eq!(dead(24), 1);

        *lock(&service.secret) = secret;
        assert_eq!(dead(47), 1);
        service.is_down.store(true, Relaxed);
        assert_eq!(dead(48), 1);
        service.is_down.store(false, Relaxed);
        assert_eq!(dead(48), 0);
    }
}

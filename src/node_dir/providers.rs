//! Enrolling a node's providers, and checking that they would unlock it.

use std::sync::Arc;

use super::alert::Alert;
use super::{Named, NodeDir, WITHIN};
use crate::error::{Error, Misuse, Result};
use crate::key::SlotId;
use crate::keyring::{Exposed, Keyring, Provider, Slot, WayError, check_enrollment, is_stale};
use crate::secret::SecretKey;

const LATER_PHASE: Misuse = Misuse::State(
    "the boot has proceeded since this slot opened, so a new one would not unlock the node: enroll the provider \
     in the next boot, as soon as the node's log has opened",
);

/// The most retests of one provider that may hang at a time. Each keeps a thread until its call returns.
const HUNG: usize = 16;

/// Returns the keyring for one step, or `None` once the node has stopped. None is held while a provider is asked.
pub(super) type Lend<'a> = &'a dyn Fn() -> Option<Keyring>;

impl NodeDir {
    /// Lets the provider `name` unlock this node, in place of its old slot if there is one. Replacing a slot starts a
    /// rotation of the DEK, so that the old slot in a copy of the key file opens nothing that is sealed later.
    ///
    /// No other call or timer of a `NodeDir` adds a slot, or renews one that is dead or that a leak has exposed. **Call it only
    /// at an operator's request.** A start that always did would bring back a provider that was removed after a leak.
    ///
    /// Enroll a provider that [depends on the boot](crate::keyring::Provider::depends_on_boot) in the phase in which the
    /// node starts, or the next boot stays locked. A process that has not opened the slot cannot notice a later phase. So
    /// let the operator leave a request for the next boot, such as a file. That start enrolls right after it has opened the
    /// log, and removes the request.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::keyring::Way;
    /// use nodeseal::{NodeDir, UnlockKey};
    ///
    /// /// The operator's command for a stopped node whose slot at a key service is dead.
    /// fn repair(dir: &NodeDir, typed: UnlockKey) -> Result<(), Box<dyn std::error::Error>> {
    ///     let store = dir.open(&dir.unlock(Some(Way::key(typed)), || true)?)?;
    ///     Ok(dir.enroll(store.keyring(), "kms")?)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`Keyring::add_provider`], and leaves the node whole. [`WayError::File`] holds [`Misuse::State`] if no
    /// provider has this name, if the keyring is another node's or has not opened the log yet, or if the provider's slot
    /// has opened in an earlier phase of this boot and does not now.
    pub fn enroll(&self, keyring: &Keyring, name: &str) -> Result<(), WayError> {
        let unknown = Misuse::State("no provider has this name: add it with NodeDir::provider");
        let found = self.providers.iter().enumerate().find(|(_, it)| it.name == name);
        let (number, named) = found.ok_or(Error::from(unknown))?;
        self.expect_examined(keyring)?;
        if keyring.provider_blob(name).is_none() {
            keyring.add_provider(name, &named.provider, WITHIN)?;
        } else if named.provider.depends_on_boot()
            && keyring.is_proven(name)
            && matches!(keyring.drill(named.way()), Err(WayError::Changed(_)))
        {
            return Err(Error::from(LATER_PHASE).into());
        } else {
            check_enrollment(&named.provider, WITHIN)?;
            keyring.renew_provider(name, &named.provider, WITHIN)?;
        }
        self.note_test(number, None);
        // Or the problem of a missing or exposed slot would last until the next look.
        let keys = keyring.status();
        self.note(|record| record.look.iter_mut().for_each(|look| look.keys = keys.clone()));
        Ok(())
    }

    /// Returns the provider of this name. It is public for the adapters.
    #[doc(hidden)]
    #[must_use]
    pub fn find_provider(&self, name: &str) -> Option<&dyn Provider> {
        self.providers.iter().find(|it| it.name == name).map(|it| &*it.provider)
    }

    /// Enrolls the providers of a new node, except those that depend on the boot. It is public for the adapters.
    #[doc(hidden)]
    pub fn enroll_all(&self, keyring: &Keyring) -> Result<(), (String, WayError)> {
        let mut all = self.providers.iter().filter(|it| !it.provider.depends_on_boot());
        all.try_for_each(|it| self.enroll(keyring, &it.name).map_err(|why| (it.name.clone(), why)))
    }

    /// Tests now that each provider would unlock the node, and renews the slots that pass. A renewal follows a rotation
    /// of the provider's own key, so retire the old one only once this has returned `true` on every node. The daily check is
    /// no proof: it may have failed, or the node may have been down.
    ///
    /// It renews no slot that a leak has exposed. A provider that
    /// [depends on the boot](crate::keyring::Provider::depends_on_boot) is never renewed, and not tested again once it has
    /// opened its slot. Each finding is an [`Alert`]. Returns `true` if there was none.
    ///
    /// It also reports an [`Alert::Unlocked`]. That concerns no provider, and does not change the result.
    ///
    /// # Examples
    ///
    /// ```
    /// fn before_retiring(dir: &nodeseal::NodeDir, keyring: &nodeseal::Keyring) -> &'static str {
    ///     if dir.check(keyring) { "this node is ready" } else { "keep the provider's old key" }
    /// }
    /// ```
    pub fn check(&self, keyring: &Keyring) -> bool {
        if self.would_refuse(keyring) {
            self.alert(Alert::Unlocked);
        }
        self.check_each(|_| true, true, &|| Some(keyring.clone()))
    }

    /// Drills the providers that `which` selects by whether they depend on the boot. Returns `false` after an alert.
    pub(super) fn check_each(
        &self,
        which: impl Fn(bool) -> bool,
        renews: bool,
        lend: Lend<'_>,
    ) -> bool {
        let all = self.providers.iter().enumerate();
        let selected = all.filter(|(_, it)| which(it.provider.depends_on_boot()));
        let alerts = selected.filter_map(|(number, it)| self.test(number, it, renews, lend));
        alerts.map(|alert| self.alert(alert)).count() == 0
    }

    /// Drills and renews the providers that are out of reach, or only the daily check would end their problem. One that has
    /// refused is not asked again, because that could lock a token. Each call that hangs keeps a clone of its part of `all`.
    pub(super) fn retest(&self, all: &[Arc<Named>], lend: Lend<'_>) {
        for (number, named) in all.iter().enumerate() {
            let last = self.record().tests.get(&self.test_key(number)).map(|it| it.is_out_of_reach);
            let may_ask = !named.provider.depends_on_boot() && Arc::strong_count(named) <= HUNG;
            if last == Some(true) && may_ask {
                let counted = Named { name: named.name.clone(), provider: named.clone() };
                drop(self.test(number, &counted, true, lend));
            }
        }
    }

    /// Checks a provider, and records the result.
    fn test(&self, number: usize, named: &Named, renews: bool, lend: Lend<'_>) -> Option<Alert> {
        let alert = self.check_one(named, renews, lend);
        // A node that has stopped meanwhile needs no alert.
        drop(lend()?);
        self.note_test(number, alert.as_ref());
        alert
    }

    fn check_one(&self, named: &Named, renews: bool, lend: Lend<'_>) -> Option<Alert> {
        let (provider, on_boot) = (named.name.clone(), named.provider.depends_on_boot());
        let is_exposed =
            || Some(lend()?.status().exposed().contains(&Exposed::Provider(named.name.clone())));
        // A key file that is not locked needs no provider.
        let file = lend().filter(|it| !it.status().slots.is_empty())?.shared().read_file();
        // In a later phase of the boot, a good slot would fail.
        if !(on_boot && lend()?.is_proven(&provider)) {
            let drilled = match file.map_err(WayError::File).and_then(|it| named.way().drill(&it)) {
                Ok(drilled) => drilled,
                // Never replace a slot that fails: the operator may have shut this provider out.
                Err(error) => return Some(Alert::Drill { provider, error }),
            };
            lend()?.note_proven(drilled);
            if renews && !on_boot && !is_exposed()? {
                let slot = Slot::enroll(&self.me, &provider, &named.provider, WITHIN);
                if let Err(error) = self.renew(&lend()?, drilled, slot) {
                    return Some(Alert::Renewal { provider, error });
                }
            }
        }
        // Last, because a leak during the renewal leaves the old slot.
        if is_exposed()? {
            return Some(Alert::Exposed { provider });
        }
        let blob = lend()?.provider_blob(&provider).filter(|_| on_boot)?;
        match is_stale(&named.provider, blob, WITHIN) {
            Ok(is_stale) => is_stale.then_some(Alert::Stale { provider }),
            Err(error) => Some(Alert::Drill { provider, error }),
        }
    }

    fn renew(
        &self,
        keyring: &Keyring,
        drilled: SlotId,
        slot: Result<Slot, WayError>,
    ) -> Result<(), WayError> {
        self.expect_examined(keyring)?;
        Ok(keyring.renew_drilled(drilled, slot?)?)
    }

    /// Fails until a store has compared the key file with its log. A write could make an old copy look current.
    fn expect_examined(&self, keyring: &Keyring) -> Result<()> {
        self.expect_own(keyring)?;
        let has_log = keyring.status().keyspaces.iter().any(|it| it.store && it.made);
        if has_log && keyring.shared().stores().is_empty() {
            return Err(
                Misuse::State("the node's log was not opened: call NodeDir::open first").into()
            );
        }
        Ok(())
    }
}

/// For retests, which ask no provider that depends on the boot.
impl Provider for Named {
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        self.provider.wrap(context, secret)
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        self.provider.unwrap(context, blob)
    }
}

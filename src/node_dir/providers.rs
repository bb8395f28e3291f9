//! Enrolling a node's providers, and checking that they would unlock it.

use super::alert::Alert;
use super::{Named, NodeDir, WITHIN};
use crate::error::{Error, Misuse, Result};
use crate::key::SlotId;
use crate::keyring::{Exposed, Keyring, Slot, WayError, is_stale};

const LATER_PHASE: Misuse = Misuse::State(
    "the boot has proceeded since this slot opened, so a new one would not unlock the node: enroll the provider \
     in the next boot, as soon as the node's log has opened",
);

/// Returns the keyring for one step, or `None` once the node has stopped. None is held while a provider is asked.
pub(super) type Lend<'a> = &'a dyn Fn() -> Option<Keyring>;

impl NodeDir {
    /// Lets the provider `name` unlock this node, in place of its old slot if there is one.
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
        let named = self.providers.iter().find(|it| it.name == name).ok_or(Error::from(unknown))?;
        self.expect_examined(keyring)?;
        if keyring.provider_blob(name).is_none() {
            return keyring.add_provider(name, &named.provider, WITHIN);
        }
        if named.provider.depends_on_boot()
            && keyring.is_proven(name)
            && matches!(keyring.drill(named.way()), Err(WayError::Changed(_)))
        {
            return Err(Error::from(LATER_PHASE).into());
        }
        keyring.renew_provider(name, &named.provider, WITHIN)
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
        let selected = self.providers.iter().filter(|it| which(it.provider.depends_on_boot()));
        let alerts = selected.filter_map(|named| self.check_one(named, renews, lend));
        // A node that has stopped meanwhile needs no alert.
        alerts.filter(|_| lend().is_some()).map(|alert| self.alert(alert)).count() == 0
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
        is_stale(&named.provider, blob, WITHIN).then_some(Alert::Stale { provider })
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

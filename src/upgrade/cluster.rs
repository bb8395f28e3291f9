//! Replays a cluster of the first release under its rules.

use core::fmt;
use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::{
    Adopted, Cluster, Command, Outcome, Refusal, Request, SealedPayload, Unopened,
};
use crate::crypto::{hkdf, xchacha};
use crate::error::{Error, Result};
use crate::id::SecretId;
use crate::key::{LockRecord, UnlockKey};
use crate::secret::{SecretBytes, SecretKey};
use crate::wire;

mod format;
mod rules;

use format::{Changed, FORMAT, Key, Payload, State, lock_facts, recode};

/// The state of a cluster of the first release, on its way to a [`Cluster`].
///
/// Most of that release's commands still decode, but [`Cluster::apply`] would accept and refuse other ones. Apply them
/// here instead, and store the result as a snapshot. Replicas at the same index get the same state.
///
/// Nodes lose their public keys, which have no equivalent, and must enroll a card.
///
/// # Examples
///
/// ```
/// use nodeseal::cluster::Cluster;
/// use nodeseal::upgrade::OldCluster;
///
/// fn replay(snapshot: &[u8], log: &[(u64, Vec<u8>)]) -> nodeseal::Result<Cluster> {
///     let mut old = OldCluster::decode(snapshot)?;
///     for (index, command) in log {
///         old.apply(*index, command)?;
///     }
///     let (cluster, unopened) = old.convert(None)?;
///     unopened.iter().for_each(|payload| eprintln!("{payload}"));
///     Ok(cluster)
/// }
/// ```
#[derive(Default)]
pub struct OldCluster {
    /// Has no lock record, and its payloads are converted as they arrive.
    state: Cluster,
    lock: Option<SecretBytes>,
    keys: BTreeMap<u64, SecretKey>,
    /// The versions for which a payload arrived that did not open.
    failed: BTreeSet<(SecretId, u64)>,
}

impl OldCluster {
    /// Creates an empty state, for a log without a snapshot.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Decodes the output of the first release's `Cluster::encode`.
    ///
    /// # Errors
    ///
    /// Fails like [`Cluster::decode`].
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let mut state: State = wire::decode("the cluster's state", FORMAT, bytes)?;
        state.lock.as_ref().map(lock_facts).transpose()?;
        let keys = state.keys.iter().map(|(Key { version, key }, _)| (*version, key.duplicate()));
        let mut old = Self { lock: state.lock.take(), keys: keys.collect(), ..Self::default() };
        for secret in &mut state.secrets {
            for (number, (_, payload)) in &mut secret.versions {
                old.reseal(&secret.spec.id, *number, payload)?;
            }
        }
        Ok(Self { state: Cluster::decode(state.transcode().expose())?, ..old })
    }

    /// Returns the index of the last applied command, or 0 if there is none.
    #[must_use]
    pub const fn applied(&self) -> u64 {
        self.state.applied()
    }

    /// Applies the output of the first release's `Command::encode`. A command is refused if that release refused it,
    /// though perhaps in other words.
    ///
    /// # Errors
    ///
    /// Fails like [`Command::decode`]. A refusal is not an error: [`Outcome::result`] holds it.
    pub fn apply(&mut self, index: u64, command: &[u8]) -> Result<Outcome> {
        if index <= self.applied() {
            let result = Err(Refusal::Applied { last: self.applied() });
            return Ok(Outcome { index, result, to_notify: Vec::new(), events: Vec::new() });
        }
        let mut new_key = None;
        let (at, by, change) = if let Ok(old) = wire::decode("a command", FORMAT, command) {
            let format::Command { at, by, request } = old;
            (at, by, self.translate(request, &mut new_key)?)
        } else {
            let Command { at, by, request } = Command::decode(command)?;
            (at, by, Ok(Adopted::Request(unchanged(request)?)))
        };
        let change = change.and_then(|change| match &change {
            Adopted::Request(request) => rules::check(&self.state, request).map(|()| change),
            _ => Ok(change),
        });
        let outcome = self.state.adopt((index, at, by), change);
        if let Some(Key { version, key }) = new_key.filter(|_| outcome.result.is_ok()) {
            self.keys.insert(version, key);
            let held = self.state.payload_keys();
            self.keys.retain(|version, _| held.iter().any(|key| key.version == *version));
        }
        Ok(outcome)
    }

    /// Returns today's state, after authenticating every payload. Also returns the payloads that did not open in the
    /// first release either. They stay in the state.
    ///
    /// `key` is needed if the state has a lock record that locks, unless the key can be retrieved from it. If such a
    /// record has ever changed, the payload keys count as [exposed](crate::cluster::PayloadKeyInfo::exposed).
    ///
    /// # Errors
    ///
    /// Fails with [`Error::KeyRequired`] or [`Error::WrongKey`] without the lock record's key.
    pub fn convert(self, key: Option<&UnlockKey>) -> Result<(Cluster, Vec<Unopened>)> {
        let lock = self.lock.as_ref().map(|record| super::lock_record(record.expose(), key));
        self.locked_with(lock.transpose()?)
    }

    /// Like [`OldCluster::convert`], with another lock record.
    pub(super) fn locked_with(
        mut self,
        lock: Option<LockRecord>,
    ) -> Result<(Cluster, Vec<Unopened>)> {
        // The first release kept the payload key when a cluster was locked, and after a leak.
        let exposed = lock.as_ref().is_some_and(|it| it.is_locked() && it.version() > 0);
        self.state.adopt_lock(lock, exposed);
        let state = Cluster::decode(self.state.encode().expose())?;
        let failed = state.unauthentic();
        if !failed.iter().all(|version| self.failed.contains(version)) {
            return Err(Error::corrupted("a converted payload does not open"));
        }
        let unopened = |(secret, version)| Unopened { secret, version, error: Error::Unauthentic };
        Ok((state, failed.into_iter().map(unopened).collect()))
    }

    /// Returns the version of the lock record, and whether it locks.
    pub(super) fn lock(&self) -> Option<(u64, bool)> {
        lock_facts(self.lock.as_ref()?).ok()
    }

    fn translate(
        &mut self,
        request: Changed,
        new_key: &mut Option<Key>,
    ) -> Result<Result<Adopted, Refusal>> {
        Ok(Ok(Adopted::Request(match request {
            Changed::CreateSecret { secret, payload } => {
                Request::CreateSecret { payload: self.payload(&secret.id, 1, payload)?, secret }
            }
            Changed::AddVersion { secret, number, payload, current } => {
                let payload = self.payload(&secret, number, payload)?;
                Request::AddVersion { secret, number, payload, current }
            }
            Changed::PutNode { node, labels, .. } => Request::PutNode { node, labels, card: None },
            Changed::ReportKeys { node, report } => {
                Request::ReportKeys { node, report: report.convert() }
            }
            Changed::AddPayloadKey { key, exposed } => {
                Request::AddPayloadKey { key: recode(new_key.insert(key))?, exposed }
            }
            Changed::SetLock { record, rotation } => return self.set_lock(record, rotation),
            Changed::Reseal { payloads } => {
                let payloads = payloads.into_iter().map(|step| {
                    let payload = self.payload(&step.secret, step.number, step.payload)?;
                    Ok(((step.secret, step.number), step.from, payload))
                });
                return Ok(Ok(Adopted::Reseal(payloads.collect::<Result<_>>()?)));
            }
        })))
    }

    fn set_lock(
        &mut self,
        record: SecretBytes,
        rotation: bool,
    ) -> Result<Result<Adopted, Refusal>> {
        let ((version, is_locked), before) = (lock_facts(&record)?, self.lock());
        if rotation && !(is_locked && matches!(before, Some((_, true)))) {
            let text = "cannot rotate because autolock is not turned on";
            return Ok(Err(Refusal::State(text.to_owned())));
        }
        if let Some((version, _)) = before.filter(|(before, _)| version <= *before) {
            return Ok(Err(Refusal::OutOfSequence { version }));
        }
        self.lock = Some(record);
        Ok(Ok(Adopted::Lock { version, is_locked }))
    }

    fn payload(&mut self, id: &SecretId, number: u64, mut old: Payload) -> Result<SealedPayload> {
        self.reseal(id, number, &mut old)?;
        recode(&old)
    }

    /// Moves a payload from its derived key to the payload key. One that does not open stays as it is.
    fn reseal(&mut self, id: &SecretId, number: u64, payload: &mut Payload) -> Result<()> {
        let context = [id.as_str().as_bytes(), &number.to_le_bytes()];
        let (aad, message) = (hkdf::encode(&context), payload.bytes.expose_mut());
        if let Some((key, &nonce)) = self.keys.get(&payload.key).zip(message.first_chunk()) {
            let derived = hkdf::derive(key.expose(), "nodeseal/v1/payload", &context);
            if xchacha::cold::open(derived.expose(), &aad, message).is_ok() {
                // The nonce is random and new to this key. Keeping it keeps the replicas equal.
                return xchacha::cold::seal_with_nonce(key.expose(), nonce, &aad, message);
            }
        }
        self.failed.insert((id.clone(), number));
        Ok(())
    }
}

/// Passes the requests that the first release had in today's encoding.
fn unchanged(request: Request) -> Result<Request> {
    match wire::encode(FORMAT, &request, 256).expose() {
        [_, 1 | 3..=12 | 15..=17, ..] => Ok(request),
        _ => Err(Error::corrupted("a command")),
    }
}

impl fmt::Debug for OldCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OldCluster").field("state", &self.state).finish_non_exhaustive()
    }
}

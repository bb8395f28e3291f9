//! Payload key generation and re-sealing.

use super::Cluster;
use super::limits::MAX_RESEALED;
use super::payload::{PayloadKey, Resealed, SealedPayload, Unopened};
use super::request::Request;
use crate::audit::{Action, Event, Sink};
use crate::crypto::verdict;
use crate::error::{Error, Misuse, Result};
use crate::id::SecretId;
use crate::secret::SecretBytes;
use crate::time::Time;

/// Bytes after which a step takes no further payload.
const STEP_BYTES: usize = 1 << 20;

impl Cluster {
    /// Returns a handle to the current payload key, or `None` before the first [`Request::AddPayloadKey`].
    #[must_use]
    pub fn payload_key(&self) -> Option<PayloadKey> {
        self.keys.current().map(|held| held.key.clone())
    }

    /// Returns `true` if the current version of a secret holds `payload`.
    ///
    /// This lets a retried rotation avoid adding a duplicate version. It reveals nothing else about the payload, and
    /// the comparison takes constant time for payloads of the same length.
    ///
    /// The answer confirms a guess, so the opening is first reported to `sink`, with requester `by` and time `at`.
    ///
    /// # Errors
    ///
    /// Returns the error of the sink. The payload is then not opened.
    pub fn has_payload(
        &self,
        secret: &SecretId,
        payload: &[u8],
        at: Time,
        by: &str,
        sink: &dyn Sink,
    ) -> Result<bool> {
        let Some(found) = self.secrets.get(secret) else { return Ok(false) };
        let Some(version) = found.versions.get(&found.current) else { return Ok(false) };
        let Some(held) = self.keys.get(version.payload.key_version()) else { return Ok(false) };
        let mut event = Event::new(Action::PayloadOpened, at);
        by.clone_into(&mut event.by);
        (event.secret, event.version) = (Some(secret.clone()), Some(found.current));
        event.detail = Some("to be compared".to_owned());
        sink.record(&event)?;
        let opened = held.key.open(secret, found.current, &version.payload);
        Ok(opened.is_ok_and(|current| verdict::same(current.expose(), payload)))
    }

    /// Returns the request that adds the first or next payload key. If `exposed` is `true`, it marks the previous keys
    /// as exposed. Create the request once and replicate it.
    ///
    /// In a locked cluster with a [lagging](Cluster::lagging_nodes) manager, the new key counts as exposed too, and
    /// [is due](Cluster::payload_key_is_due) once all have caught up.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Random`] if the system's random number generator fails.
    pub fn new_payload_key(&self, exposed: bool) -> Result<Request> {
        let key = PayloadKey::generate(self.next_payload_version()?)?;
        Ok(Request::AddPayloadKey { key, exposed })
    }

    pub(super) fn next_payload_version(&self) -> Result<u64> {
        let last = self.keys.current().map_or(0, |held| held.key.version());
        let next = last.checked_add(1);
        Ok(next.ok_or(Misuse::OutOfBounds("the payload key has used up its version numbers"))?)
    }

    /// Returns the request that re-seals the next batch of payloads under the current payload key, or `None` if no more
    /// can be re-sealed.
    ///
    /// A batch ends at 1,024 payloads or once it reaches 1 MiB. Create the request on one node and replicate it. It
    /// does not undo concurrent changes.
    ///
    /// Each opening is first reported to `sink`. Payloads that fail to open, or whose event the sink refuses, are
    /// skipped and listed in the second return value. Their key is kept until they are re-sealed or removed.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Random`].
    pub fn reseal(
        &self,
        at: Time,
        by: &str,
        sink: &dyn Sink,
    ) -> Result<(Option<Request>, Vec<Unopened>)> {
        reseal_after(|| self.clone(), None, at, by, sink)
    }

    /// Returns the payloads under an old key that were altered, which no step can re-seal. It decrypts none, and checks only
    /// those of the next step, where such payloads remain. It is public for the adapters.
    #[doc(hidden)]
    pub fn altered_payloads(&self) -> Result<Vec<Unopened>> {
        let stale = self.stale_after(None)?.into_iter();
        let altered = stale.filter(|it| !it.key.opens(&it.secret, it.number, &it.payload));
        Ok(altered
            .map(|it| Unopened { secret: it.secret, version: it.number, error: Error::Unauthentic })
            .collect())
    }

    /// Returns the payloads of the next step: those under an old key that follow `last`.
    fn stale_after(&self, last: Option<&Position>) -> Result<Vec<Stale>> {
        let old = self.keys.payload.split_last().map_or(&[][..], |(_, old)| old);
        let left = old.iter().flat_map(|held| held.seals.keys().map(move |what| (&held.key, what)));
        let last = last.map(|(key, secret, number)| (*key, secret, number));
        let left = left
            .skip_while(|(key, (secret, number))| Some((key.version(), secret, number)) <= last);
        let (mut step, mut bytes) = (Vec::new(), 0);
        for (key, (secret, number)) in left.take(MAX_RESEALED) {
            let version = self.secrets.get(secret).and_then(|s| s.versions.get(number));
            let payload = version.ok_or(Error::corrupted("a payload is missing"))?.payload.clone();
            bytes += payload.sealed_len();
            step.push(Stale { key: key.clone(), secret: secret.clone(), number: *number, payload });
            if bytes >= STEP_BYTES {
                break;
            }
        }
        Ok(step)
    }
}

/// A payload under an old key.
struct Stale {
    key: PayloadKey,
    secret: SecretId,
    number: u64,
    payload: SealedPayload,
}

/// The order in which payloads are re-sealed: by the version of their key, their secret, and their number.
type Position = (u64, SecretId, u64);

/// Like [`Cluster::reseal`], for the payloads that follow those of an earlier request, which may still be on its way.
///
/// A `view` is dropped before the work begins: applying that earlier request would have to copy what it shares.
pub(super) fn reseal_after(
    view: impl Fn() -> Cluster,
    last: Option<&Resealed>,
    at: Time,
    by: &str,
    sink: &dyn Sink,
) -> Result<(Option<Request>, Vec<Unopened>)> {
    let mut last = last.map(|last| (last.from, last.secret.clone(), last.number));
    let (mut payloads, mut unopened, mut scratch) = (Vec::new(), Vec::new(), SecretBytes::new());
    // Payloads that do not open must not hold up the others.
    while payloads.is_empty() {
        let view = view();
        let (current, step) = (view.payload_key(), view.stale_after(last.as_ref())?);
        drop(view);
        let Some((current, end)) = current.zip(step.last()) else { return Ok((None, unopened)) };
        current.check()?;
        last = Some((end.key.version(), end.secret.clone(), end.number));
        let event = |stale: &Stale| {
            let mut event = Event::new(Action::PayloadOpened, at);
            by.clone_into(&mut event.by);
            (event.secret, event.version) = (Some(stale.secret.clone()), Some(stale.number));
            event.detail = Some("to be re-sealed".to_owned());
            event
        };
        let recorded = sink.record_each(&step.iter().map(event).collect::<Vec<_>>());
        for (Stale { key, secret, number, payload }, recorded) in step.into_iter().zip(recorded) {
            let reseal = |()| current.reseal((&secret, number), &key, &payload, &mut scratch);
            match recorded.and_then(reseal) {
                Ok(resealed) => payloads.push(resealed),
                Err(Error::Random) => return Err(Error::Random),
                Err(error) => unopened.push(Unopened { secret, version: number, error }),
            }
        }
    }
    Ok((Some(Request::Reseal { payloads }), unopened))
}

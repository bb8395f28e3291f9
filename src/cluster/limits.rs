//! Size limits for commands, shared by the state machine and proposers.
//!
//! An oversized command is refused when it is applied. Decoding it succeeds, because an error would stop the replica.

use super::apply::check_name;
use super::command::Command;
use super::object::Referrer;
use super::outcome::Refusal;
use super::policy::{Labels, Required, Selector};
use super::request::{Request, SecretChange};
use crate::grant::Reference;
use crate::key::MAX_VERSION;

/// Longest [`Command::by`], in bytes.
const MAX_BY: usize = 255;
/// Maximum length of a secret or service name, in bytes.
const MAX_NAME: usize = 64;
/// Longest kind or id of a referrer, in bytes.
const MAX_REFERRER: usize = 255;
/// Maximum total size of an object's or a selector's labels, in bytes.
const MAX_LABELS: usize = 64 << 10;
/// Maximum number of references per service, and of secrets per referrer.
const MAX_LIST: usize = 1024;
/// Maximum number of payloads per re-sealing step.
pub(super) const MAX_RESEALED: usize = 1024;

type Fits = Result<(), Refusal>;

impl Command {
    /// Checks the command against the size limits.
    ///
    /// [`Cluster::apply`](super::Cluster::apply) refuses an oversized command, but by then it is in every log. Call
    /// this before proposing external input.
    ///
    /// # Errors
    ///
    /// Fails with [`Refusal::Invalid`], which names the limit.
    pub fn check(&self) -> Result<(), Refusal> {
        fits(self.by.len() <= MAX_BY, "the requester's name exceeds 255 bytes")?;
        match &self.request {
            Request::CreateSecret { secret, .. } => {
                name(&secret.name)?;
                labels(&secret.labels)?;
                selector(&secret.selector)
            }
            Request::UpdateSecret { change, .. } => match change {
                SecretChange::Labels(all) => labels(all),
                SecretChange::Selector(wanted) => selector(wanted),
                SecretChange::Dates(_) | SecretChange::Current(_) => Ok(()),
            },
            Request::CreateService { name: given, labels: all, references: wanted, .. } => {
                name(given)?;
                labels(all)?;
                references(wanted)
            }
            Request::UpdateService { labels: all, references: wanted, .. } => {
                labels(all)?;
                references(wanted)
            }
            Request::PutNode { labels: all, .. } | Request::CreateNode { labels: all, .. } => {
                labels(all)
            }
            Request::PutReferrer { referrer: found, secrets } => {
                fits(secrets.len() <= MAX_LIST, "the referrer has over 1024 secrets")?;
                referrer(found)
            }
            Request::RemoveReferrer { referrer: found } => referrer(found),
            Request::Reseal { payloads } => {
                fits(payloads.len() <= MAX_RESEALED, "the re-sealing step has over 1024 payloads")
            }
            // No node could decode a higher version.
            Request::SetLock { record, .. } => {
                fits(record.version() <= MAX_VERSION, "the lock record's version is too large")
            }
            // Their ids and names are short, or are validated against the state.
            _ => Ok(()),
        }
    }

    /// Takes the requester's name for an event, truncating it if necessary.
    pub(super) fn take_by(&mut self) -> String {
        let mut by = core::mem::take(&mut self.by);
        let end = (0..=MAX_BY.min(by.len())).rev().find(|end| by.is_char_boundary(*end));
        by.truncate(end.unwrap_or(0));
        by
    }
}

fn fits(fits: bool, text: &str) -> Fits {
    if fits { Ok(()) } else { Err(Refusal::invalid(text)) }
}

/// Refuses a long name in the words that `apply` has for any invalid one.
fn name(name: &str) -> Fits {
    if name.len() <= MAX_NAME { Ok(()) } else { check_name(name).map(drop) }
}

fn labels(labels: &Labels) -> Fits {
    pairs(labels.iter().map(|(key, value)| (key, value.len())))
}

fn selector(selector: &Selector) -> Fits {
    let all = |required: &Required| {
        pairs(required.iter().map(|(key, value)| (key, value.as_ref().map_or(0, String::len))))
    };
    all(&selector.services)?;
    all(&selector.nodes)
}

/// Checks keys, each with the length of its value.
fn pairs<'a>(all: impl Iterator<Item = (&'a String, usize)>) -> Fits {
    let mut len = 0_usize;
    for (key, value) in all {
        fits(!key.is_empty(), "a label has no key")?;
        len = len.saturating_add(key.len()).saturating_add(value);
    }
    fits(len <= MAX_LABELS, "the labels exceed 65536 bytes")
}

fn references(references: &[Reference]) -> Fits {
    fits(references.len() <= MAX_LIST, "the service has over 1024 secrets")?;
    let short = references.iter().all(|reference| reference.name.len() <= MAX_NAME);
    fits(short, "a secret's name exceeds 64 bytes")
}

fn referrer(Referrer { kind, id }: &Referrer) -> Fits {
    let fit = |part: &String| {
        (1..=MAX_REFERRER).contains(&part.len()) && !part.chars().any(char::is_control)
    };
    fits(
        fit(kind) && fit(id),
        "a referrer's kind and id must be 1 to 255 bytes long, without control characters",
    )
}

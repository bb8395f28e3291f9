//! How large commands may be: said once, for the state machine and for whoever proposes.
//!
//! A command that is too large is refused where it is applied. It is not an error to decode one, which
//! would stop a replica.

use super::command::Command;
use super::object::Referrer;
use super::outcome::Refusal;
use super::policy::{Labels, Required, Selector};
use super::request::{Request, SecretChange};
use crate::grant::Reference;
use crate::key::MAX_VERSION;

/// Longest [`Command::by`], in bytes.
const MAX_BY: usize = 255;
/// Longest name, in bytes: that of a secret or service.
const MAX_NAME: usize = 64;
/// Longest kind or id of a referrer, in bytes.
const MAX_REFERRER: usize = 255;
/// Largest sum of an object's labels, or of a selector's, in bytes.
const MAX_LABELS: usize = 64 << 10;
/// Most references of a service, and secrets of a referrer.
const MAX_LIST: usize = 1024;
/// Most payloads in one step of re-sealing.
pub(super) const MAX_RESEALED: usize = 1024;

type Fits = Result<(), Refusal>;

impl Command {
    /// Checks how large everything in the command is.
    ///
    /// [`Cluster::apply`](super::Cluster::apply) refuses what does not pass, but by then it is in every
    /// log: ask before you propose what comes from outside.
    ///
    /// # Errors
    ///
    /// [`Refusal::Invalid`], which names the bound.
    pub fn check(&self) -> Result<(), Refusal> {
        fits(self.by.len() <= MAX_BY, "who asks is said in 255 bytes at most")?;
        match &self.request {
            Request::CreateSecret { secret, .. } => {
                labels(&secret.labels)?;
                selector(&secret.selector)
            }
            Request::UpdateSecret { change, .. } => match change {
                SecretChange::Labels(all) => labels(all),
                SecretChange::Selector(wanted) => selector(wanted),
                SecretChange::Dates(_) | SecretChange::Current(_) => Ok(()),
            },
            Request::CreateService { labels: all, references: wanted, .. }
            | Request::UpdateService { labels: all, references: wanted, .. } => {
                labels(all)?;
                references(wanted)
            }
            Request::PutNode { labels: all, .. } => labels(all),
            Request::PutReferrer { referrer: found, secrets } => {
                fits(secrets.len() <= MAX_LIST, "a referrer has 1024 secrets at most")?;
                referrer(found)
            }
            Request::RemoveReferrer { referrer: found } => referrer(found),
            Request::Reseal { payloads } => fits(
                payloads.len() <= MAX_RESEALED,
                "a step of re-sealing has 1,024 payloads at most",
            ),
            // No node reads another one.
            Request::SetLock { record, .. } => {
                fits(record.version() <= MAX_VERSION, "a lock record's version is below 2^64 - 1")
            }
            // Their ids and names are short, or checked when they are compared with what there is.
            _ => Ok(()),
        }
    }

    /// Who asks, for an event: shortened if it is too long.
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
    fits(len <= MAX_LABELS, "labels have 65536 bytes at most")
}

fn references(references: &[Reference]) -> Fits {
    fits(references.len() <= MAX_LIST, "a service has 1024 secrets at most")?;
    let short = references.iter().all(|reference| reference.name.len() <= MAX_NAME);
    fits(short, "a secret's name has 64 bytes at most")
}

fn referrer(Referrer { kind, id }: &Referrer) -> Fits {
    let fit = |part: &String| {
        (1..=MAX_REFERRER).contains(&part.len()) && !part.chars().any(char::is_control)
    };
    fits(
        fit(kind) && fit(id),
        "a referrer's kind and id have 1 to 255 bytes, no control characters",
    )
}

//! The refusals of the first release that today's state machine does not make, or makes along with newer limits.

use crate::cluster::{Cluster, Labels, ObjectKind, Refusal, Request, SecretChange};
use crate::grant::Reference;
use crate::id::NodeId;

const MAX_LABELS: usize = 64 << 10;
const MAX_REFERRER: usize = 255;

type Allowed = Result<(), Refusal>;

/// Checks a request. One whose objects do not exist passes, because applying it refuses it.
pub(super) fn check(state: &Cluster, request: &Request) -> Allowed {
    match request {
        Request::CreateSecret { secret, .. } => check_labels(&secret.labels),
        Request::UpdateSecret { change: SecretChange::Labels(labels), .. }
        | Request::CreateService { labels, .. }
        | Request::PutNode { labels, .. } => check_labels(labels),
        Request::UpdateService { service, labels, references, .. } => {
            check_labels(labels)?;
            let Some(service) = state.service(service) else { return Ok(()) };
            check_policies(state, references, (&service.name, labels), None)
        }
        Request::RollbackService { service, .. } => {
            let Some(service) = state.service(service) else { return Ok(()) };
            let previous = service.previous.unwrap_or_default();
            check_policies(state, &previous, (&service.name, &service.labels), None)
        }
        Request::RefreshTask { task } => {
            let found =
                state.task(task).and_then(|task| task.node.zip(state.service(&task.service)));
            let Some((node, service)) = found else { return Ok(()) };
            check_policies(
                state,
                &service.references,
                (&service.name, &service.labels),
                Some(&node),
            )
        }
        Request::PutReferrer { referrer, .. } => {
            let fits = |part: &str| {
                (1..=MAX_REFERRER).contains(&part.len()) && !part.chars().any(char::is_control)
            };
            valid(
                fits(&referrer.kind) && fits(&referrer.id),
                "the referrer's kind or id is invalid",
            )
        }
        _ => Ok(()),
    }
}

fn valid(is_valid: bool, otherwise: &str) -> Allowed {
    if is_valid { Ok(()) } else { Err(Refusal::Invalid(otherwise.to_owned())) }
}

fn check_labels(labels: &Labels) -> Allowed {
    valid(!labels.contains_key(""), "a label has no key")?;
    let len: usize = labels.iter().map(|(key, value)| key.len() + value.len()).sum();
    valid(len <= MAX_LABELS, "the labels exceed 65536 bytes")
}

/// Refuses if a policy denies any of `references`, even one that the service or the task already has.
fn check_policies(
    state: &Cluster,
    references: &[Reference],
    (service, labels): (&str, &Labels),
    node: Option<&NodeId>,
) -> Allowed {
    let node = node.and_then(|node| state.node(node));
    for secret in references.iter().filter_map(|reference| state.secret(&reference.secret)) {
        let (kind, name) = match &node {
            _ if !secret.selector.allows_service(labels) => (ObjectKind::Service, service),
            Some(node) if !secret.selector.allows_node(&node.labels) => {
                (ObjectKind::Node, node.id.as_str())
            }
            _ => continue,
        };
        return Err(Refusal::Denied { secret: secret.name, kind, name: name.to_owned() });
    }
    Ok(())
}

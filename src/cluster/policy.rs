//! Labels, and the policies that select services and nodes by them.

use std::collections::BTreeMap;

use crate::wire::record;

/// Labels of an object. An update replaces them all.
pub type Labels = BTreeMap<String, String>;

/// Labels that an object must have. Each key maps to its required value, or to `None` for any value.
pub type Required = BTreeMap<String, Option<String>>;

/// An operator's policy that restricts a secret to services and nodes with certain labels.
///
/// Developers' grants are checked against it when they are made, and again when a task is assigned to a node.
/// Tightening a policy withdraws the secret from the nodes where it is no longer allowed.
///
/// The empty selector allows every service and node.
///
/// # Examples
///
/// ```
/// use nodeseal::cluster::{Labels, Selector};
///
/// let mut selector = Selector::default();
/// selector.nodes.insert("zone".to_owned(), Some("pci".to_owned()));
/// let labels = Labels::from([("zone".to_owned(), "pci".to_owned())]);
/// assert!(selector.allows_node(&labels) && !selector.allows_node(&Labels::new()));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub struct Selector {
    /// Labels that a service must have.
    pub services: Required,
    /// Labels that a node must have.
    pub nodes: Required,
}

record!(Selector { services, nodes });

impl Selector {
    /// Returns `true` if a service with `labels` may be granted the secret.
    #[must_use]
    pub fn allows_service(&self, labels: &Labels) -> bool {
        has(labels, &self.services)
    }

    /// Returns `true` if the secret may be on a node with `labels`.
    #[must_use]
    pub fn allows_node(&self, labels: &Labels) -> bool {
        has(labels, &self.nodes)
    }
}

/// Returns `true` if `labels` satisfies `required`.
pub(super) fn has(labels: &Labels, required: &Required) -> bool {
    required.iter().all(|(key, wanted)| {
        labels.get(key).is_some_and(|value| wanted.as_ref().is_none_or(|wanted| wanted == value))
    })
}

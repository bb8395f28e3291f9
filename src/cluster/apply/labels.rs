//! The audit events for nodes and for the labels of services.
//!
//! They follow a command's other events, because the audit file counts those to know where a replay continues.

use std::collections::BTreeSet;

use super::Applier;
use crate::audit::{Action, Event};
use crate::cluster::policy::Labels;
use crate::id::{NodeId, ServiceId};

/// Begins the detail of an event if the node has a new card.
pub(super) const CARD: &str = "card";

/// Describes a change, such as `card, labels: ssd, zone`. It omits the values, because the audit file is not sealed.
pub(super) fn difference(new_card: bool, before: &Labels, after: &Labels) -> Option<String> {
    let keys = before.keys().chain(after.keys()).filter(|key| before.get(*key) != after.get(*key));
    let keys = Vec::from_iter(keys.map(String::as_str).collect::<BTreeSet<_>>());
    let labels = (!keys.is_empty()).then(|| format!("labels: {}", keys.join(", ")));
    match labels {
        Some(labels) if new_card => Some(format!("{CARD}, {labels}")),
        None if new_card => Some(CARD.to_owned()),
        labels => labels,
    }
}

impl Applier<'_> {
    pub(super) fn tell_node(&mut self, action: Action, id: &NodeId, detail: Option<String>) {
        let event = Event { node: Some(id.clone()), detail, ..self.later_event(action) };
        self.later.push(event);
    }

    pub(super) fn tell_labels(&mut self, id: &ServiceId, detail: Option<String>) {
        if detail.is_some() {
            let event = self.later_event(Action::ServiceLabeled);
            self.later.push(Event { service: Some(id.clone()), detail, ..event });
        }
    }

    fn later_event(&self, action: Action) -> Event {
        Event { index: Some(self.index), by: self.by.clone(), ..Event::new(action, self.at) }
    }
}

//! The history of a node's passphrases and providers, which outlive its unlock keys.
//!
//! A line is written before its change, which may then fail. But only a method that exists is removed, and only one
//! that does not is added.

use std::collections::{BTreeMap, BTreeSet};

use crate::audit::{Action, Event};
use crate::time::Time;

pub(super) struct Methods {
    /// The lines about each method, with `true` for an addition.
    lines: BTreeMap<String, Vec<(Time, bool)>>,
    /// The methods in the key file.
    present: Vec<String>,
}

impl Methods {
    pub(super) const fn new(present: Vec<String>) -> Self {
        Self { lines: BTreeMap::new(), present }
    }

    pub(super) fn add(&mut self, event: &Event) {
        let detail =
            event.detail.as_deref().filter(|_| event.action == Action::UnlockMethodChanged);
        if let Some((verb, rest)) = detail.and_then(|detail| detail.split_once(' ')) {
            let name = rest.split_once([':', '(']).map_or(rest, |(name, _)| name.trim_end());
            self.lines.entry(name.to_owned()).or_default().push((event.time, verb == "add"));
        }
    }

    /// Returns the methods that may have opened the key file at `at`.
    pub(super) fn at(&self, at: Time) -> BTreeSet<&String> {
        let may_exist = |name: &&String| {
            let lines = || self.lines.get(*name).into_iter().flatten();
            let was_added = lines().rfind(|(time, _)| *time <= at).is_some_and(|(_, adds)| *adds);
            let next = lines().find(|(time, _)| *time > at);
            was_added || next.map_or(self.present.contains(name), |(_, adds)| !adds)
        };
        self.lines.keys().chain(&self.present).filter(may_exist).collect()
    }
}

//! Auditing the use of the recovery key, which is meant to stay offline.

use std::path::Path;
use std::sync::Once;

use nodeseal::audit::{Action, Event, Sink};
use nodeseal::time::Time;

use super::files::Files;
use super::session::current_user;
use crate::fail::Failure;

/// The detail of an `unlock` event with the recovery key.
const DETAIL: &str = "recovery key";

fn event() -> Event {
    let mut event = Event::new(Action::Unlocked, Time::now());
    (event.by, event.detail) = (current_user(), Some(DETAIL.to_owned()));
    event
}

/// Returns `true` if `event` records a use of the recovery key.
pub(super) fn is(event: &Event) -> bool {
    event.action == Action::Unlocked && event.detail.as_deref() == Some(DETAIL)
}

/// Records the use in the audit file.
pub(super) fn record(audit: &dyn Sink) {
    warn(audit.record(&event()).map_err(Failure::from));
}

/// Notes the use in a data directory whose audit file is not open. The next change records it.
pub(crate) fn note(dir: &Path) {
    // A reader may open the key file many times while it waits for a writer.
    static NOTED: Once = Once::new();
    NOTED.call_once(|| warn(Files::of(dir).attempts().note(&event())));
}

/// A full or read-only disk must not keep the last key from opening the store.
fn warn(recorded: Result<(), Failure>) {
    if let Err(failure) = recorded {
        tell!("could not record the use of the recovery key: {failure}");
    }
}

//! Auditing the use of the recovery key, which is meant to stay offline.

use std::path::Path;
use std::sync::Once;

use nodeseal::audit::{Action, Event, Sink};
use nodeseal::time::Time;

use super::attempts::{Attempts, RECOVERY_KEY};
use super::user::current_user;
use crate::fail::Failure;

fn event() -> Event {
    let mut event = Event::new(Action::Unlocked, Time::now());
    (event.by, event.detail) = (current_user(), Some(RECOVERY_KEY.to_owned()));
    event
}

/// Records the use in the audit file.
pub(super) fn record(audit: &dyn Sink) {
    warn(audit.record(&event()).map_err(Failure::from));
}

/// Like [`record`], but leaves a note in `dir` if the audit file fails.
pub(super) fn record_or_note(audit: &dyn Sink, dir: &Path) {
    if audit.record(&event()).is_err() {
        note(dir);
    }
}

/// Notes the use in a data directory whose audit file is not open. The next change records it.
pub(crate) fn note(dir: &Path) {
    // A reader may open the key file many times while it waits for a writer.
    static NOTED: Once = Once::new();
    NOTED.call_once(|| warn(Attempts::of(dir).note(&event())));
}

/// A full or read-only disk must not keep the last key from opening the store.
fn warn(recorded: Result<(), Failure>) {
    if let Err(failure) = recorded {
        tell!("could not record the use of the recovery key: {failure}");
    }
}

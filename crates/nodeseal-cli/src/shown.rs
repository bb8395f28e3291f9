//! Terminal-safe output. Names, labels and messages may contain control characters.

use core::fmt::Display;
use std::io::Write;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use nodeseal::console::{Shown, hide_keys};

use crate::fail::USAGE;

/// The maximum length of a message in characters, because some messages echo user input.
const MAX_MESSAGE: usize = 2000;

/// Escapes and truncates a message.
fn short(message: impl Display) -> String {
    let text = Shown(hide_keys(message)).to_string();
    match text.char_indices().nth(MAX_MESSAGE) {
        Some((at, _)) => format!("{} …", text.get(..at).unwrap_or_default()),
        None => text,
    }
}

/// Writes a message to standard error. A failure is ignored, because there is nowhere to report it.
pub(crate) fn tell(message: impl Display) {
    let _ = writeln!(std::io::stderr(), "nodeseal: {}", short(message));
}

/// Writes a usage error to standard error, escaping the arguments that it echoes.
pub(crate) fn usage(error: &clap::Error) -> ExitCode {
    let mut text = error.render().to_string();
    if let Some(ContextValue::Strings(missing)) = error.get(ContextKind::InvalidArg)
        && error.kind() == ErrorKind::MissingRequiredArgument
        && missing.iter().any(|argument| argument.starts_with("--data-dir"))
        // It creates a store, so it ignores the variable.
        && !text.contains("nodeseal restore")
    {
        text += "Set NODESEAL_DATA_DIR to omit --data-dir.\n";
    }
    for line in text.lines() {
        let _ = writeln!(std::io::stderr(), "{}", short(line));
    }
    ExitCode::from(USAGE)
}

/// Escapes the arguments that a usage error echoes. Once it is rendered, their line breaks look like its own.
pub(crate) fn escaped(mut error: clap::Error) -> clap::Error {
    let shown = |text: &dyn Display| Shown(text).to_string();
    let echoed = error.context().filter_map(|(kind, value)| match value {
        ContextValue::String(text) => Some((kind, ContextValue::String(shown(text)))),
        ContextValue::StyledStrs(tips) => Some((
            kind,
            ContextValue::StyledStrs(tips.iter().map(|tip| shown(tip).into()).collect()),
        )),
        _ => None,
    });
    for (kind, value) in echoed.collect::<Vec<_>>() {
        error.insert(kind, value);
    }
    error
}

/// Like `eprintln!`, for a message that may hold names, labels or paths.
macro_rules! tell {
    ($($message:tt)*) => { $crate::shown::tell(format_args!($($message)*)) };
}

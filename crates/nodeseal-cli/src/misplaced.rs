//! Secrets in arguments and variables, where they do not belong. No message repeats one.

use std::env;

use clap::ArgMatches;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use nodeseal::console::holds_key;

/// Returns `true` if the command would take a key from a variable as a path.
pub(crate) fn is_in_variable(matches: &ArgMatches) -> bool {
    let is_misplaced = |id: &str| {
        let mut values = matches.try_get_raw(id).ok().flatten().into_iter().flatten();
        matches.value_source(id) == Some(ValueSource::EnvVariable)
            && values.any(|value| holds_key(&value.to_string_lossy()))
    };
    matches.ids().any(|id| is_misplaced(id.as_str()))
        || matches.subcommand().is_some_and(|(_, inner)| is_in_variable(inner))
}

/// Replaces the argument that a usage error quotes with its position: a stray word may be a part of a payload.
pub(crate) fn unquoted(mut error: clap::Error) -> clap::Error {
    let kind = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => ContextKind::InvalidValue,
    };
    let Some(ContextValue::String(word)) = error.get(kind) else { return error };
    let is_option = word.strip_prefix('-').is_some_and(|name| {
        name.len() == 1
            || name.starts_with('-') && name.bytes().all(|it| it.is_ascii_lowercase() || it == b'-')
    });
    if word.is_empty() || is_option {
        return error;
    }
    let position = env::args_os().enumerate().rfind(|(_, arg)| *arg == **word);
    let shown = position.map_or_else(|| "…".to_owned(), |(at, _)| format!("<argument {at}>"));
    error.insert(kind, ContextValue::String(shown));
    // These tips repeat it.
    error.remove(ContextKind::Suggested);
    error
}

//! Secrets in arguments and variables, where they do not belong. No message repeats one.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::sync::LazyLock;

use clap::ArgMatches;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;

/// The variables that the command reads.
const VARIABLES: [&str; 3] =
    ["NODESEAL_DATA_DIR", "NODESEAL_METHODS_DIR", "NODESEAL_UNLOCK_KEY_FILE"];

/// Returns `true` if the text contains a key or a key share.
pub(crate) fn is_secret(text: &str) -> bool {
    text.contains("SWMKEY-") || ["NSRECOVERY-1-", "NSSHARE-1-"].iter().any(|name| has(text, name))
}

/// Searches for `name`, ignoring case, without copying what may be a secret.
fn has(text: &str, name: &str) -> bool {
    text.as_bytes().windows(name.len()).any(|at| at.eq_ignore_ascii_case(name.as_bytes()))
}

/// Returns `true` if the text looks like a key that was typed loosely, or without its prefix. It may be a real name.
fn may_be_secret(text: &str) -> bool {
    let bare = text.trim().trim_end_matches('=');
    let is_base64 = bare.len() == 43
        && bare.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte))
        && bare.bytes().filter(u8::is_ascii_uppercase).count() >= 7;
    let is_group =
        |group: &&str| group.len() == 4 && group.bytes().all(|it| it.is_ascii_hexdigit());
    is_base64
        || has(text, "SWMKEY-1-")
        || text.split(['-', ' ', '\n']).filter(is_group).count() >= 12
}

/// Returns `true` if the command would take a key from a variable as a path.
pub(crate) fn is_in_variable(matches: &ArgMatches) -> bool {
    let holds_key = |id: &str| {
        let mut values = matches.try_get_raw(id).ok().flatten().into_iter().flatten();
        matches.value_source(id) == Some(ValueSource::EnvVariable)
            && values.any(|value| is_secret(&value.to_string_lossy()))
    };
    matches.ids().any(|id| holds_key(id.as_str()))
        || matches.subcommand().is_some_and(|(_, inner)| is_in_variable(inner))
}

/// The arguments and variables that may be keys, by their length. Each argument may cause a message, so none must
/// scan them all.
static SUSPECTS: LazyLock<BTreeMap<usize, BTreeSet<String>>> = LazyLock::new(|| {
    let mut suspects = BTreeMap::<_, BTreeSet<_>>::new();
    for word in env::args_os().skip(1).chain(VARIABLES.iter().filter_map(env::var_os)) {
        let word = word.to_string_lossy();
        let value =
            word.split_once('=').filter(|_| word.starts_with("--")).map_or(&*word, |it| it.1);
        if may_be_secret(value) {
            suspects.entry(value.len()).or_default().insert(value.to_owned());
        }
    }
    suspects
});

/// Removes the arguments and variables that may be keys from a message.
pub(crate) fn hide(mut message: String) -> String {
    // The longest first, because one may contain another.
    for (len, words) in SUSPECTS.iter().rev() {
        let found = (0..message.len()).filter_map(|at| words.get(message.get(at..at + len)?));
        for word in found.collect::<BTreeSet<_>>() {
            message = message.replace(word, "(not shown: it may be a key)");
        }
    }
    message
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

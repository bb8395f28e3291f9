//! Keys in arguments and variables, where they do not belong. No message repeats one.

use core::fmt::Display;
use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::sync::LazyLock;

/// Returns `true` if an argument of this process holds a key. It is public for the CLI and the adapters.
#[must_use]
pub fn is_key_in_arguments() -> bool {
    env::args_os().any(|argument| holds_key(&argument.to_string_lossy()))
}

/// Returns `true` if the text contains a key or a key share. It is public for the CLI.
#[must_use]
pub fn holds_key(text: &str) -> bool {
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
        || holds_key(text)
        || has(text, "SWMKEY-1-")
        || text.split(['-', ' ', '\n']).filter(is_group).count() >= 12
}

/// The arguments and variables that may be keys, by their length. Each argument may cause a message, so none must
/// scan them all.
static SUSPECTS: LazyLock<BTreeMap<usize, BTreeSet<String>>> = LazyLock::new(|| {
    let mut suspects = BTreeMap::<_, BTreeSet<_>>::new();
    for word in env::args_os().skip(1).chain(env::vars_os().map(|(_, value)| value)) {
        let word = word.to_string_lossy();
        let value =
            word.split_once('=').filter(|_| word.starts_with("--")).map_or(&*word, |it| it.1);
        // A message may escape a line ending.
        let value = value.trim();
        if may_be_secret(value) {
            suspects.entry(value.len()).or_default().insert(value.to_owned());
        }
    }
    suspects
});

/// Returns `message` without the arguments and variables of this process that may be keys, also those that lack their prefix. Pass
/// each error through it before you print that, because an operator may have typed a key in place of a file's name.
///
/// # Examples
///
/// ```
/// # let error = "first.key: no such file";
/// eprintln!("error: {}", nodeseal::console::hide_keys(error));
/// ```
#[must_use]
pub fn hide_keys(message: impl Display) -> String {
    let mut message = message.to_string();
    // The longest first, because one may contain another.
    for (len, words) in SUSPECTS.iter().rev() {
        let found = (0..message.len()).filter_map(|at| words.get(message.get(at..at + len)?));
        for word in found.collect::<BTreeSet<_>>() {
            message = message.replace(word, "(not shown: it may be a key)");
        }
    }
    message
}

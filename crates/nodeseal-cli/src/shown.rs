//! Terminal-safe output. Names, labels and messages may contain control characters.

use core::fmt::{self, Display, Formatter, Write};
use std::io::Write as _;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::fail::USAGE;
use crate::misplaced;

/// Shows a text with its control characters escaped.
pub(crate) struct Shown<T>(pub(crate) T);

impl<T: Display> Display for Shown<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(Escaping(f), "{}", self.0)
    }
}

struct Escaping<'a, 'b>(&'a mut Formatter<'b>);

impl Write for Escaping<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|character| {
            if is_control(character) {
                write!(self.0, "{}", character.escape_default())
            } else {
                self.0.write_char(character)
            }
        })
    }
}

/// Returns `true` for control characters, line separators, bidirectional controls and invisible characters.
fn is_control(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{e0000}'..='\u{e007f}'
        )
}

/// Escapes the control characters that JSON serialization leaves unescaped.
pub(crate) fn in_json(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if character != '\n' && is_control(character) {
            for unit in character.encode_utf16(&mut [0; 2]) {
                // Writing to a string does not fail.
                let _ = write!(shown, "\\u{unit:04x}");
            }
        } else {
            shown.push(character);
        }
    }
    shown
}

/// The maximum length of a message in characters, because some messages echo user input.
const MAX_MESSAGE: usize = 2000;

/// Escapes and truncates a message.
fn short(message: impl Display) -> String {
    let text = Shown(misplaced::hide(message.to_string())).to_string();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_moves_the_cursor_is_escaped() {
        let text = "a\u{1b}[2Jb\nc\td\u{202e}e\u{9b}é日本\u{2028}";
        let shown = Shown(text).to_string();
        assert_eq!(shown, r"a\u{1b}[2Jb\nc\td\u{202e}e\u{9b}é日本\u{2028}");
    }
    #[test]
    fn json_stays_what_it_is() {
        let text = "a\u{9b}b\u{202e}c\u{e0001}\n\\";
        let json = in_json(&serde_json::to_string_pretty(&[text]).unwrap());
        assert_eq!(json, "[\n  \"a\\u009bb\\u202ec\\udb40\\udc01\\n\\\\\"\n]");
        assert_eq!(serde_json::from_str::<[String; 1]>(&json).unwrap(), [text]);
    }
}

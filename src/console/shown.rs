//! Terminal-safe text. Names, labels and messages may contain control characters.

use core::fmt::{self, Display, Formatter, Write};

/// A text that is displayed with its control characters escaped, so that it forges no line and steers no terminal. Letters and
/// accents of any script stay as they are.
///
/// # Examples
///
/// ```
/// use nodeseal::console::Shown;
///
/// assert_eq!(Shown("cle\u{301}\nok").to_string(), "cle\u{301}\\nok");
/// ```
#[derive(Debug, Clone, Copy)]
#[expect(clippy::exhaustive_structs, reason = "it only wraps the text")]
pub struct Shown<T>(pub T);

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

/// Escapes the control characters that JSON serialization leaves unescaped. It is public for the CLI and the adapters.
#[must_use]
pub fn in_json(text: &str) -> String {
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

//! The text of a saved file, and its reduction to ASCII.

use crate::crypto::stack::{SHALLOW, wiped};
use crate::secret::SecretBytes;

/// What stands in plain text for bytes that are not UTF-8, such as a quote or a no-break space in an 8-bit encoding,
/// or the byte order mark of big-endian UTF-32. It is white space, but it interrupts the digits of an unlock key.
pub(super) const MALFORMED: u8 = b'\t';

/// Returns the text of a file in UTF-8, and `true` if U+FFFD replaces malformed bytes in it. The file is in UTF-16 if
/// its byte order mark says so, and otherwise in UTF-8.
///
/// The caller limits `bytes`, because the buffer is three times as long.
///
/// # Examples
///
/// ```
/// let (text, is_malformed) = nodeseal::key::decode_saved(b"\xff\xfeo\0k\0");
/// assert_eq!((text.expose(), is_malformed), (&b"ok"[..], false));
/// ```
#[must_use]
pub fn decode_saved(bytes: &[u8]) -> (SecretBytes, bool) {
    wiped::<SHALLOW, _>(|| {
        let (mut decoder, mut text) = (encoding_rs::UTF_8.new_decoder(), SecretBytes::new());
        // With room for the worst case, one call decodes everything.
        text.resize(decoder.max_utf8_buffer_length(bytes.len()).unwrap_or_default());
        let (_, _, len, is_malformed) = decoder.decode_to_utf8(bytes, text.expose_mut(), true);
        text.resize(len);
        (text, is_malformed)
    })
}

/// Returns the text of a file as ASCII, with `\n` for every line ending, a space for other white space, `-` for dashes
/// and `?` for other characters. Invisible characters are dropped.
pub(crate) fn plain(bytes: &[u8]) -> SecretBytes {
    let (decoded, _) = decode_saved(bytes);
    let mut text = SecretBytes::with_capacity(bytes.len());
    let characters = str::from_utf8(decoded.expose()).unwrap_or_default().chars();
    // Without its NULs, ASCII is the same in UTF-32, and in UTF-16 that has no byte order mark.
    characters.filter(|it| *it != '\0').for_each(writer(&mut text));
    text
}

/// Returns the plain text with the escapes of a JSON string undone. Any other backslash stays.
pub(crate) fn unescaped(plain: &[u8]) -> SecretBytes {
    let mut text = SecretBytes::with_capacity(plain.len());
    for mut rest in plain.split_inclusive(|byte| *byte == b'\n') {
        // A line break would end the comment, and bring back a key that was given up.
        let is_comment = matches!(rest.trim_ascii(), [b'#' | b';', ..] | [b'/', b'/', ..]);
        let mut put = writer(&mut text);
        while let Some((&byte, after)) = rest.split_first() {
            let escaped = if byte == b'\\' && !is_comment { escape(after) } else { None };
            let (character, after) = escaped.unwrap_or((char::from(byte), after));
            put(character);
            rest = after;
        }
    }
    text
}

/// Decodes what follows a backslash, and returns the rest too.
fn escape(text: &[u8]) -> Option<(char, &[u8])> {
    let (letter, rest) = text.split_first()?;
    let character = match letter {
        b'"' | b'/' | b'\\' => char::from(*letter),
        b'n' | b'f' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'b' => '?',
        b'u' => {
            let ((digits, rest), mut code) = (rest.split_first_chunk::<4>()?, [0; 2]);
            base16ct::mixed::decode(digits, &mut code).ok()?;
            // An escaped control character does not make the file binary.
            let character = char::from_u32(u16::from_be_bytes(code).into())
                .filter(|it| it.is_whitespace() || !it.is_control());
            return Some((character.unwrap_or('?'), rest));
        }
        _ => return None,
    };
    Some((character, rest))
}

/// Returns a function that appends a character to `text` as ASCII.
fn writer(text: &mut SecretBytes) -> impl FnMut(char) {
    let mut after_return = false;
    move |character| {
        if !(after_return && character == '\n') {
            text.extend_from_slice(ascii(character).as_slice());
        }
        after_return = character == '\r';
    }
}

fn ascii(character: char) -> Option<u8> {
    Some(match character {
        '\n'..='\r' | '\u{85}' | '\u{2028}' | '\u{2029}' => b'\n',
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' => return None,
        '\u{2060}'..='\u{2069}' | '\u{feff}' => return None,
        '\u{2010}'..='\u{2015}' | '\u{2212}' => b'-',
        '\u{2018}'..='\u{201f}' | '«' | '»' => b'"',
        // The full-width forms of East Asian keyboards.
        '\u{ff01}'..='\u{ff5e}' => u8::try_from(u32::from(character) - 0xfee0).ok()?,
        char::REPLACEMENT_CHARACTER => MALFORMED,
        _ if character.is_whitespace() => b' ',
        _ => u8::try_from(character).ok().filter(u8::is_ascii).unwrap_or(b'?'),
    })
}

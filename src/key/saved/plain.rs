//! Text of any encoding and typography, reduced to ASCII.

use crate::secret::SecretBytes;

/// Returns `bytes` as ASCII, with `\n` for every line ending, a space for other white space, `-` for dashes and `?` for
/// other characters. Invisible characters are dropped.
pub(crate) fn plain(bytes: &[u8]) -> SecretBytes {
    let mut text = SecretBytes::with_capacity(bytes.len());
    let mut put = writer(&mut text);
    let (width, is_big_endian) = encoding(bytes);
    if width == 1 {
        for chunk in bytes.utf8_chunks() {
            chunk.valid().chars().for_each(&mut put);
            chunk.invalid().iter().copied().map(windows_1252).for_each(&mut put);
        }
    } else {
        let next = |code: u32, byte: &u8| code << 8 | u32::from(*byte);
        for unit in bytes.chunks_exact(width) {
            let unit = unit.iter();
            let code = if is_big_endian { unit.fold(0, next) } else { unit.rfold(0, next) };
            put(char::from_u32(code).unwrap_or('?'));
        }
    }
    drop(put);
    text
}

/// Returns the plain text with the escapes of a JSON string undone. Any other backslash stays.
pub(super) fn unescaped(plain: &[u8]) -> SecretBytes {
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

/// Returns the bytes per code unit, and `true` if they are big-endian.
fn encoding(bytes: &[u8]) -> (usize, bool) {
    // Without a byte order mark, the zeros of ASCII characters show it. Those at the end may be padding.
    let len = bytes.iter().rposition(|byte| *byte != 0).unwrap_or_default();
    let zeros = |at| bytes.iter().take(len).skip(at).step_by(4).filter(|byte| **byte == 0).count();
    let [a, b, c, d] = [0, 1, 2, 3].map(zeros);
    match bytes {
        [0xff, 0xfe, 0, 0, ..] => (4, false),
        [0xff, 0xfe, ..] => (2, false),
        [0xfe, 0xff, ..] => (2, true),
        _ if a + b + c + d <= len / 8 => (1, false),
        _ if a + b + c + d <= len / 2 + len / 8 => (2, a + c > b + d),
        _ => (4, a > d),
    }
}

/// Decodes a byte as far as [`ascii`] tells characters apart.
fn windows_1252(byte: u8) -> char {
    match byte {
        0x91..=0x94 => '"',
        0x96 | 0x97 => '-',
        0xa0.. => char::from(byte),
        _ => '?',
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
        _ if character.is_whitespace() => b' ',
        _ => u8::try_from(character).ok().filter(u8::is_ascii).unwrap_or(b'?'),
    })
}

//! One line: an event as JSON, its number first and its chain last.

use core::fmt::{self, Write as _};

use crate::audit::{Event, Value};
use crate::crypto::hmac;
use crate::secret::SecretKey;

/// Maximum line length in bytes, for both writing and reading.
pub(super) const MAX_LINE: usize = 16 << 10;
/// Maximum escaped length of a string, in bytes. Only two of an event's strings can exceed it, and its ids take less
/// than a kilobyte.
const MAX_TEXT: usize = MAX_LINE / 4;

/// Starts the fields that bind the preceding lines.
const FILE: &str = ",\"file\":";
const APPLIED: &str = ",\"applied\":[";
const SHA256: &[u8] = b"],\"sha256\":\"";
/// Before the chain.
const CHAIN: &[u8] = b",\"chain\":\"";
/// After it.
const END: &[u8] = b"\"}";

/// The summary of the preceding lines, stored in the first line of a file or under a new key.
#[derive(Clone)]
pub(super) struct Before {
    /// The number of the file that the line is in.
    pub(super) file: u64,
    pub(super) applied: Applied,
    /// SHA-256 of the file up to this line. For a file's first line: of the whole file before it.
    pub(super) sha256: [u8; 32],
}

/// The greatest index that an event has, and how many events have it; 0 and 0 before the first one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Applied {
    pub(super) index: u64,
    pub(super) events: u64,
}

impl Applied {
    pub(super) fn add(&mut self, index: Option<u64>) {
        let Some(index) = index.filter(|index| *index >= self.index) else { return };
        self.events = if index == self.index { self.events + 1 } else { 1 };
        self.index = index;
    }

    /// Returns the greatest index, if any event had one.
    pub(super) fn last_index(self) -> Option<u64> {
        (self.events > 0).then_some(self.index)
    }
}

/// Appends line `n` to `out`, chained to `last`, and returns its chain value.
pub(super) fn write(
    event: &Event,
    n: u64,
    before: Option<&Before>,
    key: &SecretKey,
    last: &[u8; 32],
    out: &mut Vec<u8>,
) -> [u8; 32] {
    let start = out.len();
    let mut text = String::with_capacity(256);
    // Writing to a string does not fail.
    let _ = fields(event, n, &mut text);
    if let Some(Before { file, applied: Applied { index, events }, .. }) = before {
        let _ = write!(text, "{FILE}{file}{APPLIED}{index},{events}");
    }
    out.extend_from_slice(text.as_bytes());
    if let Some(before) = before {
        out.extend_from_slice(SHA256);
        write_hex(&before.sha256, out);
        out.push(b'"');
    }
    let chain = hmac::code(key, &[last, out.get(start..).unwrap_or_default()]);
    out.extend_from_slice(CHAIN);
    write_hex(&chain, out);
    out.extend_from_slice(END);
    out.push(b'\n');
    chain
}

fn write_hex(bytes: &[u8; 32], out: &mut Vec<u8>) {
    out.extend_from_slice(base16ct::lower::encode(bytes, &mut [0; 64]).unwrap_or_default());
}

fn fields(event: &Event, n: u64, out: &mut String) -> fmt::Result {
    write!(out, "{{\"n\":{n},\"time\":\"{}\",\"action\":\"{}\"", event.time, event.action.name())?;
    for (name, value) in event.fields() {
        match value {
            Value::Number(number) => write!(out, ",\"{name}\":{number}")?,
            Value::Text(text) => {
                write!(out, ",\"{name}\":\"")?;
                escape(text, out)?;
                out.push('"');
            }
        }
    }
    Ok(())
}

/// Escapes a string per RFC 8259, plus DEL and other characters that a terminal may interpret. Truncates a long string
/// and appends the omitted length.
fn escape(text: &str, out: &mut String) -> fmt::Result {
    let full = out.len() + MAX_TEXT;
    for (at, c) in text.char_indices() {
        match c {
            _ if out.len() >= full => return write!(out, "… ({} more bytes)", text.len() - at),
            '"' | '\\' => out.extend(['\\', c]),
            c if c.is_control() => write!(out, "\\u{:04x}", u32::from(c))?,
            c => out.push(c),
        }
    }
    Ok(())
}

/// A parsed line. It is untrusted until it is authenticated, or bound by an authentic line.
pub(crate) struct Line<'a> {
    pub(super) n: u64,
    pub(super) time: &'a str,
    pub(super) action: &'a str,
    pub(crate) index: Option<u64>,
    pub(super) before: Option<Before>,
    pub(super) chain: [u8; 32],
    body: &'a [u8],
}

impl Line<'_> {
    /// Returns the line as a JSON object, without its code.
    pub(super) fn to_json(&self) -> String {
        format!("{}}}", String::from_utf8_lossy(self.body))
    }

    /// Returns the value of a field that is a name, an id or a number. No text can imitate one: its quotation marks are
    /// escaped.
    pub(crate) fn field<T: core::str::FromStr>(&self, name: &str) -> Option<T> {
        let text = core::str::from_utf8(self.body).ok()?;
        let (_, value) = text.split_once(&format!(",\"{name}\":"))?;
        let (value, end) = value.strip_prefix('"').map_or((value, ','), |text| (text, '"'));
        value.split(end).next()?.parse().ok()
    }

    /// Returns `true` if the line was written under `key` and chained to `last`.
    pub(super) fn is_authentic(&self, key: &SecretKey, last: &[u8; 32]) -> bool {
        hmac::is_code(key, &[last, self.body], &self.chain)
    }
}

/// Parses a line without its newline. Returns `None` if it is malformed.
pub(super) fn read(line: &[u8]) -> Option<Line<'_>> {
    let (body, chain) = split_hex(line.strip_suffix(END)?, CHAIN)?;
    let text = core::str::from_utf8(body).ok()?;
    // A restart's line 1 would vouch for a line 0 before it.
    let n = count(text.strip_prefix("{\"n\":")?).filter(|n| *n > 0)?;
    let (_, time) = text.split_once("\"time\":\"")?;
    let (time, rest) = time.split_once("\",\"action\":\"")?;
    let (action, fields) = rest.split_once('"')?;
    let index = fields.strip_prefix(",\"index\":").and_then(number);
    // Strings cannot imitate this field, because their quotation marks are escaped.
    let before = match body.strip_suffix(b"\"").and_then(|body| split_hex(body, SHA256)) {
        Some((body, sha256)) => Some(before(body, sha256)?),
        None => None,
    };
    Some(Line { n, time, action, index, before, chain, body })
}

fn before(body: &[u8], sha256: [u8; 32]) -> Option<Before> {
    let (_, file) = core::str::from_utf8(body).ok()?.rsplit_once(FILE)?;
    let (file, applied) = file.split_once(APPLIED)?;
    let (index, events) = applied.split_once(',')?;
    let applied = Applied { index: number(index)?, events: count(events)? };
    Some(Before { file: count(file)?, applied, sha256 })
}

/// Splits off 64 hexadecimal digits at the end and the `name` before them.
fn split_hex<'a>(text: &'a [u8], name: &[u8]) -> Option<(&'a [u8], [u8; 32])> {
    let (rest, digits) = text.split_last_chunk::<64>()?;
    let mut bytes = [0; 32];
    for (byte, pair) in bytes.iter_mut().zip(digits.chunks(2)) {
        *byte = pair.iter().try_fold(0u8, |byte, digit| match digit {
            b'0'..=b'9' => Some(byte << 4 | (digit - b'0')),
            b'a'..=b'f' => Some(byte << 4 | (digit - b'a' + 10)),
            _ => None,
        })?;
    }
    Some((rest.strip_suffix(name)?, bytes))
}

/// Returns the line number that an unauthenticated line claims.
pub(super) fn claims(line: &[u8]) -> Option<u64> {
    number(core::str::from_utf8(line.get(..32)?.strip_prefix(b"{\"n\":")?).ok()?)
}

/// Parses an untrusted counter, rejecting values that could overflow when incremented.
fn count(text: &str) -> Option<u64> {
    number(text).filter(|count| *count < 1 << 62)
}

fn number(text: &str) -> Option<u64> {
    let len = text.bytes().take_while(u8::is_ascii_digit).count();
    text.get(..len)?.parse().ok()
}

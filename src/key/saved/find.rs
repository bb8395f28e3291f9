//! The search for the text of a key among other text.

use super::plain::MALFORMED;
use crate::secret::SecretBytes;

/// The shape of one kind of text.
pub(super) struct Form {
    pub(super) name: &'static str,
    prefix: &'static [u8],
    /// The number of digits after the prefix.
    digits: usize,
    /// The digits are hexadecimal and have a checksum. Otherwise they are base64, and their case matters.
    pub(super) is_hex: bool,
}

pub(super) const UNLOCK: Form =
    Form { name: "an unlock key", prefix: b"SWMKEY-1-", digits: 43, is_hex: false };
pub(super) const RECOVERY: Form =
    Form { name: "a recovery key", prefix: b"NSRECOVERY-1-", digits: 72, is_hex: true };
pub(super) const SHARE: Form =
    Form { name: "a share of a recovery key", prefix: b"NSSHARE-1-", digits: 108, is_hex: true };

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// The prefix, with hardly any digits.
    Mention,
    Commented,
    Key,
}

pub(super) struct Found {
    /// The text for the strict parser.
    pub(super) text: SecretBytes,
    pub(super) rank: Rank,
}

impl Form {
    /// Returns whatever follows each occurrence of the prefix in plain text.
    pub(super) fn all<'a>(&'a self, text: &'a [u8]) -> impl Iterator<Item = Found> + 'a {
        let (mut is_indent, mut in_comment) = (true, false);
        (0..text.len()).filter_map(move |at| {
            let rest = text.get(at..)?;
            match rest {
                [b'\n', ..] => (is_indent, in_comment) = (true, false),
                [b' ' | MALFORMED, ..] => {}
                [b'#' | b';', ..] | [b'/', b'/', ..] if is_indent => in_comment = true,
                _ => is_indent = false,
            }
            Some(self.digits(self.after_prefix(rest)?, in_comment))
        })
    }

    /// Returns the rank of the best occurrence in plain text.
    pub(super) fn rank(&self, text: &[u8]) -> Option<Rank> {
        self.all(text).map(|one| one.rank).max()
    }

    fn after_prefix<'a>(&self, mut rest: &'a [u8]) -> Option<&'a [u8]> {
        for wanted in self.prefix.iter().filter(|byte| **byte != b'-') {
            let (first, after) = rest.split_first()?;
            if *wanted != if self.is_hex { first.to_ascii_uppercase() } else { *first } {
                return None;
            }
            let gap = after.iter().take_while(|byte| b" \n".contains(byte) || self.is_dash(**byte));
            rest = after.get(gap.count()..)?;
        }
        Some(rest)
    }

    /// Returns `true` for what may remain of a dash. U+2010 to U+2015 leave their low byte where they are not decoded.
    fn is_dash(&self, byte: u8) -> bool {
        // The other half of a malformed character may pass for a digit, which only a checksum would notice.
        matches!(byte, b'-' | 0x10..=0x15) || (self.is_hex && byte == MALFORMED)
    }

    /// Returns `true` for a digit, and for a misread one that the strict parser is to name.
    fn is_digit(&self, byte: u8) -> bool {
        // In UTF-16 that has no byte order mark, a Greek or Cyrillic lookalike is a false digit and a 3 or a 4.
        let others = if self.is_hex { &b"?"[..] } else { b"+/\x03\x04" };
        byte.is_ascii_alphanumeric() || others.contains(&byte)
    }

    /// Skips whatever may stand between two digits. Also returns the number of empty lines in it.
    fn after_gap<'a>(&self, mut rest: &'a [u8], in_comment: bool) -> (&'a [u8], usize) {
        let (mut empty_lines, mut is_empty) = (0, false);
        loop {
            rest = match rest {
                [b'\n', after @ ..] => {
                    empty_lines += usize::from(is_empty);
                    is_empty = true;
                    after
                }
                [b'#', ..] if !in_comment => {
                    is_empty = false;
                    let len = rest.iter().take_while(|byte| **byte != b'\n').count();
                    rest.get(len..).unwrap_or_default()
                }
                // Mail quotes with `>`. Shells continue a line with a backslash, and JSON may escape a slash.
                [b' ' | b'>' | b'#', after @ ..] => after,
                [b'\\', after @ ..] if matches!(after, [b'\n' | b'/', ..]) => after,
                [dash, after @ ..] if self.is_hex && self.is_dash(*dash) => after,
                _ => return (rest, empty_lines),
            };
        }
    }

    fn digits(&self, mut rest: &[u8], in_comment: bool) -> Found {
        let mut text = SecretBytes::with_capacity(self.prefix.len() + self.digits + 1);
        text.extend_from_slice(self.prefix);
        let (mut count, mut is_pieced) = (0, false);
        while count < self.digits {
            let (next, empty_lines) = self.after_gap(rest, in_comment);
            let Some((&digit, after)) = next.split_first() else { break };
            // Only a checksum can tell the rest of a key from the next paragraph.
            let ends = empty_lines > 0 && !(self.is_hex && digit.is_ascii_hexdigit());
            if ends || !self.is_digit(digit) {
                break;
            }
            is_pieced |= next.len() < rest.len();
            text.extend_from_slice(&[if self.is_hex { digit.to_ascii_lowercase() } else { digit }]);
            (rest, count) = (after, count + 1);
        }
        let is_whole = count == self.digits;
        if is_whole && is_pieced && !self.is_hex {
            // The last piece may be the first word of a sentence, after a key that is cut short.
            rest =
                rest.get(rest.iter().take_while(|byte| **byte == b' ').count()..).unwrap_or(rest);
        }
        // The strict parser refuses this character, and names the fault.
        match *rest {
            [extra, ..] if is_whole && extra != b'?' && self.is_digit(extra) => {
                text.extend_from_slice(&[extra]);
            }
            [odd @ (b'!'..=b'~' | MALFORMED), next, ..] if !is_whole && self.is_digit(next) => {
                text.extend_from_slice(&[odd]);
            }
            _ => {}
        }
        let first = text.expose().get(self.prefix.len()..).and_then(<[u8]>::first_chunk::<8>);
        let rank = match first {
            Some(first) if self.is_hex && !first.iter().all(u8::is_ascii_hexdigit) => Rank::Mention,
            None => Rank::Mention,
            Some(_) if in_comment => Rank::Commented,
            Some(_) => Rank::Key,
        };
        Found { text, rank }
    }
}

//! An invitation as a line of text, and the search for it among other text.

use std::io;

use base64ct::{Base64UrlUnpadded, Encoding};
use subtle::ConstantTimeEq;

use crate::crypto::verdict;
use crate::key::{plain, unescaped};
use crate::secret::SecretBytes;

/// Returns `bytes` as one line of ASCII: `name`, `-1:`, and unpadded base64url. `name` consists of letters and dashes.
///
/// [`find_invitation`] has an example.
#[must_use]
pub fn encode_invitation(name: &str, bytes: &[u8]) -> SecretBytes {
    let mut line = SecretBytes::from(prefix(name));
    let start = line.len();
    line.resize(start + Base64UrlUnpadded::encoded_len(bytes));
    // It has the room that it needs.
    let _ = Base64UrlUnpadded::encode(bytes, line.expose_mut().split_at_mut(start).1);
    line.extend_from_slice(b"\n");
    line
}

/// Finds a line of [`encode_invitation`] in a file as people save it. Like [a key](crate::UnlockKey::from_saved), it may be quoted,
/// wrapped, repeated, in JSON or amid other text, and a comment is ignored. The caller limits `saved`.
///
/// Words that follow the line look like a part of it. So `parse` gets the bytes up to the end of each word, and must take only
/// those that are whole, as by a checksum.
///
/// # Errors
///
/// Fails with `InvalidData` unless there is exactly one whole invitation. The error names the cause, and quotes nothing.
///
/// # Examples
///
/// ```
/// use nodeseal::console::{encode_invitation, find_invitation};
///
/// let line = encode_invitation("my-invitation", b"node 2, end");
/// let saved = [b"Welcome to m1\nINVITATION=", line.expose(), b"Connection closed\n"].concat();
/// let id = find_invitation("my-invitation", &saved, |bytes| bytes.strip_suffix(b", end").map(<[u8]>::to_vec))?;
/// assert_eq!(id, b"node 2");
/// # Ok::<(), std::io::Error>(())
/// ```
pub fn find_invitation<T>(
    name: &str,
    saved: &[u8],
    parse: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<T> {
    let text = plain(saved);
    let found = match find(name, text.expose(), &parse) {
        Err(why) if why != SEVERAL && text.expose().contains(&b'\\') => {
            find(name, unescaped(text.expose()).expose(), &parse)
        }
        found => found,
    };
    found.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}

const SEVERAL: &str = "the input has several invitations: pass only the one for this node";

fn prefix(name: &str) -> String {
    format!("{name}-1:")
}

fn find<T>(name: &str, text: &[u8], parse: impl Fn(&[u8]) -> Option<T>) -> Result<T, &'static str> {
    let (words, prefix) = (Words::of(text), prefix(name));
    let mut found = None::<(T, &[u8])>;
    for start in places(words.joined.expose(), prefix.as_bytes()) {
        let whole = words.digits_from(start).find_map(|digits| {
            let mut bytes = SecretBytes::from(vec![0; digits.len()]);
            Some((parse(Base64UrlUnpadded::decode(digits, bytes.expose_mut()).ok()?)?, digits))
        });
        match (&found, whole) {
            (Some((_, first)), Some((_, next))) if !verdict::public(first.ct_eq(next).into()) => {
                return Err(SEVERAL);
            }
            (_, whole) => found = found.or(whole),
        }
    }
    found.map(|(invitation, _)| invitation).ok_or_else(|| fault(name, text, words.joined.expose()))
}

/// Says why a text has no whole invitation. `joined` has its words outside of comments.
fn fault(name: &str, text: &[u8], joined: &[u8]) -> &'static str {
    let has_prefix = |text| places(text, prefix(name).as_bytes()).next().is_some();
    let is_version = |at: usize| matches!(joined.get(at..), Some([b'-', b'0'..=b'9', _, ..]));
    if text.trim_ascii().is_empty() {
        "the invitation is empty: check that the command that prints it has succeeded"
    } else if has_prefix(joined) {
        "the invitation is damaged or cut short: make it again"
    } else if has_prefix(text) {
        "the invitation is in a comment: remove the mark at the start of its line"
    } else if places(joined, name.as_bytes()).any(is_version) {
        "the invitation needs a later version of this program"
    } else {
        "the input has no invitation: check that the command that prints it has succeeded"
    }
}

/// Returns the position after each occurrence of `part`.
fn places<'a>(text: &'a [u8], part: &'a [u8]) -> impl Iterator<Item = usize> + 'a {
    (part.len()..=text.len()).filter(|end| text.get(..*end).is_some_and(|it| it.ends_with(part)))
}

/// The words of a text, without what separates them, and without its comments.
struct Words {
    joined: SecretBytes,
    /// The position after each word.
    ends: Vec<usize>,
}

impl Words {
    fn of(text: &[u8]) -> Self {
        let mut words = Self { joined: SecretBytes::with_capacity(text.len()), ends: Vec::new() };
        let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        for line in lines.filter(|line| !matches!(line, [b'#' | b';', ..] | [b'/', b'/', ..])) {
            // Mail quotes with `>`, and shells continue a line with a backslash.
            let line = line.strip_suffix(b"\\").unwrap_or(line);
            let all = line.split(|byte| byte.is_ascii_whitespace() || *byte == b'>');
            for word in all.filter(|word| !word.is_empty()) {
                words.joined.extend_from_slice(word);
                words.ends.push(words.joined.len());
            }
        }
        words
    }

    /// Returns the digits from `start` to the end of each word, and last to the first character that is no digit.
    fn digits_from(&self, start: usize) -> impl Iterator<Item = &[u8]> {
        let is_digit = |byte: &&u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
        let last = start + self.joined.expose().iter().skip(start).take_while(is_digit).count();
        let ends = self.ends.iter().copied().filter(move |end| start < *end && *end < last);
        ends.chain([last]).filter_map(move |end| self.joined.expose().get(start..end))
    }
}

//! The lenient reader for keys, shares and cards in files as people save them. It finds the text, and leaves the
//! verdict to the strict parsers.

use std::io::{ErrorKind, Read};

use base64ct::{Base64Unpadded, Encoding};
use subtle::ConstantTimeEq;

use super::{RecoveryCard, RecoveryKey, RecoveryShare, UnlockKey};
use crate::crypto::stack::{SHALLOW, wiped};
use crate::crypto::verdict;
use crate::error::{Error, KeyTextFault, RecoveryFault, Result, SavedFault};
use crate::secret::SecretBytes;

mod find;
mod plain;

use find::{Form, RECOVERY, Rank, SHARE, UNLOCK};
pub use plain::decode_saved;
pub(crate) use plain::{plain, unescaped};

/// The longest input of [`UnlockKey::from_saved`] and its counterparts, in bytes.
pub const MAX_SAVED: usize = 64 << 10;
/// The length of a card's bytes.
const CARD_LEN: usize = 1280;

impl UnlockKey {
    /// Reads the key from a file as people save it.
    ///
    /// The file may be in UTF-8, UTF-16, UTF-32 or an 8-bit encoding. The key may be quoted, wrapped, repeated, or
    /// surrounded by other text, such as the output of `docker swarm unlock-key`. A key in a line that begins with `#`,
    /// `;` or `//` is ignored.
    ///
    /// If that gives no key, the escapes of a JSON string, such as `\n` and `\u002B`, are undone once, and the search is
    /// repeated. So a key without escapes takes precedence. Comment lines keep their escapes.
    ///
    /// Only UTF-8, and UTF-16 with a byte order mark, are decoded. Other files are searched for ASCII, and NULs are
    /// ignored. So in UTF-32 and in UTF-16 without the mark, another character may be taken for a digit or a line
    /// ending. Save a file in UTF-8 if it has such characters in the key, directly after it, or in a line that comments
    /// out a key.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Saved`], or with [`Error::KeyText`] if the key is missing or malformed. No error reveals any
    /// of the text.
    ///
    /// # Security
    ///
    /// Every copy is wiped, but `bytes` is not. Unlike [`UnlockKey::from_text`], the search does not take constant
    /// time. An unlock key has no checksum, so a mistyped one is noticed only when it opens nothing.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::UnlockKey;
    ///
    /// let key = UnlockKey::generate()?;
    /// let file = format!("# production\r\nKEY=\"{}\"\r\n", *key.to_text());
    /// assert!(UnlockKey::from_saved(file.as_bytes())?.ct_eq(&key));
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    pub fn from_saved(bytes: &[u8]) -> Result<Self> {
        search(bytes, unlock_key)
    }

    /// Reads a file or a pipe to its end, and finds the key in it like [`UnlockKey::from_saved`].
    ///
    /// # Errors
    ///
    /// Fails like that call, or with [`Error::Stream`] if `reader` fails. It stops reading after [`MAX_SAVED`] bytes.
    ///
    /// # Security
    ///
    /// It leaves no copy of the key. A reader with a buffer keeps one, so pass a `File`, and neither a `BufReader` nor
    /// `Stdin`. On Unix, the file `/dev/stdin` is the standard input without a buffer.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::UnlockKey;
    ///
    /// # let (path, saved) = (tempfile::NamedTempFile::new()?, UnlockKey::generate()?);
    /// # std::fs::write(&path, saved.to_text())?;
    /// let key = UnlockKey::read_saved(std::fs::File::open(&path)?)?;
    /// # assert!(key.ct_eq(&saved));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn read_saved(reader: impl Read) -> Result<Self> {
        Self::from_saved(read_all(reader)?.expose())
    }
}

impl RecoveryKey {
    /// Reads the key from a file as people save it, like [`UnlockKey::from_saved`].
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Saved`], or with [`Error::Recovery`] if the key is missing or malformed.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::RecoveryKey;
    ///
    /// let text = RecoveryKey::generate()?.to_text();
    /// let file = format!("From the safe:\n  {}\n  {}\n", &text[..50], &text[50..]);
    /// assert_eq!(RecoveryKey::from_saved(file.as_bytes())?.to_text(), text);
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    pub fn from_saved(bytes: &[u8]) -> Result<Self> {
        search(bytes, recovery_key)
    }

    /// Reads the key from a file or a pipe, like [`UnlockKey::read_saved`], which has an example.
    ///
    /// # Errors
    ///
    /// Fails like [`RecoveryKey::from_saved`], or with [`Error::Stream`] if `reader` fails.
    pub fn read_saved(reader: impl Read) -> Result<Self> {
        Self::from_saved(read_all(reader)?.expose())
    }
}

impl RecoveryShare {
    /// Reads one or more shares from a file as people save it, like [`UnlockKey::from_saved`].
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Saved`], or with [`Error::Recovery`] if there is no share or one is malformed.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::key::{RecoveryKey, RecoveryShare};
    ///
    /// let key = RecoveryKey::generate()?;
    /// let shares = key.split(2, 2)?;
    /// let file = format!("Mine: {}\nYours: {}\n", *shares[0].to_text(), *shares[1].to_text());
    /// let shares = RecoveryShare::all_from_saved(file.as_bytes())?;
    /// assert_eq!(RecoveryKey::combine(&shares)?.to_text(), key.to_text());
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    pub fn all_from_saved(bytes: &[u8]) -> Result<Vec<Self>> {
        search(bytes, |text| read(text, &SHARE, Self::from_text))
    }
}

impl RecoveryCard {
    /// Reads the card from a file as people save it: its bytes, or their base64 or hexadecimal text. The text may have
    /// the encodings, quotes, escapes, comment lines and wrapping that [`UnlockKey::from_saved`] accepts.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Saved`], or with [`Error::Corrupted`] if there is no intact card.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::key::{RecoveryCard, RecoveryKey};
    ///
    /// let mut file = RecoveryKey::generate()?.card().to_bytes();
    /// file.extend_from_slice(b"\r\n");
    /// RecoveryCard::from_saved(file.expose())?;
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    pub fn from_saved(bytes: &[u8]) -> Result<Self> {
        in_text(bytes, |text| Self::find(bytes, text))
    }

    fn find(bytes: &[u8], text: &[u8]) -> Result<Self> {
        for bytes in [Some(bytes), bytes.strip_prefix("\u{feff}".as_bytes())].into_iter().flatten()
        {
            if let Some((card, rest)) = bytes.split_at_checked(CARD_LEN)
                && rest.trim_ascii().is_empty()
                && let Ok(card) = Self::from_bytes(card)
            {
                return Ok(card);
            }
        }
        let mut digits = SecretBytes::with_capacity(text.len());
        let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        // A line of base64 may begin with slashes.
        for line in lines.filter(|line| !matches!(line, [b'#' | b';' | b'-', ..])) {
            for piece in line.split(|byte| *byte <= b' ' || b"\"'`=>".contains(byte)) {
                digits.extend_from_slice(piece);
            }
        }
        let mut card = SecretBytes::new();
        card.resize(CARD_LEN);
        let is_decoded = wiped::<SHALLOW, _>(|| {
            base16ct::mixed::decode(digits.expose(), card.expose_mut()).is_ok()
                || Base64Unpadded::decode(digits.expose(), card.expose_mut()).is_ok()
        });
        match other_kind(text) {
            Some(fault) if !is_decoded => Err(Error::Saved(fault)),
            _ => Self::from_bytes(card.expose()),
        }
    }
}

/// The key in a file that may hold either kind. `Way::read_saved` and the command share it.
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "a derived one would count as public API")]
pub enum SavedKey {
    Unlock(UnlockKey),
    Recovery(RecoveryKey),
    /// The file has both, outside of comments.
    Both(UnlockKey, RecoveryKey),
}

#[doc(hidden)]
impl SavedKey {
    /// Looks for both kinds before it undoes escapes, so that an escaped key never competes with a plain one.
    ///
    /// # Errors
    ///
    /// Fails like `Way::read_saved`.
    pub fn find(bytes: &[u8]) -> Result<Self> {
        search(bytes, |text| match (unlock_key(text), recovery_key(text)) {
            (Ok(key), Ok(other)) if RECOVERY.rank(text) == Some(Rank::Key) => {
                Ok(Self::Both(key, other))
            }
            (Ok(key), _) => Ok(Self::Unlock(key)),
            (Err(Error::Saved(SavedFault::OtherKind(_))), key) | (_, key @ Ok(_)) => {
                key.map(Self::Recovery)
            }
            (Err(error), Err(_)) => Err(error),
        })
    }
}

/// Reads up to one byte too many. The buffer is fixed, because a vector that grows leaves copies behind.
///
/// It is public for the adapters.
#[doc(hidden)]
pub fn read_all(mut reader: impl Read) -> Result<SecretBytes> {
    let (mut bytes, mut len) = (SecretBytes::new(), 0);
    bytes.resize(MAX_SAVED + 1);
    while let Some(rest @ [_, ..]) = bytes.expose_mut().get_mut(len..) {
        match reader.read(rest) {
            Ok(0) => break,
            Ok(more) => len += more.min(rest.len()),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(Error::Stream(error)),
        }
    }
    bytes.resize(len);
    Ok(bytes)
}

/// Runs `find` on the plain text of a file, and again without its escapes if that has no key.
fn in_text<T>(bytes: &[u8], find: impl Fn(&[u8]) -> Result<T>) -> Result<T> {
    if bytes.len() > MAX_SAVED {
        return Err(Error::Saved(SavedFault::TooLong));
    }
    let text = plain(bytes);
    if text.expose().trim_ascii().is_empty() {
        return Err(Error::Saved(SavedFault::Empty));
    }
    match find(text.expose()) {
        found @ (Ok(_) | Err(Error::Saved(SavedFault::Several))) => found,
        Err(_) if text.expose().contains(&b'\\') => find(unescaped(text.expose()).expose()),
        refused => refused,
    }
}

/// Like [`in_text`], and names a card, which has no prefix to show what it is.
fn search<T>(bytes: &[u8], find: impl Fn(&[u8]) -> Result<T>) -> Result<T> {
    in_text(bytes, find).map_err(|error| match RecoveryCard::from_saved(bytes) {
        Ok(_) => Error::Saved(SavedFault::OtherKind(SavedFault::CARD)),
        Err(_) => error,
    })
}

fn unlock_key(text: &[u8]) -> Result<UnlockKey> {
    only(read(text, &UNLOCK, UnlockKey::from_text)?)
}

fn recovery_key(text: &[u8]) -> Result<RecoveryKey> {
    only(read(text, &RECOVERY, RecoveryKey::from_text)?)
}

/// Returns the distinct keys of one form, at least one.
fn read<T>(text: &[u8], form: &Form, parse: fn(&str) -> Result<T>) -> Result<Vec<T>> {
    /// A set has no more shares.
    const MOST: usize = 255;
    let mut found: Vec<_> = form.all(text).collect();
    // A title that names the prefix, or a key that is commented out, yields to a real key.
    let best = found.iter().map(|one| one.rank).max();
    found.retain(|one| Some(one.rank) == best);
    // With a checksum, a share or a recovery key is unmistakable even there.
    if best == Some(Rank::Commented) && !form.is_hex {
        return Err(Error::Saved(SavedFault::Commented));
    }
    if found.len() > MOST {
        return Err(Error::Saved(SavedFault::Several));
    }
    let mut keys = Vec::new();
    for (at, one) in found.iter().enumerate() {
        let own = one.text.expose();
        let mut earlier = found.iter().take(at).map(|other| other.text.expose());
        if !earlier.any(|other| verdict::public(other.ct_eq(own).into())) {
            // The plain text is ASCII.
            keys.push(parse(str::from_utf8(own).unwrap_or_default())?);
        }
    }
    if !keys.is_empty() {
        return Ok(keys);
    }
    let is_binary = text.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace());
    Err(match other_kind(text) {
        Some(fault) => Error::Saved(fault),
        None if is_binary => Error::Saved(SavedFault::NotText),
        None if form.is_hex => Error::Recovery(RecoveryFault::Name),
        None => Error::KeyText(KeyTextFault::Prefix),
    })
}

fn other_kind(text: &[u8]) -> Option<SavedFault> {
    // A title may name another prefix. Among equals, the last one wins.
    let found = [SHARE, RECOVERY, UNLOCK].into_iter().filter_map(|it| Some((it.rank(text)?, it)));
    found.max_by_key(|(rank, _)| *rank).map(|(_, form)| SavedFault::OtherKind(form.name))
}

fn only<T>(mut keys: Vec<T>) -> Result<T> {
    keys.pop().filter(|_| keys.is_empty()).ok_or(Error::Saved(SavedFault::Several))
}

//! The faults of a file that should hold a key, a share or a card.

use core::fmt;

/// The reason why a file as people save it yields no key, share or card.
///
/// # Examples
///
/// ```
/// use nodeseal::{Error, SavedFault, UnlockKey};
///
/// assert!(matches!(UnlockKey::from_saved(b"\r\n"), Err(Error::Saved(SavedFault::Empty))));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SavedFault {
    /// The file has nothing but white space, NULs, or bytes that are not text.
    Empty,
    /// The file has more than [`MAX_SAVED`](crate::key::MAX_SAVED) bytes.
    TooLong,
    /// The file is binary.
    NotText,
    /// The file holds different keys, or more than 255 of them.
    Several,
    /// The only unlock key is in a comment.
    Commented,
    /// The file holds another kind of secret, or a card, which the text names.
    OtherKind(&'static str),
}

impl SavedFault {
    pub(crate) const CARD: &str = "a recovery key's card";
}

impl fmt::Display for SavedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Empty => "the file is empty, or has no text",
            Self::TooLong => "the file is too long: the limit is 64 KiB",
            Self::NotText => "the file is not text, or has an unusual encoding: save it in UTF-8",
            Self::Several => "the file holds several keys: remove or comment out all but one",
            Self::Commented => "the only key is in a comment",
            Self::OtherKind(Self::CARD) => {
                "the file holds a recovery key's card, which is only for enrolling and opens nothing"
            }
            Self::OtherKind(kind) => {
                return write!(f, "the text has the wrong prefix: the file holds {kind}");
            }
        })
    }
}

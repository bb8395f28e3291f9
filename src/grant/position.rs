//! Incarnations and positions, which order a node's assignments.

use core::fmt;

use crate::wire::record;

/// The identifier of one lifetime of a cluster's state: a number and 16 random bytes.
///
/// A cluster that is restored from a backup, or forced to continue without a quorum, reverts to an earlier state and
/// earlier log indices. It needs the next incarnation (`Cluster::next_incarnation`), so that nodes treat its
/// assignments as newer. The random bytes distinguish two clusters restored from the same state. In a new cluster, the
/// number and the bytes are zero.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Incarnation {
    number: u64,
    id: [u8; 16],
}

record!(Incarnation { number, id });

impl Incarnation {
    #[cfg(any(feature = "cluster", all(test, feature = "delivery")))]
    pub(crate) const fn new(number: u64, id: [u8; 16]) -> Self {
        Self { number, id }
    }

    /// Returns the incarnation number.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-", self.number)?;
        self.id.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Parses the output of [`Display`](fmt::Display).
#[cfg(feature = "cluster")]
impl core::str::FromStr for Incarnation {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (number, hex) = text.split_once('-').ok_or(())?;
        let mut id = [0; 16];
        for (at, byte) in id.iter_mut().enumerate() {
            let digits = hex.get(2 * at..2 * at + 2).ok_or(())?;
            *byte = u8::from_str_radix(digits, 16).map_err(drop)?;
        }
        let read = Self { number: number.parse().map_err(drop)?, id };
        if read.to_string() == text { Ok(read) } else { Err(()) }
    }
}

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Incarnation({self})")
    }
}

/// The position of an assignment in a node's history. Assignments are ordered by incarnation, then by sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub struct Position {
    /// The cluster's incarnation.
    pub incarnation: Incarnation,
    /// Index of the last command that changed the node's assignment.
    pub sequence: u64,
}

record!(Position { incarnation, sequence });

impl Position {
    /// Returns the position of a command in an incarnation.
    #[must_use]
    pub const fn new(incarnation: Incarnation, sequence: u64) -> Self {
        Self { incarnation, sequence }
    }
}

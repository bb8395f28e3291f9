//! Decoding a single frame.

use core::ops::Range;

use super::block::BlockFile;
use super::proto::Fields;
use crate::error::{Error, Result};
use crate::length::wide;
use crate::secret::SecretBytes;

/// Length of the length word, in bytes.
pub(crate) const WORD: u64 = 8;
/// The longest record that is read, in bytes. Swarm's requests end at 1.5 MiB.
pub(super) const MAX_RECORD: u64 = 128 * 1024 * 1024;
/// An upper bound on the bytes that precede a record's data.
const MAX_HEAD: usize = 24;
/// The size of an atomic disk write, in bytes. A torn frame has a sector that stayed zero.
const SECTOR: u64 = 512;

/// The type of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RecordType {
    Metadata,
    Entry,
    State,
    Crc,
    Snapshot,
    /// A record of our own codec; etcd knows none of these.
    Own(u8),
    Other(u64),
}

impl RecordType {
    const fn of(number: u64) -> Self {
        match number {
            1 => Self::Metadata,
            2 => Self::Entry,
            3 => Self::State,
            4 => Self::Crc,
            5 => Self::Snapshot,
            #[expect(clippy::cast_possible_truncation, reason = "it is below 32")]
            own @ 16..32 => Self::Own(own as u8),
            other => Self::Other(other),
        }
    }

    /// Returns the number that is stored in a record.
    pub(crate) const fn number(self) -> u64 {
        match self {
            Self::Metadata => 1,
            Self::Entry => 2,
            Self::State => 3,
            Self::Crc => 4,
            Self::Snapshot => 5,
            Self::Own(own) => own as u64,
            Self::Other(other) => other,
        }
    }
}

/// A stored frame whose CRC has not been checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) kind: RecordType,
    /// The CRC that the record states.
    pub(crate) crc: u32,
    /// The range of the record's data in the buffer, or `None` if it has none.
    pub(crate) data: Option<Range<usize>>,
    /// Offset after the padding.
    pub(crate) end: u64,
    /// The length word's top byte is not what the length demands.
    pub(crate) odd_word: bool,
}

/// The contents at an offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Raw {
    /// A zero word or the end of the file.
    End,
    /// A length word or the beginning of a record that runs over the end of the file.
    Short(&'static str),
    /// Bytes that are no record.
    Bad(&'static str),
    /// A record.
    Frame(Frame),
}

/// Reads what is stored at `offset` into `body`.
///
/// # Errors
///
/// Returns any I/O error. Corruption is not an error here.
pub(crate) fn read_raw(
    file: &mut BlockFile<'_>,
    offset: u64,
    body: &mut SecretBytes,
) -> Result<Raw> {
    // Not `clear`, which wipes all the memory that the longest record so far has taken.
    body.resize(0);
    let rest = file.len().saturating_sub(offset);
    if rest == 0 {
        return Ok(Raw::End);
    }
    if rest < WORD {
        return Ok(Raw::Short("a length word that is cut off"));
    }
    let mut word = [0; 8];
    file.read(offset, &mut word)?;
    let word = u64::from_le_bytes(word);
    if word == 0 {
        return Ok(Raw::End);
    }
    let size = Size::of(word);
    // `size` is at most 2^56 + 7, `rest` at least the word.
    if size.frame() > rest - WORD {
        let mut head = [0; MAX_HEAD];
        return Ok(if begins(read_head(file, offset, &mut head)?, size.frame()) {
            Raw::Short("a record that runs over the end of the file")
        } else {
            Raw::Bad("a length that runs over the end of the file")
        });
    }
    read_sized(file, offset, &size, body)
}

/// Reads the record at `offset` by the length that it states itself, whatever its length word says.
///
/// # Errors
///
/// Fails like [`read_raw`].
pub(crate) fn read_stated(
    file: &mut BlockFile<'_>,
    offset: u64,
    body: &mut SecretBytes,
) -> Result<Raw> {
    body.resize(0);
    let rest = file.len().saturating_sub(offset).saturating_sub(WORD);
    let mut head = [0; MAX_HEAD];
    match stated(read_head(file, offset, &mut head)?) {
        Ok(Some(len)) if len <= MAX_RECORD && len.next_multiple_of(8) <= rest => {
            let size = Size { odd: true, ..Size::of(Size::for_record(len).0) };
            read_sized(file, offset, &size, body)
        }
        _ => Ok(Raw::Bad("a record that does not state its length")),
    }
}

/// Reads how a record begins, as far as its first sector goes.
fn read_head<'a>(
    file: &mut BlockFile<'_>,
    offset: u64,
    head: &'a mut [u8; MAX_HEAD],
) -> Result<&'a [u8]> {
    let from = offset.saturating_add(WORD);
    let there = (SECTOR - from % SECTOR).min(file.len().saturating_sub(from));
    let there = usize::try_from(there).unwrap_or(usize::MAX).min(MAX_HEAD);
    let head = head.get_mut(..there).unwrap_or_default();
    file.read(from, head)?;
    Ok(head)
}

fn read_sized(
    file: &mut BlockFile<'_>,
    offset: u64,
    size: &Size,
    body: &mut SecretBytes,
) -> Result<Raw> {
    if size.record > MAX_RECORD {
        return Ok(Raw::Bad("a record longer than any that is written"));
    }
    let end = offset + WORD + size.frame();
    let (Ok(whole), Ok(record)) = (usize::try_from(size.frame()), usize::try_from(size.record))
    else {
        return Ok(Raw::Bad("a record longer than this machine can hold"));
    };
    body.resize(whole);
    file.read(offset + WORD, body.expose_mut())?;
    let record = body.expose().get(..record).unwrap_or_default();
    Ok(match parse(record) {
        Ok((kind, crc, data)) => Raw::Frame(Frame { kind, crc, data, end, odd_word: size.odd }),
        Err(_) => Raw::Bad("a frame that holds no record"),
    })
}

/// Returns `true` if a frame of `len` bytes can begin with `head`, which may be cut off.
fn begins(head: &[u8], len: u64) -> bool {
    let fits = |stated: u64| stated.checked_next_multiple_of(8) == Some(len);
    stated(head).is_ok_and(|stated| stated.is_none_or(fits))
}

/// Returns the length of a record as its beginning states it: type, CRC, and data up to its end. `None` if `head` is cut
/// off before that.
fn stated(head: &[u8]) -> Result<Option<u64>> {
    let mut fields = Fields::of(head);
    let mut next = || fields.varint().ok();
    let [kind, _, crc, _, data, size] = [(); 6].map(|()| next());
    if [(kind, 8), (crc, 16), (data, 26)]
        .iter()
        .any(|(tag, due)| tag.is_some_and(|tag| tag != *due))
    {
        return Err(Error::corrupted("invalid record header"));
    }
    let behind = wide(head.len() - fields.left());
    Ok(size.map(|size| behind.saturating_add(size)))
}

/// A decoded length word.
pub(super) struct Size {
    record: u64,
    padding: u64,
    odd: bool,
}

impl Size {
    /// Returns the padding follows from the length; whether the word says the same is only noted.
    const fn of(word: u64) -> Self {
        let record = word & ((1 << 56) - 1);
        let padding = record.wrapping_neg() % 8;
        let top = if padding == 0 { 0 } else { 0x80 | padding };
        Self { record, padding, odd: word >> 56 != top }
    }

    const fn frame(&self) -> u64 {
        self.record + self.padding
    }

    /// Returns the word for a record of `len` bytes, and the padding after it.
    pub(super) const fn for_record(len: u64) -> (u64, u64) {
        let padding = len.wrapping_neg() % 8;
        let top = if padding == 0 { 0 } else { 0x80 | padding };
        (top << 56 | len, padding)
    }
}

/// Returns `true` if a frame can start with this word. The check is cheap, so a scan skips other
/// data quickly.
pub(crate) const fn plausible(word: u64, rest: u64) -> bool {
    let size = Size::of(word);
    // Type and CRC take four bytes at least.
    !size.odd && size.record >= 4 && size.record <= MAX_RECORD && size.frame() <= rest
}

/// A record's type, its CRC, and the range of its data.
type Parsed = (RecordType, u32, Option<Range<usize>>);

#[inline]
pub(super) fn parse(record: &[u8]) -> Result<Parsed> {
    parse_usual(record).map_or_else(|| parse_any(record), Ok)
}

/// Parses a record whose three fields are in order. A start does that twice for each entry, and this is faster.
#[inline]
fn parse_usual(record: &[u8]) -> Option<Parsed> {
    let [8, kind @ ..0x80, 16, rest @ ..] = record else { return None };
    let mut fields = Fields::of(rest);
    let crc = u32::try_from(fields.varint().ok()?).ok()?;
    let is_data = fields.varint().ok()? == 26 && fields.varint().ok()? == wide(fields.left());
    let data = record.len() - fields.left()..record.len();
    is_data.then(|| (RecordType::of(u64::from(*kind)), crc, Some(data)))
}

fn parse_any(record: &[u8]) -> Result<Parsed> {
    let (mut kind, mut crc, mut data) = (None, None, None);
    for field in Fields::of(record) {
        match field? {
            (1, value) => kind = Some(RecordType::of(value.uint()?)),
            (2, value) => {
                let value = u32::try_from(value.uint()?);
                crc = Some(value.map_err(|_| Error::corrupted("a CRC of more than 32 bits"))?);
            }
            (3, value) => {
                let bytes = value.bytes()?;
                // Derive the subslice's range from its address.
                let from = bytes.as_ptr().addr().saturating_sub(record.as_ptr().addr());
                data = Some(from..from.saturating_add(bytes.len()));
            }
            _ => {}
        }
    }
    match (kind, crc) {
        (Some(kind), Some(crc)) => Ok((kind, crc, data)),
        _ => Err(Error::corrupted("a record without a type or a CRC")),
    }
}

/// Returns `true` if a frame looks as if the disk had not finished it: it begins as one of its
/// length, and a whole sector of it is zero.
///
/// `body` is all after the length word, padding included; `offset` is the frame's.
pub(crate) fn torn(offset: u64, body: &[u8]) -> bool {
    let mut at = offset.saturating_add(WORD);
    let mut rest = body;
    let first = usize::try_from(SECTOR - at % SECTOR).unwrap_or(usize::MAX);
    let head = body.get(..first.min(MAX_HEAD)).unwrap_or(body);
    if !begins(head, wide(body.len())) {
        return false;
    }
    while !rest.is_empty() {
        let room = usize::try_from(SECTOR - at % SECTOR).unwrap_or(usize::MAX);
        let (chunk, later) = rest.split_at(room.min(rest.len()));
        if chunk.iter().all(|byte| *byte == 0) {
            return true;
        }
        at = at.saturating_add(wide(chunk.len()));
        rest = later;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_parsers_agree_after_any_changed_byte_or_cut() {
        let whole = [8, 16, 16, 0xff, 0xff, 0xff, 0xff, 0x0f, 26, 2, 8, 1];
        assert_eq!(parse_usual(&whole), Some((RecordType::Own(16), u32::MAX, Some(10..12))));
        for (at, byte) in (0..whole.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut record = whole;
            record[at] = byte;
            for record in (0..=record.len()).map(|len| &record[..len]) {
                assert_eq!(parse(record).ok(), parse_any(record).ok(), "{record:?}");
            }
        }
    }

    #[test]
    fn the_padding_follows_from_the_length() {
        for (word, frame, odd) in [
            (0x0000_0000_0000_0010, 16, false),
            (0x8500_0000_0000_0003, 8, false),
            (0x0000_0000_0000_0003, 8, true),
            (0x8400_0000_0000_0003, 8, true),
            (0xc500_0000_0000_0003, 8, true),
        ] {
            let size = Size::of(word);
            assert_eq!((size.frame(), size.odd), (frame, odd), "{word:x}");
        }
    }

    #[test]
    fn a_record_needs_type_and_crc() {
        let record = [0x08, 2, 0x10, 5, 0x1a, 2, 7, 8];
        assert_eq!(parse(&record).unwrap(), (RecordType::Entry, 5, Some(6..8)));
        assert!(parse(&record[..2]).is_err());
        assert!(parse(&record[2..]).is_err());
        assert!(parse(&record[..7]).is_err());
    }

    #[test]
    fn a_record_that_states_any_length_is_judged() {
        let mut head = vec![8, 2, 16, 1, 26];
        head.extend([0xff; 9]);
        head.push(1);
        assert_eq!(stated(&head).unwrap(), Some(u64::MAX));
        assert!(!begins(&head, 1024));
    }

    #[test]
    fn a_zero_sector_is_a_torn_write() {
        let begun = |len, head: [u8; 7]| {
            let mut body = vec![1; len];
            body[..7].copy_from_slice(&head);
            body
        };
        let mut body = begun(1024, [8, 2, 16, 1, 26, 0xf9, 7]);
        assert!(!torn(0, &body));
        // Sectors begin at multiples of 512 of the file, not of the body.
        body[8..520].fill(0);
        assert!(!torn(0, &body));
        body[504..1016].fill(0);
        assert!(torn(0, &body));
        // The last chunk may be short.
        let mut body = begun(600, [8, 2, 16, 1, 26, 0xd1, 4]);
        body[504..].fill(0);
        assert!(torn(0, &body));
        // The length word says another length than the record.
        body[5] = 0xd9;
        assert!(!torn(0, &body));
    }
}

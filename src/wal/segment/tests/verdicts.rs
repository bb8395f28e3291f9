//! Tests of the reader's exact verdict on each kind of corruption, and of where it resumes.

use super::*;

/// Returns a segment of `count` frames of 264 bytes, and their offsets. Their length words begin
/// with a zero byte.
fn frames(count: u8) -> (Vec<u8>, Vec<usize>) {
    let records: Vec<_> = (1..=count).map(|n| vec![n; 245]).collect();
    let (bytes, offsets) = segment(&records);
    (bytes, offsets.into_iter().map(|offset| offset.try_into().unwrap()).collect())
}

/// Returns the last record that is read.
fn last_record(bytes: &[u8]) -> Record {
    let file = Bytes::new(bytes);
    let mut reader = SegmentReader::new(&file, Path::new("x"), true, Some(0)).unwrap();
    let items = core::iter::from_fn(|| reader.next().unwrap());
    let records = items.filter_map(|item| match item {
        SegmentItem::Record(record) => Some(record),
        _ => None,
    });
    records.last().unwrap()
}

#[test]
fn corruption_without_a_zero_sector_is_no_torn_write() {
    let (bytes, at) = frames(1);
    let mut altered = bytes.clone();
    altered[at[0] + 100] ^= 0x40;
    assert_eq!(last_record(&altered).check, Check::Unfollowed);
    let mut garbled = bytes;
    garbled[at[0] + 8] = 0xff;
    assert_eq!(read(&garbled, true).tail, Tail::Corrupted("a frame that holds no record"));
}

#[test]
fn a_record_without_data_keeps_its_type() {
    let (mut bytes, _) = frames(0);
    bytes[9] = 2;
    assert_eq!(last_record(&bytes).kind, RecordType::Entry);
}

#[test]
fn a_record_survives_an_altered_length_word() {
    let (mut bytes, at) = frames(1);
    bytes[at[0] + 3] = 1;
    let record = last_record(&bytes);
    assert_eq!((record.offset, record.check, record.odd_word), (wide(at[0]), Check::Good, true));
}

#[test]
fn reading_resumes_at_the_first_frame_after_zeros() {
    let (mut bytes, at) = frames(16);
    bytes[at[13] - 264..at[13]].fill(0);
    let outcome = read(&bytes, true);
    assert_eq!(outcome.damages, [(wide(at[12]), wide(at[13]))]);
    assert_eq!(outcome.tail, Tail::Clean);
}

#[test]
fn reading_does_not_resume_at_a_frame_that_its_successor_contradicts() {
    let (mut bytes, at) = frames(6);
    bytes[at[1]..at[2]].fill(0xff);
    bytes[at[3] + 100] ^= 0x40;
    assert_eq!(read(&bytes, false).damages, [(wide(at[1]), wide(at[3]))]);
}

#[test]
fn a_single_frame_after_zeros_is_garbage_that_looks_like_a_frame() {
    for (kind, frame) in [(2, true), (99, false)] {
        let (mut bytes, at) = frames(3);
        bytes[at[1]..at[2]].fill(0);
        bytes[at[2] + 9] = kind;
        assert_eq!(read(&bytes, true).tail, Tail::Garbage { at: wide(at[2]) + 1, frame });
    }
}

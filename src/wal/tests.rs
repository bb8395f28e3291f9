//! Tests of reading and writing single frames, blocks and integers at their limits.

use std::io;
use std::path::Path;

use super::block::BlockFile;
use super::frame::{Frame, MAX_RECORD, Raw, plausible, read_raw, read_stated, torn};
use super::proto::Fields;
use super::*;
use crate::error::ErrorKind;
use crate::fs::{File, Fs, SimFs};
use crate::length::wide;
use crate::secret::SecretBytes;

#[cfg(feature = "swarm")]
mod etcd_logs;

fn path() -> &'static Path {
    Path::new("/segment")
}

fn file_of(bytes: &[u8]) -> (SimFs, Box<dyn File>) {
    let disk = SimFs::new();
    disk.write_file(path(), bytes).unwrap();
    let file = disk.open_write(path()).unwrap();
    (disk, file)
}

fn raw(file: &dyn File, offset: u64) -> Raw {
    read_raw(&mut BlockFile::new(file, path()).unwrap(), offset, &mut SecretBytes::new()).unwrap()
}

/// The type and a CRC of five bytes, which fill the first word of a record.
const BEGUN: [u8; 8] = [8, 2, 16, 0x81, 0x81, 0x81, 0x81, 1];

#[test]
fn a_frame_beyond_the_end_of_the_file_is_judged_by_its_first_sector() {
    let short = Raw::Short("a record that runs over the end of the file");
    let bad = Raw::Bad("a length that runs over the end of the file");
    // The zeros after `BEGUN` are an unwritten sector only if one begins there.
    for (offset, expected) in [(496, short), (488, bad.clone()), (504, bad)] {
        let bytes = [&vec![0; offset][..], &4096_u64.to_le_bytes(), &BEGUN, &[0; 64]].concat();
        assert_eq!(raw(&*file_of(&bytes).1, wide(offset)), expected, "{offset}");
    }
    assert_eq!(raw(&*file_of(&[0; 8]).1, 0), Raw::End);
    assert_eq!(raw(&*file_of(&[0; 7]).1, 0), Raw::Short("a length word that is cut off"));
}

#[test]
fn a_write_may_be_torn_within_the_head_of_a_record() {
    let body = [&BEGUN[..], &[0; 1024]].concat();
    assert_eq!([488, 496, 504].map(|offset| torn(offset, &body)), [false, true, false]);
}

/// A long file that holds one length word and zeros.
#[derive(Debug)]
struct Sparse(u64);

impl File for Sparse {
    fn drop_cache(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(1 << 40)
    }
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        assert_eq!(offset, 0, "the record is not read");
        buf[..8].copy_from_slice(&self.0.to_le_bytes());
        Ok(8)
    }
    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn sync(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[test]
fn a_record_above_the_limit_is_not_read() {
    let refused = Raw::Bad("a record longer than any that is written");
    assert_eq!(raw(&Sparse(MAX_RECORD + 8), 0), refused);
}

#[test]
fn a_record_is_read_by_its_own_length_if_the_file_holds_it() {
    let bytes = [&[0xff; 8][..], &[8, 2, 16, 5, 26, 2, 7, 8]].concat();
    let stated = |bytes| {
        let (_disk, file) = file_of(bytes);
        read_stated(&mut BlockFile::new(&*file, path()).unwrap(), 0, &mut SecretBytes::new())
    };
    let frame =
        Frame { kind: RecordType::Entry, crc: 5, data: Some(6..8), end: 16, odd_word: true };
    assert_eq!(stated(&bytes).unwrap(), Raw::Frame(frame));
    assert!(matches!(stated(&bytes[..15]).unwrap(), Raw::Bad(_)));
}

#[test]
fn a_scan_considers_only_words_that_a_writer_could_have_written() {
    for (word, rest, expected) in [
        (0x8400_0000_0000_0004, 8, true),
        (0x8400_0000_0000_0004, 7, false),
        (0x0000_0000_0000_0004, 8, false),
        (0x8500_0000_0000_0003, 8, false),
        (MAX_RECORD, u64::MAX, true),
        (MAX_RECORD + 8, u64::MAX, false),
    ] {
        assert_eq!(plausible(word, rest), expected, "{word:x}, {rest}");
    }
}

#[test]
fn small_reads_share_one_block() {
    let mut bytes = [0; 100];
    bytes[21] = 7;
    let (disk, file) = file_of(&bytes);
    let mut blocks = BlockFile::new(&*file, path()).unwrap();
    let before = disk.operations();
    assert_eq!(blocks.find_nonzero(3).unwrap(), Some(21));
    assert_eq!(blocks.find_nonzero(22).unwrap(), None);
    let mut read = [0; 3];
    blocks.read(20, &mut read).unwrap();
    assert_eq!((read, disk.operations() - before), ([0, 7, 0], 1));
}

#[test]
fn an_interrupted_read_is_repeated_and_a_failed_one_is_not() {
    for (kind, expected) in
        [(io::ErrorKind::Interrupted, Ok(())), (io::ErrorKind::Other, Err(ErrorKind::Io))]
    {
        let (disk, file) = file_of(&[1; 8]);
        let mut blocks = BlockFile::new(&*file, path()).unwrap();
        disk.fail_at(0, kind);
        assert_eq!(blocks.read(0, &mut [0; 8]).map_err(|error| error.kind()), expected);
    }
}

#[test]
fn protobuf_integers_and_field_numbers_stay_in_range() {
    let varint = |last| Fields::of(&[&[0xff; 9][..], &[last]].concat()).varint().ok();
    assert_eq!([0, 1, 2].map(varint), [Some(u64::MAX >> 1), Some(u64::MAX), None]);
    let number = |message: &[u8]| Fields::of(message).next().unwrap().ok().map(|field| field.0);
    assert_eq!(number(&[0, 0]), None);
    assert_eq!(number(&[0xf8, 0xff, 0xff, 0xff, 0x0f, 0]), Some((1 << 29) - 1));
    assert_eq!(number(&[0x80, 0x80, 0x80, 0x80, 0x10, 0]), None);
}

/// Returns an appender for an empty segment of `allocated` zeros.
fn appender(allocated: u64) -> (SimFs, Appender) {
    let (disk, file) = file_of(&[]);
    file.set_len(allocated).unwrap();
    (disk, Appender::new(file.into(), path().into(), (0, allocated), 0))
}

#[test]
fn an_append_that_leaves_the_reserve_is_a_single_write() {
    for len in [64, 256 << 10] {
        let (disk, mut out) = appender(wide(len) + RESERVE);
        let before = disk.operations();
        out.append(&Frames::over(vec![1; len], 0), 16 << 20, Use::Entries).unwrap();
        assert_eq!(disk.operations() - before, 1, "{len}");
    }
}

#[test]
fn space_is_prepared_ahead_only_of_appends_below_256_kib() {
    for (len, ahead) in [((256 << 10) - 8, 256 << 10), (256 << 10, RESERVE)] {
        let (_disk, mut out) = appender(0);
        out.append(&Frames::over(vec![1; len], 0), 16 << 20, Use::Entries).unwrap();
        assert_eq!(out.file().len().unwrap(), wide(len) + ahead);
    }
}

#[test]
fn only_a_full_disk_allows_more_appends_after_a_failed_one() {
    for (kind, full) in [(io::ErrorKind::StorageFull, true), (io::ErrorKind::Other, false)] {
        let (disk, mut out) = appender(2 * RESERVE);
        disk.fail_at(0, kind);
        let failed = out.append(&Frames::over(vec![1; 64], 0), 16 << 20, Use::Entries).unwrap_err();
        assert_eq!(matches!(failed, Unwritten::Full(_)), full, "{failed:?}");
    }
}

//! The input of `seal_open`. It names its lengths, so that a hundred bytes reach the loops for long messages.
//!
//! ```text
//! kind · kernel · flags · alignment · count · damage 4 · 4 × length 3 · key 32 · nonce 24 · pattern
//! ```

use crate::reference::Key;
use crate::take;

/// Bytes without a period. Their number is prime, so that no two blocks nearby are equal.
const IRREGULAR: &[u8; 37] = b"\x9e7y\xb9\x7fJ|\x15\xf3\x9c\xc0`\\\xed\xc84\x10\x82'k\xf3\xa2rQ\xf8lj\x11\xd0\xc1\x8e\x95'g\xf0\xb1S";

/// The calls that are compared.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Secretbox,
    Poly1305,
    Records,
    Entries,
    Values,
    Cells,
    Stream,
}

pub struct Shape<'a> {
    pub kind: Kind,
    pub kernel: u8,
    /// The reference seals, under the input's nonce. Otherwise the library does, and draws its own.
    pub is_given: bool,
    pub key: Key,
    pub nonce: [u8; 24],
    alignment: usize,
    count: usize,
    /// The number of bytes after which a batch gets no further message. Few inputs allow many, because they are slow.
    room: usize,
    damage: usize,
    /// The lengths that the messages take in turn.
    lengths: Vec<usize>,
    /// The bytes that each message repeats.
    pattern: &'a [u8],
}

impl<'a> Shape<'a> {
    #[must_use]
    pub fn parse(mut data: &'a [u8]) -> Self {
        use Kind::{Cells, Entries, Poly1305, Records, Secretbox, Stream, Values};

        let [kind, kernel, flags, alignment, count] = take(&mut data);
        let damage = u32::from_le_bytes(take(&mut data)) as usize;
        let lengths = [(); 4].map(|()| length(take(&mut data)));
        let kinds = [Secretbox, Poly1305, Records, Entries, Values, Cells, Stream];
        // The cheapest kinds get the most inputs.
        let kind = *kinds.get(usize::from(kind % 32)).unwrap_or(&kinds[usize::from(kind % 2)]);
        // libFuzzer shortens inputs, and a key of zeros would hide every fault of Poly1305. So the missing bytes are
        // either irregular, or a key of 1 and a text of ones, whose sums are close to their carries.
        let has_ones = matches!(kind, Poly1305) == (flags & 8 == 0);
        let (mask, pattern): (&[u8], &[u8]) =
            if has_ones { (&[1], &[255]) } else { (IRREGULAR, IRREGULAR) };
        let mut mask = mask.iter();
        Self {
            kind,
            kernel,
            is_given: flags & 4 != 0,
            key: take::<32>(&mut data).map(|byte| byte ^ mask.next().unwrap_or(&0)),
            nonce: take(&mut data),
            alignment: usize::from(alignment % 64),
            count: usize::from(if count <= 40 { count.max(1) } else { 1 + count % 4 }),
            room: if flags >> 4 == 10 { 300 << 10 } else { 8 << 10 },
            damage,
            lengths: lengths[..=usize::from(flags & 3)].to_vec(),
            pattern: if data.is_empty() { pattern } else { data },
        }
    }

    /// Returns an input with `count` messages, which take one to four `lengths` in turn.
    #[must_use]
    pub fn seed(kind: Kind, kernel: u8, count: u8, lengths: &[usize]) -> Vec<u8> {
        let flags = lengths.len() as u8 - 1 + 4 * u8::from(matches!(kind, Kind::Secretbox));
        let mut seed = vec![kind as u8, kernel, flags, 0, count, 0, 0, 0, 0];
        for len in lengths.iter().cycle().take(4) {
            let mut spellings = (0..=255).map(|class| [class, *len as u8, (len >> 8) as u8]);
            seed.extend(
                spellings.find(|it| length(*it) == *len).expect("a length that inputs have"),
            );
        }
        let pattern = if matches!(kind, Kind::Poly1305) { &[255; 37] } else { IRREGULAR };
        [&seed[..], &[0; 56], pattern].concat()
    }

    /// Returns at least one message, and at most `most`. Each begins elsewhere in the pattern.
    #[must_use]
    pub fn messages(&self, most: usize) -> Vec<Vec<u8>> {
        let (mut all, mut bytes) = (Vec::new(), 0);
        while all.len() < self.count.min(most) && bytes < self.room {
            let (start, len) = (all.len(), self.lengths[all.len() % self.lengths.len()]);
            let repeated = self.pattern.repeat((start + len).div_ceil(self.pattern.len()));
            all.push(repeated[start..start + len].to_vec());
            bytes += len;
        }
        all
    }

    /// Returns the name of a row, whose length moves the end of the AAD.
    #[must_use]
    pub fn row(&self, number: usize) -> &[u8] {
        &self.key[..(self.alignment + number) % 33]
    }

    /// Flips one bit in one of `sealed`, and returns which one that is.
    pub fn damage(&self, sealed: &mut [Vec<u8>]) -> usize {
        let number = (self.damage >> 24) % sealed.len();
        let bit = (self.damage & 0xff_ffff) % (8 * sealed[number].len());
        *sealed[number].iter_mut().nth_back(bit / 8).expect("inside") ^= 1 << (bit % 8);
        number
    }

    /// Lets `call` change `buffers` at the input's alignment. The sanitizer guards their ends, and zeros their starts.
    pub fn in_place<T>(
        &self,
        buffers: &mut [Vec<u8>],
        call: impl FnOnce(Vec<&mut [u8]>) -> T,
    ) -> T {
        let before = &[0; 64][..self.alignment];
        let mut moved: Vec<_> = buffers.iter().map(|it| [before, it].concat()).collect();
        let result = call(moved.iter_mut().map(|it| &mut it[before.len()..]).collect());
        for (buffer, moved) in buffers.iter_mut().zip(&moved) {
            buffer.copy_from_slice(moved.strip_prefix(before).expect("nothing before it changes"));
        }
        result
    }
}

/// Decodes a length of up to 260 KiB. Long messages are slow, so few classes have them.
fn length([class, low, high]: [u8; 3]) -> usize {
    let len = usize::from(u16::from_le_bytes([low, high]));
    match class {
        // Paths change at the ends of blocks.
        64..=95 => len % 5 * 16,
        96..=199 => (len % 32 * 32 + len / 32 % 3).saturating_sub(1),
        200..=231 => len % 2048,
        232..=239 => len % 8192,
        240 => len,
        // One kernel authenticates in pieces of 128 KiB.
        241 if high >= 0xe0 => (128 << 10 << (high >> 4 & 1)) + len % 4096,
        241 => (64 << 10) + len % 4096,
        _ => len % 512,
    }
}

//! Every kernel seals the same bytes as RustCrypto's crates, opens theirs, and refuses them with one wrong bit.
//!
//! `shape` describes the input. Keys are derived only once: `log_layout` and the parsers' targets check the rest.
#![no_main]

use std::io::{Cursor, Read, Write};
use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use nodeseal::keyring::Keyspace;
use nodeseal::seal::{Era, LogId, RECORD_OVERHEAD};
use nodeseal::secret::{SecretBytes, SecretKey};
use nodeseal::{DataKeys, Result, UnlockKey, fuzzing, hazmat};
use nodeseal_fuzz::fixed::{self, ACTIVE, KEYSPACE_ID};
use nodeseal_fuzz::reference::{self, HEADER, Key, Place, StreamFacts, prefixed};
use nodeseal_fuzz::shape::{Kind, Shape};
use poly1305::Poly1305;
use poly1305::universal_hash::KeyInit;
use salsa20::cipher::consts::U10;
use sha2::{Digest, Sha256};

const ERA: Era = Era::term(1);
const TABLE: &str = "secrets";
const LOG: &str = "raft@m1";

/// The plain bytes before a format's nonce, and its key.
struct Format(Vec<u8>, Key);

struct Keys {
    keyspace: Keyspace,
    data: DataKeys,
    record: Format,
    cell: Format,
    value: Format,
    entry: Format,
}

static KEYS: LazyLock<Keys> = LazyLock::new(|| {
    // With new keys in each process, a failure might not repeat.
    let stored = include_bytes!("../../tests/data/releases/5043cca3/data-keys/keys");
    let key = UnlockKey::from_key(SecretKey::init(|key| key.fill(2)));
    let data = DataKeys::unlock(stored, "prod", &key).unwrap();
    let [value, entry] = fuzzing::sealing_keys(&data).unwrap();
    let entry = salsa20::hsalsa::<U10>(entry.into(), Sha256::digest("raft")[..16].into());
    let head = |format: u8| [&[format], &reference::dek_id(&ACTIVE)[..]].concat();
    Keys {
        keyspace: fixed::keyspace(),
        record: Format(
            head(1),
            reference::record_key(&ACTIVE, Place { index: 0, era: 1, prev: 1 }),
        ),
        cell: Format(head(3), reference::cell_key(&ACTIVE, &KEYSPACE_ID)),
        value: Format(data.seal(TABLE, "", b"").unwrap()[..16].to_vec(), *value),
        entry: Format(data.seal_entry(LOG, 0, b"").unwrap()[..16].to_vec(), entry.into()),
        data,
    }
});

fuzz_target!(|data: &[u8]| {
    let shape = Shape::parse(data);
    let compare = match shape.kind {
        Kind::Secretbox => secretbox,
        Kind::Poly1305 => tags,
        Kind::Records => records,
        Kind::Entries => entries,
        Kind::Values => values,
        Kind::Cells => cells,
        Kind::Stream => stream,
    };
    fuzzing::on_kernel(shape.kernel, || compare(&shape));
});

fn secretbox(shape: &Shape<'_>) {
    let (key, nonce) = (SecretKey::init(|key| *key = shape.key), &shape.nonce);
    let mut plain = shape.messages(1).remove(0);
    if shape.is_given {
        // The message becomes the ciphertext, which is what Poly1305 reads.
        hazmat::secretbox_seal(&key, nonce, &mut plain);
    }
    let mut sealed = [[&[0; 16], &plain[..]].concat()];
    shape.in_place(&mut sealed, |mut all| {
        let (tag, text) = all[0].split_first_chunk_mut().unwrap();
        *tag = hazmat::secretbox_seal(&key, nonce, text);
    });
    assert!(sealed[0] == reference::secretbox(&shape.key, nonce, &plain));

    let opens = |mut all: Vec<&mut [u8]>| {
        let (tag, text) = all[0].split_first_chunk_mut().unwrap();
        hazmat::secretbox_open(&key, nonce, tag, text).is_ok()
    };
    let mut copy = sealed.clone();
    assert!(shape.in_place(&mut copy, opens) && copy[0][16..] == plain);
    shape.damage(&mut sealed);
    let mut copy = sealed.clone();
    assert!(!shape.in_place(&mut copy, opens) && copy == sealed);
}

fn tags(shape: &Shape<'_>) {
    let mut keys = [shape.key; 8];
    for (lane, key) in keys.iter_mut().enumerate() {
        key[4 * lane] ^= shape.nonce[lane] ^ lane as u8;
    }
    shape.in_place(&mut shape.messages(8), |texts| {
        let texts: Vec<_> = texts.iter().map(|text| &**text).collect();
        let tags = fuzzing::poly1305_abreast(&keys, &texts);
        for ((key, text), tag) in keys.iter().zip(&texts).zip(tags) {
            assert!(tag[..] == Poly1305::new(key.into()).compute_unpadded(text)[..]);
        }
        assert!(fuzzing::poly1305(&keys[0], texts[0]) == [tags[0]; 2]);
    });
}

impl Format {
    /// Returns the reference's sealed messages, which `theirs` makes from a number and bytes that begin with a nonce.
    /// Unless the input gives that nonce, it is the one that `ours` drew, and the results must be equal.
    fn seal(
        &self,
        (shape, count): (&Shape<'_>, usize),
        ours: impl FnOnce() -> Vec<Vec<u8>>,
        theirs: impl Fn(usize, &[u8]) -> Vec<u8>,
    ) -> Vec<Vec<u8>> {
        let ours = (!shape.is_given).then(ours);
        let nonce = |n: usize| ours.as_ref().map_or(&shape.nonce[..], |it| &it[n][self.0.len()..]);
        let sealed: Vec<_> =
            (0..count).map(|n| [&self.0[..], &theirs(n, nonce(n))].concat()).collect();
        // The input does not repeat a nonce that was drawn, so a failure must show it.
        let is_equal = ours.as_ref().is_none_or(|ours| *ours == sealed);
        assert!(is_equal, "{}, nonce {:x?}", hazmat::kernel(), &nonce(0)[..24]);
        sealed
    }

    fn seal_log(
        &self,
        shape: &Shape<'_>,
        plain: &[Vec<u8>],
        ours: impl FnOnce() -> Vec<Vec<u8>>,
    ) -> Vec<Vec<u8>> {
        self.seal((shape, plain.len()), ours, |n, nonce| {
            let nonce =
                reference::nonce(nonce.first_chunk().unwrap(), first_index(shape) + n as u64);
            [&nonce[..16], &reference::secretbox(&self.1, &nonce, &plain[n])].concat()
        })
    }

    /// Compares rows, whose AAD has `context` before their name.
    fn compare_rows(
        &self,
        (shape, plain): (&Shape<'_>, &[Vec<u8>]),
        context: &[&[u8]],
        seal: impl FnOnce() -> Vec<Vec<u8>>,
        open: impl Fn(&[u8], &[u8]) -> Result<SecretBytes>,
    ) {
        let mut sealed = self.seal((shape, plain.len()), seal, |n, nonce| {
            let aad = prefixed(&[context, &[shape.row(n)]].concat());
            reference::xchacha(&self.1, nonce.first_chunk().unwrap(), &aad, &plain[n])
        });
        for (n, sealed) in sealed.iter().enumerate() {
            assert!(open(shape.row(n), sealed).unwrap().expose() == plain[n]);
        }
        let bad = shape.damage(&mut sealed);
        assert!(open(shape.row(bad), &sealed[bad]).is_err());
    }
}

/// Returns the end of the input's nonce as an index that has room for a batch.
fn first_index(shape: &Shape<'_>) -> u64 {
    u64::from_le_bytes(*shape.nonce.last_chunk().unwrap()).clamp(1, u64::MAX - 256)
}

fn records(shape: &Shape<'_>) {
    let (log, plain) = (KEYS.keyspace.log(), shape.messages(usize::MAX));
    let after = LogId::new(first_index(shape) - 1, ERA);
    let ids = || (first_index(shape)..).map(|index| LogId::new(index, ERA));
    let mut sealed = KEYS.record.seal_log(shape, &plain, || {
        let mut all: Vec<_> =
            plain.iter().map(|it| [&[0; RECORD_OVERHEAD], &it[..]].concat()).collect();
        let in_flight =
            shape.in_place(&mut all, |all| match &mut Vec::from_iter(ids().zip(all))[..] {
                [(id, record)] => log.seal_in_place(*id, ERA, record),
                batch => log.seal_batch(after, batch),
            });
        in_flight.unwrap().durable();
        all
    });

    let refused = |all: Vec<&mut [u8]>| match &mut Vec::from_iter(ids().zip(all))[..] {
        [(id, record)] => log.open_in_place(*id, ERA, record).err().map(|_| 0),
        batch => log.open_batch(after, batch).err().map(|(number, _)| number),
    };
    let are_open =
        |all: &[Vec<u8>]| all.iter().zip(&plain).all(|(it, plain)| it[RECORD_OVERHEAD..] == *plain);
    let mut copy = sealed.clone();
    assert!(shape.in_place(&mut copy, refused).is_none() && are_open(&copy));
    let bad = shape.damage(&mut sealed);
    let mut copy = sealed.clone();
    assert_eq!(shape.in_place(&mut copy, refused), Some(bad));
    assert!(are_open(&copy[..bad]) && copy[bad] == sealed[bad]);
}

fn entries(shape: &Shape<'_>) {
    let (keys, plain, first) = (&KEYS.data, shape.messages(usize::MAX), first_index(shape));
    let mut sealed = KEYS.entry.seal_log(shape, &plain, || {
        let sealed = keys.seal_entries(LOG, (first..).zip(&plain)).unwrap();
        sealed.iter().map(|(_, entry)| entry.to_vec()).collect()
    });
    let opened = keys.open_entries(LOG, (first..).zip(&sealed)).unwrap();
    assert!(opened.iter().map(|(_, entry)| entry).eq(&plain));
    shape.damage(&mut sealed);
    assert!(keys.open_entries(LOG, (first..).zip(&sealed)).is_err());
}

fn values(shape: &Shape<'_>) {
    // Values share no lanes, so a longer batch would show nothing more.
    let (keys, plain) = (&KEYS.data, shape.messages(4));
    let seal = || match &plain[..] {
        [value] => vec![keys.seal(TABLE, shape.row(0), value).unwrap()],
        batch => keys.seal_values(TABLE, (0..).map(|n| shape.row(n)).zip(batch)).unwrap(),
    };
    let open = |row: &[u8], sealed: &[u8]| keys.open(TABLE, row, sealed);
    KEYS.value.compare_rows((shape, &plain), &[&KEYS.value.0, TABLE.as_bytes()], seal, open);
}

fn cells(shape: &Shape<'_>) {
    let (cells, plain) = (KEYS.keyspace.cells(), shape.messages(1));
    let seal = || {
        let cell = cells.seal(TABLE, shape.row(0), &plain[0]).unwrap();
        let sealed = vec![cell.bytes().to_vec()];
        cell.durable();
        sealed
    };
    let open = |row: &[u8], sealed: &[u8]| cells.open(TABLE, row, sealed);
    KEYS.cell.compare_rows((shape, &plain), &[TABLE.as_bytes()], seal, open);
}

fn stream(shape: &Shape<'_>) {
    let (streams, plain) = (KEYS.keyspace.streams(), shape.messages(1).remove(0));
    let mut sealed = [Vec::new()];
    if shape.is_given {
        let (len, chunk_size) = (plain.len() as u64, 1024 + u32::from(shape.nonce[23]));
        let facts =
            StreamFacts { content: shape.key, index: 1, era: 1, len, chunk_size, meta: Vec::new() };
        sealed[0] = reference::stream_header(&ACTIVE, "s", &shape.nonce, &facts.encode());
        sealed[0].extend(facts.seal(&plain, shape.nonce.first_chunk().unwrap()));
    } else {
        let mut writer = streams.create("s", Cursor::new(&mut sealed[0])).unwrap();
        writer.write_all(&plain).unwrap();
        writer.finish(LogId::new(1, ERA), b"").unwrap().1.durable();
        let header = reference::open_stream_header(&[ACTIVE], "s", &sealed[0]).unwrap();
        assert!(StreamFacts::parse(&header).unwrap().open(&sealed[0][HEADER..]).unwrap() == plain);
    }
    let mut opened = Vec::new();
    streams.open("s", Cursor::new(&sealed[0])).unwrap().read_to_end(&mut opened).unwrap();
    assert!(opened == plain);
    shape.damage(&mut sealed);
    assert!(streams.open("s", Cursor::new(&sealed[0])).and_then(|mut it| it.verify()).is_err());
}

//! `DataKeys` values, one at a time and in batches, beside dryoc, `chacha20poly1305` and two of ring's ciphers.
//! Then cells, a state machine's rows and streams, beside dryoc's values, and values from many positions of the stack.
//! An argument names the kernel, such as `avx2`.
//!
//! Every side builds its AAD, draws its nonces from the system and allocates its output. No peer wipes that output.

use std::hint::black_box;
use std::sync::Arc;
use std::time::Instant;

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};
use dryoc::classic::crypto_aead_xchacha20poly1305_ietf as dryocs;
use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::seal::SealedCell;
use nodeseal::{DataKeys, Identity, Keyring, Protector, UnlockKey, hazmat};
use ring::aead::{AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};

const TABLE: &str = "secrets";
const ROW: &[u8] = b"db-password";
const STREAM: &str = "state@m1";
const SIZES: [usize; 5] = [64, 256, 1 << 10, 4 << 10, 64 << 10];
/// The number of values in a turn, and in a batch.
const BATCH: usize = 32;
const ROUNDS: usize = 301;

fn aad() -> Vec<u8> {
    [TABLE.as_bytes(), b"\0", black_box(ROW)].concat()
}

/// Returns `nonce · ciphertext · tag`.
fn seal<const N: usize, T: AsRef<[u8]>>(
    value: &[u8],
    encrypt: impl Fn([u8; N], &mut [u8]) -> T,
) -> Vec<u8> {
    let (mut nonce, mut sealed) = ([0; N], Vec::with_capacity(N + value.len() + 16));
    dryoc::rng::copy_randombytes(&mut nonce);
    sealed.extend_from_slice(&nonce);
    sealed.extend_from_slice(value);
    let tag = encrypt(nonce, &mut sealed[N..]);
    sealed.extend_from_slice(tag.as_ref());
    sealed
}

fn open<const N: usize>(
    sealed: &[u8],
    decrypt: impl Fn([u8; N], &mut [u8], [u8; 16]) -> bool,
) -> Vec<u8> {
    let (nonce, rest) = sealed.split_first_chunk().expect("a nonce");
    let (text, tag) = rest.split_last_chunk().expect("a tag");
    let mut value = text.to_vec();
    assert!(decrypt(*nonce, &mut value, *tag));
    value
}

fn dryoc_seal(value: &[u8]) -> Vec<u8> {
    let encrypt = dryocs::crypto_aead_xchacha20poly1305_ietf_encrypt_detached_inplace;
    seal(value, |nonce, text| {
        let mut tag = [0; 16];
        encrypt(text, &mut tag, Some(&aad()), &nonce, &[1; 32]).expect("sealed");
        tag
    })
}

fn dryoc_open(sealed: &[u8]) -> Vec<u8> {
    let decrypt = dryocs::crypto_aead_xchacha20poly1305_ietf_decrypt_detached_inplace;
    open(sealed, |nonce, text, tag| decrypt(text, &tag, Some(&aad()), &nonce, &[1; 32]).is_ok())
}

fn ring_seal(key: &LessSafeKey, value: &[u8]) -> Vec<u8> {
    seal(value, |nonce, text| {
        let nonce = Nonce::assume_unique_for_key(nonce);
        key.seal_in_place_separate_tag(nonce, Aad::from(aad()), text).expect("sealed")
    })
}

fn ring_open(key: &LessSafeKey, sealed: &[u8]) -> Vec<u8> {
    open(sealed, |nonce, text, tag| {
        let nonce = Nonce::assume_unique_for_key(nonce);
        key.open_in_place_separate_tag(nonce, Aad::from(aad()), tag.into(), text, 0..).is_ok()
    })
}

/// Returns a turn of single calls. Like a batch, it keeps all results until its end.
fn turn<T>(call: impl Fn() -> T) -> impl Fn() {
    move || drop(black_box([(); BATCH].map(|()| call())))
}

/// Returns the time for one value of a turn, in µs.
fn time(turn: &dyn Fn()) -> f64 {
    // Wakes the vector units, and fills the caches.
    turn();
    let begun = Instant::now();
    turn();
    begun.elapsed().as_secs_f64() * 1e6 / BATCH as f64
}

fn median(figures: impl Iterator<Item = f64>) -> f64 {
    let mut all = Vec::from_iter(figures);
    let middle = all.len() / 2;
    *all.select_nth_unstable_by(middle, f64::total_cmp).1
}

/// Prints the first side's median time for a value, and the median ratio of each other side's time to it.
fn compare(path: &str, size: usize, sides: &[&dyn Fn()]) {
    let round = |_| sides.iter().map(|side| time(side)).collect();
    let rounds: Vec<Vec<_>> = (0..ROUNDS).map(round).collect();
    print!("| {path} | {size} | {:.2} |", median(rounds.iter().map(|times| times[0])));
    for side in 1..sides.len() {
        print!(" {:.2}× |", median(rounds.iter().map(|times| times[side] / times[0])));
    }
    println!();
}

fn values(keys: &DataKeys) {
    let chacha = XChaCha20Poly1305::new(&[1; 32].into());
    let [ring, aes] = [&CHACHA20_POLY1305, &AES_256_GCM]
        .map(|cipher| LessSafeKey::new(UnboundKey::new(cipher, &[1; 32]).expect("a key")));
    println!(
        "| | bytes | µs | dryoc | chacha20poly1305 | ring's ChaCha20-Poly1305 | ring's AES-GCM | single seals |"
    );
    println!("|{}", "---|".repeat(8));
    for size in SIZES {
        let value = vec![7; size];
        let ours = || keys.seal(TABLE, black_box(ROW), &value).expect("sealed");
        let chachas = || {
            seal::<24, _>(&value, |nonce, text| {
                chacha.encrypt_inout_detached(&nonce.into(), &aad(), text.into()).expect("sealed")
            })
        };
        let peers: [&dyn Fn(); 4] = [
            &turn(|| dryoc_seal(&value)),
            &turn(chachas),
            &turn(|| ring_seal(&ring, &value)),
            &turn(|| ring_seal(&aes, &value)),
        ];
        let single: &dyn Fn() = &turn(ours);
        let batch: &dyn Fn() =
            &|| drop(black_box(keys.seal_values(TABLE, [(ROW, &value); BATCH]).expect("sealed")));
        compare("seal", size, &[&[single][..], &peers].concat());
        compare("batch", size, &[&[batch][..], &peers, &[single]].concat());

        let sealed = [
            ours(),
            dryoc_seal(&value),
            chachas(),
            ring_seal(&ring, &value),
            ring_seal(&aes, &value),
        ];
        let chachas = || {
            open::<24>(&sealed[2], |nonce, text, tag| {
                chacha
                    .decrypt_inout_detached(&nonce.into(), &aad(), text.into(), &tag.into())
                    .is_ok()
            })
        };
        let sides: [&dyn Fn(); 5] = [
            &turn(|| keys.open(TABLE, black_box(ROW), &sealed[0]).expect("opened")),
            &turn(|| dryoc_open(&sealed[1])),
            &turn(chachas),
            &turn(|| ring_open(&ring, &sealed[3])),
            &turn(|| ring_open(&aes, &sealed[4])),
        ];
        compare("open", size, &sides);
    }
}

/// Compares the other ways to seal one value.
fn others(keys: &DataKeys) -> nodeseal::Result<()> {
    let place = Location::on(Arc::new(SimFs::new()), "/keys");
    let keyring = Keyring::create(place, &Identity::new("prod", "m1")?, Protector::none(), &[])?;
    keyring.manage_rows();
    let (cells, rows) = (keyring.keyspace("state")?.cells(), keyring.row_keys(None));
    println!("\n| | bytes | µs | dryoc |\n|---|---|---|---|");
    for size in SIZES {
        let value = vec![7; size];
        let cell = || cells.seal(TABLE, black_box(ROW), &value).expect("sealed");
        let row = || rows.seal(TABLE, black_box(ROW), &value).expect("sealed");
        let stream = || {
            let mut sealed = Vec::with_capacity(size + 256);
            keys.seal_stream(STREAM, &mut sealed, |out| out.write_all(&value)).expect("sealed");
            sealed
        };
        let peer = turn(|| dryoc_seal(&value));
        let durable_cells =
            || [(); BATCH].map(|()| cell()).into_iter().for_each(SealedCell::durable);
        compare("seal a cell", size, &[&durable_cells, &peer]);
        compare("seal a row", size, &[&turn(row), &peer]);
        compare("seal a stream", size, &[&turn(stream), &peer]);

        let (cell, row, stream, theirs) = (cell(), row(), stream(), dryoc_seal(&value));
        let open_cell = || cells.open(TABLE, black_box(ROW), cell.bytes()).expect("opened");
        let open_row = || rows.open(TABLE, black_box(ROW), &row).expect("opened");
        let open_stream = || {
            let mut value = Vec::with_capacity(size);
            keys.open_stream(STREAM, &stream[..], |input| input.read_to_end(&mut value))
                .expect("opened");
            value
        };
        let peer = turn(|| dryoc_open(&theirs));
        compare("open a cell", size, &[&turn(open_cell), &peer]);
        compare("open a row", size, &[&turn(open_row), &peer]);
        compare("open a stream", size, &[&turn(open_stream), &peer]);
        cell.durable();
    }
    Ok(())
}

/// Runs `call` below so many small frames.
#[inline(never)]
fn below(frames: usize, call: &dyn Fn() -> f64) -> f64 {
    if frames == 0 { call() } else { black_box(below(frames - 1, call)) }
}

/// Prints the time to open a value from the slowest of the stack's positions in a page, as a share of their median.
fn positions(keys: &DataKeys) {
    println!("\n| bytes | slowest position |\n|---|---|");
    for size in &SIZES[..4] {
        let sealed = keys.seal(TABLE, ROW, &vec![7; *size]).expect("sealed");
        let open = turn(|| keys.open(TABLE, black_box(ROW), &sealed).expect("opened"));
        let round = |_| (0..256).map(|frames| below(frames, &|| time(&open))).collect();
        let rounds: Vec<Vec<_>> = (0..41).map(round).collect();
        let times = (0..256).map(|at| median(rounds.iter().map(|round| round[at])));
        println!("| {size} | {:.2}× |", times.clone().fold(0.0, f64::max) / median(times));
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let name = std::env::args().nth(1).unwrap_or_else(|| hazmat::kernel().into());
    Ok(hazmat::on_kernel(&name, run).ok_or("this processor has no such kernel")??)
}

fn run() -> nodeseal::Result<()> {
    let key = UnlockKey::generate()?;
    let keys = DataKeys::unlock(&DataKeys::create("prod", &[TABLE, STREAM], &key)?, "prod", &key)?;
    println!("{}: {}\n", hazmat::kernel(), hazmat::kernel_reason());
    values(&keys);
    others(&keys)?;
    positions(&keys);
    Ok(())
}

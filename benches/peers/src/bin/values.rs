//! `DataKeys` values, one at a time and in batches, beside `chacha20poly1305` and ring's AES-256-GCM.
//!
//! Every side builds its AAD, draws its nonces from the system and allocates its output. The peers wipe nothing.

use std::hint::black_box;
use std::time::Instant;

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};
use nodeseal::{DataKeys, UnlockKey};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

const TABLE: &str = "secrets";
const ROW: &[u8] = b"db-password";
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

/// Returns a turn of single calls. Like a batch, it keeps all results until its end.
fn turn<T>(call: impl Fn() -> T) -> impl Fn() {
    move || drop(black_box([(); BATCH].map(|()| call())))
}

/// Prints the first side's median time for a value, and the median ratio of each other side's time to it.
fn compare(path: &str, size: usize, sides: &[&dyn Fn()]) {
    let time = |side: &&dyn Fn()| {
        // Wakes the vector units, and fills the caches.
        side();
        let begun = Instant::now();
        side();
        begun.elapsed().as_secs_f64() * 1e6 / BATCH as f64
    };
    let rounds: Vec<Vec<_>> = (0..ROUNDS).map(|_| sides.iter().map(time).collect()).collect();
    let median = |figure: &dyn Fn(&Vec<f64>) -> f64| {
        let mut all: Vec<_> = rounds.iter().map(figure).collect();
        *all.select_nth_unstable_by(ROUNDS / 2, f64::total_cmp).1
    };
    print!("| {path} | {size} | {:.2} |", median(&|times| times[0]));
    for side in 1..sides.len() {
        print!(" {:.2}× |", median(&|times| times[side] / times[0]));
    }
    println!();
}

fn main() -> nodeseal::Result<()> {
    let key = UnlockKey::generate()?;
    let keys = DataKeys::unlock(&DataKeys::create("prod", &[TABLE], &key)?, "prod", &key)?;
    let chacha = XChaCha20Poly1305::new(&[1; 32].into());
    let aes = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &[1; 32]).expect("a key"));
    let unique = Nonce::assume_unique_for_key;
    println!("{}: {}\n", nodeseal::hazmat::kernel(), nodeseal::hazmat::kernel_reason());
    println!("| | bytes | µs | chacha20poly1305 | ring's AES-GCM | single seals |");
    println!("|---|---|---|---|---|---|");
    for size in [64, 256, 1 << 10, 4 << 10, 64 << 10] {
        let value = vec![7; size];
        let ours = || keys.seal(TABLE, black_box(ROW), &value).expect("sealed");
        let chachas = || {
            seal::<24, _>(&value, |nonce, text| {
                chacha.encrypt_inout_detached(&nonce.into(), &aad(), text.into()).expect("sealed")
            })
        };
        let rings = || {
            seal(&value, |nonce, text| {
                aes.seal_in_place_separate_tag(unique(nonce), Aad::from(aad()), text)
                    .expect("sealed")
            })
        };
        let batch =
            || drop(black_box(keys.seal_values(TABLE, [(ROW, &value); BATCH]).expect("sealed")));
        compare("seal", size, &[&turn(ours), &turn(chachas), &turn(rings)]);
        compare("batch", size, &[&batch, &turn(chachas), &turn(rings), &turn(ours)]);

        let sealed = [ours(), chachas(), rings()];
        let ours = || keys.open(TABLE, black_box(ROW), &sealed[0]).expect("opened");
        let chachas = || {
            open::<24>(&sealed[1], |nonce, text, tag| {
                chacha
                    .decrypt_inout_detached(&nonce.into(), &aad(), text.into(), &tag.into())
                    .is_ok()
            })
        };
        let rings = || {
            open(&sealed[2], |nonce, text, tag| {
                aes.open_in_place_separate_tag(
                    unique(nonce),
                    Aad::from(aad()),
                    tag.into(),
                    text,
                    0..,
                )
                .is_ok()
            })
        };
        compare("open", size, &[&turn(ours), &turn(chachas), &turn(rings)]);
    }
    Ok(())
}

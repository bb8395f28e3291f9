//! `DataKeys`: values beside two other ciphers, log entries beside `Log`, and tenants.
//!
//! All sides of a comparison take slices and return new memory. Those of values also build their AAD and draw their
//! nonce from the operating system.
#![allow(clippy::expect_used, missing_docs, reason = "a bench that fails may panic")]

use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use aes_gcm::Aes256Gcm;
use chacha20poly1305::aead::{Nonce, Tag};
use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};
use criterion::{Criterion, SamplingMode, Throughput, criterion_group, criterion_main};
use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::seal::{Era, LogId, RECORD_OVERHEAD};
use nodeseal::secret::SecretBytes;
use nodeseal::{DataKeys, Identity, Keyring, Protector, UnlockKey};

const VALUES: [usize; 5] = [64, 256, 1 << 10, 4 << 10, 64 << 10];
const ENTRIES: [usize; 3] = [64, 256, 1 << 10];
const BATCH: u64 = 64;
const TENANTS: u64 = 10_000;
const TABLE: &str = "secrets";
const ROW: &[u8] = b"db-password";
const LOG: &str = "raft@m1";
const TERM: Era = Era::term(1);

fn keys() -> DataKeys {
    let key = UnlockKey::generate().expect("an unlock key");
    let stored = DataKeys::create("prod", &[TABLE, LOG, "tenants"], &key).expect("new keys");
    DataKeys::unlock(&stored, "prod", &key).expect("unlocked")
}

/// Returns `nonce · tag · ciphertext`, as an author would make it with a cipher's crate.
fn seal_with<A: AeadInOut>(cipher: &A, row: &[u8], value: &[u8]) -> Vec<u8> {
    let mut nonce = Nonce::<A>::default();
    getrandom::fill(&mut nonce).expect("a nonce");
    let mut sealed = Vec::with_capacity(nonce.len() + size_of::<Tag<A>>() + value.len());
    sealed.extend_from_slice(&nonce);
    sealed.extend_from_slice(&Tag::<A>::default());
    sealed.extend_from_slice(value);
    let (tag, text) = sealed[nonce.len()..].split_at_mut(size_of::<Tag<A>>());
    let made = cipher.encrypt_inout_detached(&nonce, &aad(row), text.into()).expect("sealed");
    tag.copy_from_slice(&made);
    sealed
}

/// Unlike `DataKeys::open`, this returns memory that is not wiped.
fn open_with<A: AeadInOut>(cipher: &A, row: &[u8], sealed: &[u8]) -> Vec<u8> {
    let (nonce, rest) = sealed.split_at(size_of::<Nonce<A>>());
    let (tag, text) = rest.split_at(size_of::<Tag<A>>());
    let (nonce, tag) = (nonce.try_into().expect("a nonce"), tag.try_into().expect("a tag"));
    let mut value = text.to_vec();
    cipher.decrypt_inout_detached(nonce, &aad(row), (&mut value[..]).into(), tag).expect("opened");
    value
}

fn aad(row: &[u8]) -> Vec<u8> {
    [TABLE.as_bytes(), b"\0", row].concat()
}

fn values(c: &mut Criterion) {
    let keys = keys();
    let (xchacha, aes) = (XChaCha20Poly1305::new(&[1; 32].into()), Aes256Gcm::new(&[1; 32].into()));
    let row = || black_box(ROW);
    for size in VALUES {
        let value = vec![7; size];
        let mut group = c.benchmark_group(format!("seal-{size}"));
        group.throughput(Throughput::Bytes(size as u64));
        let ours = || keys.seal(TABLE, row(), &value).expect("sealed");
        group.bench_function("nodeseal", |b| b.iter(ours));
        group.bench_function("xchacha", |b| b.iter(|| seal_with(&xchacha, row(), &value)));
        group.bench_function("aes-gcm", |b| b.iter(|| seal_with(&aes, row(), &value)));
        group.finish();

        let mut group = c.benchmark_group(format!("open-{size}"));
        group.throughput(Throughput::Bytes(size as u64));
        let sealed = ours();
        group.bench_function("nodeseal", |b| {
            b.iter(|| keys.open(TABLE, row(), &sealed).expect("opened"));
        });
        let sealed = seal_with(&xchacha, ROW, &value);
        group.bench_function("xchacha", |b| b.iter(|| open_with(&xchacha, row(), &sealed)));
        let sealed = seal_with(&aes, ROW, &value);
        group.bench_function("aes-gcm", |b| b.iter(|| open_with(&aes, row(), &sealed)));
        group.finish();
    }
}

fn entries(c: &mut Criterion) {
    let keys = keys();
    let place = Location::on(Arc::new(SimFs::new()), "/keys");
    let me = Identity::new("prod", "m1").expect("valid names");
    let keyring = Keyring::create(place, &me, Protector::none(), &[]).expect("a new keyring");
    let log = keyring.keyspace("raft").expect("a keyspace").log();
    let (after, ids) = (LogId::new(0, TERM), || (1..=BATCH).map(|index| LogId::new(index, TERM)));
    for size in ENTRIES {
        let entry = vec![7; size];
        let ours = || keys.seal_entries(LOG, ids().map(|id| (id.index, &entry))).expect("sealed");
        let logs = || {
            let mut batch = log.batch(after);
            for id in ids() {
                batch.push(id, |out| out.extend_from_slice(&entry)).expect("pushed");
            }
            batch.seal().expect("sealed")
        };
        let mut group = c.benchmark_group(format!("seal-entries-{size}"));
        group.throughput(Throughput::Elements(BATCH));
        group.bench_function("nodeseal", |b| b.iter(ours));
        group.bench_function("log", |b| b.iter(|| logs().durable()));
        group.finish();

        let mut group = c.benchmark_group(format!("open-entries-{size}"));
        group.throughput(Throughput::Elements(BATCH));
        let sealed = ours();
        group.bench_function("nodeseal", |b| {
            b.iter(|| keys.open_entries(LOG, sealed.iter()).expect("opened"));
        });
        let (sealed, room) = (logs(), ids().count() * (RECORD_OVERHEAD + size));
        group.bench_function("log", |b| {
            b.iter(|| {
                let mut memory = SecretBytes::with_capacity(room);
                sealed.records().for_each(|record| memory.extend_from_slice(record.bytes));
                let records = memory.expose_mut().chunks_mut(RECORD_OVERHEAD + size);
                log.open_batch(after, &mut ids().zip(records).collect::<Vec<_>>()).expect("opened");
                memory
            });
        });
        sealed.durable();
        group.finish();
    }
}

/// All handles are alive at once, and the time includes dropping them.
fn tenants(c: &mut Criterion) {
    let keys = keys();
    let rows = || (0..TENANTS).map(u64::to_be_bytes);
    let stored: Vec<_> = rows()
        .map(|row| keys.create_tenant(&keys.stamp(), "tenants", row).expect("a new tenant"))
        .collect();
    let load = |(row, stored): (_, &Vec<u8>)| keys.tenant("tenants", row, stored).expect("loaded");
    let mut group = c.benchmark_group("tenants");
    group.throughput(Throughput::Elements(TENANTS)).sampling_mode(SamplingMode::Flat);
    group.bench_function(format!("load-{TENANTS}"), |b| {
        b.iter(|| rows().zip(&stored).map(load).collect::<Vec<_>>());
    });
    group.finish();
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .warm_up_time(Duration::from_millis(200))
        .measurement_time(Duration::from_millis(600))
        .sample_size(20)
        .nresamples(2000);
    targets = values, entries, tenants
}
criterion_main!(benches);

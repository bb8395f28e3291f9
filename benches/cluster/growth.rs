//! Counts the bytes that a replica writes as its secrets grow in number. Linux only.

use std::time::Instant;

use nodeseal::cluster::{NewSecret, Replica};
use nodeseal::id::SecretId;
use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, Protector, Store};
use tempfile::TempDir;

use super::world::PAYLOAD;

/// Returns the bytes that this process has passed to calls that write.
fn written() -> u64 {
    let text = std::fs::read_to_string("/proc/self/io").expect("Linux's counters");
    let count = text.lines().find_map(|line| line.strip_prefix("wchar: "));
    count.expect("the counter").parse().expect("a number")
}

pub fn print() {
    let (dir, before) = (TempDir::new().expect("a directory"), written());
    let me = Identity::new("bench", "manager").expect("an identity");
    let keyring = Keyring::create(dir.path().join("keys"), &me, Protector::none(), &[]);
    let keyring = keyring.expect("keys");
    let store = Store::create(dir.path().join("log"), &keyring, Options::new("cluster"));
    let replica = Replica::open(store.expect("a store"), dir.path().join("audit.log"));
    let replica = replica.expect("a replica");
    let key = replica.view().payload_key().expect("a payload key");
    let [few, many] = [0..5000, 5000..50_000].map(|numbers| {
        let secrets = numbers.end;
        for number in numbers {
            let secret = NewSecret::new(SecretId::random().expect("an id"), &format!("s{number}"));
            let request = key.create_secret(secret, &PAYLOAD).expect("sealed");
            replica.propose("bench", request).expect("written").result.expect("created");
        }
        let (bytes, begun) = (written() - before, Instant::now());
        Replica::read(replica.store()).expect("a state");
        println!("{secrets} secrets: {} KiB written, read in {:.0?}", bytes >> 10, begun.elapsed());
        bytes
    });
    let tenths = (10 * many).div_ceil(few);
    println!("growth: {}.{} times the bytes for 10 times the secrets", tenths / 10, tenths % 10);
    assert!(many <= 15 * few, "the limit is 15");
}

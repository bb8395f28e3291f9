//! Writes all seeds to the directory that is its argument, or else a few per target to `corpus`.
//!
//! Run it with `cargo +nightly run --features all --bin seeds` in this directory. It needs `tar` and `xz`.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use nodeseal::cluster::{self, Backup, Cluster};
use nodeseal::key::RecoveryKey;
use nodeseal::secret::SecretKey;
use nodeseal::swarm::Directory;
use nodeseal::time::Time;
use nodeseal::{LockRecord, Protector, UnlockKey};
use nodeseal_fuzz::fixed::{self, ACTIVE, DEKS, KEK, RETIRING};
use nodeseal_fuzz::key_file::Field;
use nodeseal_fuzz::reference::{self, Key, Place, StreamFacts};
use nodeseal_fuzz::segment::{self, ENTRY, Writer};
use nodeseal_fuzz::shape::{Kind, Shape};
use nodeseal_fuzz::step::Step;
use nodeseal_fuzz::store::Damage;
use nodeseal_fuzz::swarm::{
    self, DEK, Value, boxed_record, clear_record, fernet_record, fields, put_bytes, put_uint,
};
use nodeseal_fuzz::{manager, splice};

/// The longest seed, in bytes.
const LONGEST: usize = 64 << 10;
/// Requests and stores of a capture that become seeds, at most.
const REQUESTS: usize = 16;
/// Seeds of one target that are committed, at most.
const COMMITTED: usize = 8;

fn main() -> io::Result<()> {
    let mut seeds = Seeds::default();
    native(&mut seeds);
    sealed(&mut seeds);
    stores(&mut seeds);
    cluster(&mut seeds);
    swarm_made(&mut seeds);
    parsers(&mut seeds);
    lives(&mut seeds);
    captures(&mut seeds)?;
    match std::env::args_os().nth(1) {
        Some(dir) => {
            // It differs between runs, and its target accepts only the committed one.
            seeds.0.retain(|(target, _), _| *target != "backup");
            seeds.write(&PathBuf::from(dir), usize::MAX)
        }
        None => seeds.write(&Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus"), COMMITTED),
    }
}

#[derive(Default)]
struct Seeds(BTreeMap<(&'static str, String), Vec<u8>>);

impl Seeds {
    fn add(&mut self, target: &'static str, name: impl Into<String>, seed: impl Into<Vec<u8>>) {
        let (name, seed) = (name.into(), seed.into());
        if seed.len() <= LONGEST {
            assert!(self.0.insert((target, name.clone()), seed).is_none(), "{target}/{name}");
        }
    }

    fn write(&self, corpus: &Path, most: usize) -> io::Result<()> {
        let all: Vec<_> = self.0.iter().collect();
        let targets = all.chunk_by(|(one, _), (other, _)| one.0 == other.0);
        let chosen = targets.flat_map(|seeds| seeds.iter().step_by(seeds.len().div_ceil(most)));
        for ((target, name), seed) in chosen {
            let dir = corpus.join(target);
            fs::create_dir_all(&dir)?;
            #[expect(clippy::disallowed_methods, reason = "nothing depends on its durability")]
            fs::write(dir.join(name), seed)?;
        }
        Ok(())
    }
}

/// A seed of a target whose first byte chooses what it does.
fn with_mode(mode: u8, seed: &[u8]) -> Vec<u8> {
    [&[mode], seed].concat()
}

fn native(seeds: &mut Seeds) {
    for mode in 0..8 {
        seeds.add("data_keys", format!("mode-{mode}"), [mode, 9, 0, 1, 2]);
    }
    let key = fixed::unlock_key();
    seeds.add("unlock_key_text", "key", key.to_text().as_bytes());
    let zeros = UnlockKey::from_key(SecretKey::init(|_| ()));
    seeds.add("unlock_key_text", "zeros", zeros.to_text().as_bytes());

    let recovery = RecoveryKey::from_key(SecretKey::init(|bytes| bytes.fill(5)));
    seeds.add("recovery_text", "key", recovery.to_text().as_bytes());
    let shares = recovery.split(2, 3).expect("a threshold of the number");
    let shares: Vec<_> = shares.iter().map(|share| share.to_text().to_string()).collect();
    seeds.add("recovery_text", "shares", shares.join("\n"));
    seeds.add("recovery_text", "json", recovery.to_text().replace("5-0", "5\\r\\n0").as_bytes());
    seeds.add("unlock_key_text", "json", key.to_text().replace('G', "\\u0047").as_bytes());
    seeds.add("unlock_key_text", "line", format!("{}\n", *key.to_text()));

    // An offer of generation 5, and its settling.
    let offer = [&[1, 0][..], &[7; 16], &[0, 5], &[9; 64]].concat();
    let settle = [&[1, 1][..], &[7; 16], &[5]].concat();
    seeds.add("peers", "offer", [&[1, 84][..], &offer, &settle].concat());

    seeds.add("backup", "locked", backup().expect("a directory in memory"));
    seeds.add("lock_record", "off", LockRecord::off(1).encode().expose());
    seeds.add("lock_record", "locked", LockRecord::locked(2, &key).encode().expose());
    seeds.add("lock_record", "retrievable", LockRecord::retrievable(3, &key).encode().expose());
    let other = UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(9)));
    let pending = LockRecord::retrievable(3, &key).with_pending(&other).expect("a next version");
    seeds.add("lock_record", "pending", pending.with_leak().encode().expose());

    for (mode, name) in [(0, "clear"), (1, "locked")] {
        let file = fixed::node_keys(mode);
        seeds.add("key_file", name, file.clone());
        let set = fixed::key_set(mode);
        for steps in [0, 0b10, 0b1110, 0b1110_0010, 0xfe] {
            let seed = with_mode(steps | mode, &Field::encode(&set));
            seeds.add("key_set", format!("{name}-{steps:02x}"), seed);
        }
        let text = String::from_utf8(file).expect("ASCII");
        let (lines, sealed) = text.split_once("commit").expect("a commitment");
        let slot = "slot passphrase AAAAAAAAAAAAAAAAAAAAAA 65536,3,4";
        let zeros = "A".repeat(43);
        let more = format!(
            "{lines}{slot} - {zeros} {} {}\nslot later x y\ncommit{sealed}",
            "A".repeat(1494),
            "A".repeat(64)
        );
        seeds.add("key_file", format!("{name}-more-slots"), more);
    }
    let mut set = fixed::key_set(1);
    set.push(Field { tag: 0x80, value: b"of a later version".to_vec() });
    seeds.add("key_set", "optional", with_mode(1, &Field::encode(&set)));
    let mut set = fixed::key_set(1);
    set[2] = Field::rotation(2, 9, 0x81, 0x42);
    seeds.add("key_set", "unlocking", with_mode(0xff, &Field::encode(&set)));
    let mut set = fixed::key_set(0);
    set.iter_mut().filter(|field| field.tag == 6).for_each(|keyspace| keyspace.value[17] = 1);
    seeds.add("key_set", "floor", with_mode(0, &Field::encode(&set)));
}

/// A backup of a cluster with one command.
fn backup() -> nodeseal::Result<Vec<u8>> {
    let mut state = Cluster::new();
    let request = state.new_payload_key(false)?;
    let command = cluster::Command::new(Time::default(), "", request);
    assert!(state.apply(1, command).result.is_ok());
    let file = tempfile::NamedTempFile::new_in("/dev/shm").expect("a file in memory");
    let protector = Protector::unlock_key(&fixed::unlock_key());
    Backup::write(file.path(), &state, &fixed::identity(), protector)?;
    Ok(fs::read(file.path()).expect("it was written"))
}

fn cluster(seeds: &mut Seeds) {
    let commands = nodeseal_fuzz::cluster::commands();
    let framed = |command: &Vec<u8>| [&(command.len() as u16).to_le_bytes(), &command[..]].concat();
    for count in [1, 3, 8, 16, commands.len()] {
        let history: Vec<u8> = commands[..count].iter().flat_map(framed).collect();
        seeds.add("cluster_command", format!("first-{count}"), history);
        seeds.add("cluster_state", format!("after-{count}"), nodeseal_fuzz::cluster::state(count));
    }
    // Version 2 has a retired unlock key.
    let (mut retired, locked) = (Cluster::new(), LockRecord::locked(1, &fixed::unlock_key()));
    for (index, record) in (1..).zip([locked, LockRecord::off(2)]) {
        let request = cluster::Request::set_lock(record);
        retired.apply(index, cluster::Command::new(Time::default(), "", request));
    }
    assert_eq!(retired.encode().expose()[0], 2);
    seeds.add("cluster_state", "retired-key", retired.encode().expose());
    let assignment = nodeseal_fuzz::cluster::assignment();
    for mode in 0..3 {
        let name = ["plain", "to-be-sealed", "not-sealed"][usize::from(mode)];
        seeds.add("assignment", name, with_mode(mode, &assignment));
    }
    let mut event = vec![1, 5, 1, 9, 2, b'm', b'e', 7, 1, 2, b's', b'1', 1, 3, 0];
    event.extend_from_slice(&[1, 2, b't', b'1', 1, 2, b'w', b'1', 1, 1, b'x']);
    seeds.add("assignment", "event", with_mode(4, &event));
    let progress = [&[1, 1, 3][..], b"an incarnation..", &[9, 1, 1, 2, b's', b'1', 3]].concat();
    seeds.add("assignment", "progress", with_mode(3, &progress));
}

fn sealed(seeds: &mut Seeds) {
    let place = Place { index: 5, era: 3, prev: 2 };
    let head = [place.index, place.era, place.prev].map(u64::to_le_bytes).concat();
    for (dek, name) in [(ACTIVE, "active"), (RETIRING, "retiring")] {
        for plain in [&b""[..], b"a raft entry", &[7; 300]] {
            let record = reference::record(&dek, place, &[1; 16], plain);
            seeds.add("record", format!("{name}-{}", plain.len()), [&head, &record[..]].concat());
            let cell = reference::cell(&dek, "table", b"row", &[1; 24], plain);
            let seed = with_mode(3, &[b"row", &cell[..]].concat());
            seeds.add("cell", format!("{name}-{}", plain.len()), seed);
        }
    }

    seeds.add(
        "saved_rows",
        "version-1",
        include_bytes!("../../../tests/data/seal/saved-rows-1.bin"),
    );

    seeds.add("order", "remove", include_bytes!("../../corpus/order/remove"));
    seeds.add("order", "add", include_bytes!("../../corpus/order/add"));
    seeds.add("order", "recovery", include_bytes!("../../corpus/order/recovery"));
    seeds.add("order", "report", include_bytes!("../../corpus/order/report"));

    let numbers: Vec<u8> = (1..=7_u64).chain([5]).flat_map(u64::to_le_bytes).collect();
    let state = |snapshot: &[u8], vote: &[u8]| [&[1], &numbers[..], snapshot, vote].concat();
    seeds.add("state_cell", "plain", state(&[0], b""));
    seeds.add("state_cell", "vote", state(&[0], b"term 3, node 2"));
    seeds.add("state_cell", "snapshot", state(&[1; 17], b"term 3, node 2"));

    let plain: Vec<u8> = (0..3000_u16).map(|n| n as u8).collect();
    for len in [0, 1, 1024, 1025, 3000] {
        let facts = StreamFacts {
            content: [8; 32],
            index: 42,
            era: 3,
            len: len as u64,
            chunk_size: 1024,
            meta: b"meta".to_vec(),
        };
        let plain = &plain[..len];
        let body = facts.seal(plain, &[6; 16]);
        for (dek, name) in DEKS.iter().zip(["active", "retiring"]) {
            let header = reference::stream_header(dek, "snapshot", &[5; 24], &facts.encode());
            seeds.add(
                "stream",
                format!("{name}-{len}"),
                with_mode(0, &[header, body.clone()].concat()),
            );
        }
        let header = [&(len as u64).to_le_bytes()[..], &[0, 0], &body].concat();
        seeds.add("stream", format!("body-{len}"), with_mode(1, &header));
        seeds.add(
            "stream",
            format!("damaged-{len}"),
            with_mode(2, &[&[9, 16, 1, 0], plain].concat()),
        );
        seeds.add("stream_header", format!("{len}"), with_mode((len % 2) as u8, &facts.encode()));
    }
    for n in 0..4_u8 {
        let seed: Vec<u8> = (0..400_u16).map(|i| (i as u8).wrapping_mul(n * 2 + 1)).collect();
        seeds.add("log_layout", format!("{n}"), seed);
    }
    let shapes: [(Kind, u8, &[usize]); 8] = [
        (Kind::Secretbox, 1, &[1500]),
        (Kind::Poly1305, 8, &[300]),
        (Kind::Records, 1, &[66 << 10]),
        (Kind::Records, 32, &[100]),
        (Kind::Entries, 19, &[0, 33, 900, 64]),
        (Kind::Values, 3, &[1100, 7]),
        (Kind::Cells, 1, &[200]),
        (Kind::Stream, 1, &[2100]),
    ];
    for (kernel, (kind, count, lengths)) in (0..).zip(shapes) {
        seeds.add(
            "seal_open",
            format!("{kind:?}-{count}").to_lowercase(),
            Shape::seed(kind, kernel, count, lengths),
        );
    }
    // Each kind of pass of ChaCha20, on the processor's first kernel, and on AVX2 where that comes later.
    for kernel in [0, 1, 3] {
        let seed = Shape::seed(Kind::Values, kernel, 4, &[300, 1100, 2500, 5400]);
        seeds.add("seal_open", format!("lanes-{kernel}"), seed);
        let seed = Shape::seed(Kind::Values, kernel, 4, &[20, 100, 400, 700]);
        seeds.add("seal_open", format!("rows-{kernel}"), seed);
    }
}

/// The edits to a store's files: see the target.
fn stores(seeds: &mut Seeds) {
    // The store, the mode, limits of reading.
    let head = |scene: u8, mode: u8| [scene, mode, 2, 60, 7, 3];
    let damage = |scene: u8, damage: &[u8]| [&head(scene, 2), damage].concat();
    for scene in 0..6 {
        seeds.add("store", format!("whole-{scene}"), head(scene, 2));
        for kind in 0..7 {
            let edit = [1, kind, 2 + scene, 3 + kind, 24];
            seeds.add(
                "store",
                format!("edit-{kind}-{scene}"),
                [&head(scene, 1), &edit[..]].concat(),
            );
        }
        for kind in 0..6 {
            // A segment amid others, the high-water mark or the snapshot, whatever has this number.
            for file in [1, 4, 7] {
                let one = Damage::encode(kind, file, 3 + kind, 300 * u16::from(kind), 500);
                seeds.add("store", format!("lost-{kind}-{file}-{scene}"), damage(scene, &one));
            }
        }
        let two = [Damage::encode(1, 0, 0, 200, 90), Damage::encode(2, 2, 9, 0, u16::MAX)];
        seeds.add("store", format!("lost-twice-{scene}"), damage(scene, &two.concat()));
    }
    // The kind of file, then the store and the file that bytes are taken from.
    for (name, files, edit) in [
        ("foreign-mark", [0, 1, 2], splice::encode(0, 57, 0, 57)),
        ("oversized-mark", [0, 0, 2], splice::encode(512, 0, 0, 512)),
        ("foreign-snapshot", [1, 1, 1], splice::encode(0, u16::MAX, 0, u16::MAX)),
        ("longer-snapshot", [1, 0, 1], splice::encode(4096, 0, 4096, u16::MAX)),
    ] {
        seeds.add("store", name, [&head(0, 7)[..], &files[..], &edit[..]].concat());
    }
    let mut writer = Writer::default();
    writer.record(segment::CRC, b"");
    writer.record(segment::METADATA, b"nodeseal store 1\n0123456789abcdef");
    for kind in 16..20 {
        writer.record(kind, &[kind as u8; 200]);
    }
    seeds.add("store", "raw", [&head(0, 0)[..], &[1], &writer.end()[..]].concat());
}

fn parsers(seeds: &mut Seeds) {
    seeds.add("swarm_certificate", "node", manager::der(manager::CERTIFICATE));
    seeds.add("swarm_certificate", "root", manager::der(manager::ROOT));

    seeds.add("mountinfo", "line", "1 0 0:39 / /a\\040b ro shared:7 - tmpfs nodeseal rw,noswap\n");
    seeds.add("mountinfo", "fields", "\x1c\0\0run/t1\0nodeseal\0\x20\0a - b\0 shared:1\n\0noswap");

    let members: &[u8] = &[2, 1, 1, 2, 1, 2, 3, 1, 1, b'a', 2, 1, b'b', 3, 0];
    seeds.add("raft_format", "entry", [1_u8, 0xac, 2, 1, 2, 1, 3, 7, 8, 9]);
    seeds.add("raft_format", "members", [&[1, 5, 0, 2][..], members].concat());
    seeds.add("raft_format", "vote", [1_u8, 1, 5, 1, 1, 1, 1, 4, 1, 3, 200, 1, 0]);
    let meta = [&[1, 1, 5, 1, 1, 9, 1, 4, 1, 3, 2][..], members, &[1, b's'][..]].concat();
    seeds.add("raft_format", "snapshot", meta);
    seeds.add("raft_format", "entry-2", b"\x02\x05\0\x01\x07[7,8,9]");
    seeds.add("raft_format", "members-2", b"\x02\x05\0\x02\x01\x01\x01\x01\x01\x03\"a\"");
    seeds.add(
        "raft_format",
        "snapshot-2",
        b"\x02\x01\x05\0\x09\0\x01\x01\x01\x01\x01\x03\"a\"\x01s",
    );
    seeds.add("raft_format", "entry-3", [3_u8, 5, 0, 1, 3, 7, 8, 9, 189, 55, 234, 221]);
    seeds.add("raft_format", "members-3", [3_u8, 5, 0, 2, 1, 1, 1, 1, 1, 1, 97, 146, 251, 54, 95]);
    seeds.add(
        "raft_format",
        "snapshot-3",
        [3_u8, 1, 5, 0, 9, 0, 1, 1, 1, 1, 1, 1, 97, 1, 115, 146, 251, 54, 95],
    );
    let calls: [(&str, &[&[u8]]); 6] = [
        ("votes", &[b"\x04\x01\x03\x01\x01\0\0\0", b"\x05\x03\x01\x01\x01\x02\0"]),
        ("append", &[b"\x03\x03\x01\x01\x01\0\0\x09\0\0\0\x03\x03\x01\x01\0\0\0\0\0"]),
        ("json", &[b"\x03\x03\x01\x01\x01\0\0\x09\0\0\0\x02\x03\x01\x01\x01\x03[1]"]),
        ("parts", &[b"\x02\x07\0\0\x01abcdefgh", b"\x02\x07\x09\x01\x02\0", b"\x01\x07"]),
        ("forward", &[b"\0", b"\x07\x01\x02", b"\x07", b"\x06"]),
        (
            "snapshot",
            &[b"\x08\x07\x01\0\0\0\0\0", b"\x09\x07\0abc", b"\x0a\x07\x03\x03\x01\x01\x01"],
        ),
    ];
    for (name, calls) in calls {
        let request =
            |call: &&[u8]| [&[10 + call.len() as u8], &b"\x01call-id-\x02"[..], call].concat();
        seeds.add("answer", name, Vec::from_iter(calls.iter().flat_map(request)));
    }
    seeds.add("raft_format", "parts", b"\xffnodeseal-with-keys\0\x01\x04\0\0\0\0\0\0\0keysrows");
    seeds.add("raft_format", "json", b"\x01\x05\0\x01\x11json1:{\"a\":[1.5]}");
}

/// Adds histories for the stateful targets, which define the numbers of their actions.
fn lives(seeds: &mut Seeds) {
    for (faulty, suffix) in [(false, "calm"), (true, "faulty")] {
        let life = |actions: &[u8]| -> Vec<u8> {
            let step = |(n, action): (u8, &u8)| Step::encode(*action, n, faulty.then_some(n));
            (0..).zip(actions).flat_map(step).collect()
        };
        let mut add = |target: &'static str, name: &str, seed: Vec<u8>| {
            seeds.add(target, format!("{name}-{suffix}"), seed);
        };
        add("key_life", "lock", with_mode(0, &life(&[0, 7, 5, 0, 3, 1, 2, 9, 8])));
        add("key_life", "unlock", with_mode(1, &life(&[0, 4, 5, 0, 6, 1, 2, 9])));
        add("peer_life", "restart", life(&[0, 8, 16, 5, 2, 0, 6, 10, 8, 12]));
        add("peer_life", "leak", life(&[0, 13, 21, 3, 0, 7, 11, 0, 2]));
        add("replica", "secrets", life(&[0, 0, 1, 3, 10, 2, 9, 11]));
        add("replica", "keys", life(&[0, 4, 5, 6, 8, 4, 9, 7, 9]));
        add("swarm_change", "keys", life(&[1, 0, 1, 2, 3]));
        add("swarm_change", "node", life(&[4, 5, 6, 7]));
        add("swarm_change", "copies", life(&[8, 9, 10]));
        for file in 0..3 {
            let steps = life(&[0, 0, 2, 0, 3, 0]);
            let (edit, text) = (splice::encode(90, 1, 0, 0), "\"\\\n\u{85}é".as_bytes());
            let seed = [&[40, file, 6][..], &steps[..], &edit[..], text].concat();
            add("audit_file", &format!("file-{file}"), seed);
        }
    }
    // A holder whose disk was copied leaves, while the other one is down.
    let steps =
        [(0, 0), (13, 0), (0, 0x12), (7, 0)].map(|(action, n)| Step::encode(action, n, None));
    seeds.add("peer_life", "leaving", steps.concat());
    #[rustfmt::skip]
    let steps: &[[u8; 3]] = &[
        [0, 0, 0], [0, 1, 1], [2, 0, 0], [0, 0, 0xf4], [3, 0, 0], [2, 0, 0], [7, 1, 0], [0, 2, 2], [2, 0, 0],
        [1, 1, 0], [4, 0, 0], [2, 0, 0], [5, 0, 0], [0, 3, 0], [0, 0, 3], [2, 0, 0], [6, 0, 0],
    ];
    for (layout, name) in [(0, "linked"), (1, "plain")] {
        let names = "t1\0key\0tls/cert\0tls\0../x".as_bytes();
        let head = [layout, steps.len() as u8];
        seeds.add("delivery", name, [&head[..], steps.as_flattened(), names].concat());
    }
}

fn swarm_made(seeds: &mut Seeds) {
    let plain = b"a plaintext of Swarm's";
    let records = [
        ("boxed", boxed_record(&KEK, &[3; 24], plain)),
        ("fernet", fernet_record(&KEK, &[3; 16], plain)),
        ("clear", clear_record(plain)),
    ];
    for (name, record) in records {
        seeds.add("swarm_record", name, with_mode(0, &record));
    }
    seeds.add("swarm_record", "boxed-made", with_mode(1, &[&[0, 0, 0], &plain[..]].concat()));
    seeds.add("swarm_record", "fernet-made", with_mode(2, &[&[0, 0, 0], &plain[..]].concat()));
    for n in 0..8_u8 {
        let bytes: Vec<u8> = (0..200_u16).map(|i| (i as u8).wrapping_mul(n * 2 + 1)).collect();
        seeds.add("swarm_key_file", format!("made-{n}"), with_mode(1, &bytes));
        // Odd: the log is one that a manager could have written.
        seeds.add("swarm_state", format!("{n}"), with_mode(n, &bytes));
    }
}

/// Key files, logs, snapshots and their content, of genuine managers.
fn captures(seeds: &mut Seeds) -> io::Result<()> {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data");
    for dir in sorted(&data.join("swarm-keys"))? {
        for file in sorted(&dir).unwrap_or_default() {
            if file.extension().is_some_and(|extension| extension == "key") {
                let name = format!("{}-{}", name_of(&dir), name_of(&file));
                seeds.add("swarm_key_file", name, with_mode(0, &fs::read(file)?));
            }
        }
    }
    for dir in sorted(&data.join("swarm"))? {
        if dir.join("state.tar.xz").exists() {
            capture(seeds, &dir)?;
        }
    }
    Ok(())
}

fn capture(seeds: &mut Seeds, path: &Path) -> io::Result<()> {
    let capture = name_of(path);
    let unpacked = std::env::temp_dir().join(format!("nodeseal-seeds-{}", std::process::id()));
    fs::create_dir_all(&unpacked)?;
    let tar = Command::new("tar")
        .arg("-xJf")
        .arg(path.join("state.tar.xz"))
        .arg("-C")
        .arg(&unpacked)
        .status()?;
    assert!(tar.success());
    let dir = unpacked.join("swarm");
    let expected = fs::read_to_string(path.join("expected.json"))?;
    let keys = deks(&dir, &expected);
    let manifest =
        Directory::open(&dir, unlock_key(&expected).as_ref()).and_then(|it| it.manifest());
    let manifest = manifest.expect("a genuine state").to_text();
    seeds.add("swarm_manifest", capture.clone(), manifest);
    let mut requests = Vec::new();
    for file in sorted(&dir.join("raft/wal-v3-encrypted"))? {
        if file.extension().is_none_or(|extension| extension != "wal") {
            continue;
        }
        let mut segment = fs::read(file)?;
        let used = segment.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        segment.truncate(used.next_multiple_of(8));
        let segment = resealed(&segment, &keys, &mut requests);
        seeds.add("swarm_wal", capture.clone(), [&[0, 0, 0], &segment[..]].concat());
        let half = (segment.len() / 2) as u16;
        let seed = [&[3], &half.to_le_bytes()[..], &segment].concat();
        if segment.len() < LONGEST / 4 {
            seeds.add("swarm_wal", format!("{capture}-repaired"), seed);
        }
    }
    let mut batch = Vec::new();
    requests.truncate(REQUESTS);
    for request in requests.iter().filter(|request| request.len() < 4096) {
        batch.extend((request.len() as u16).to_le_bytes());
        batch.extend(request);
    }
    seeds.add("swarm_objects", format!("{capture}-requests"), with_mode(0, &batch));
    for file in sorted(&dir.join("raft/snap-v3-encrypted"))? {
        let snapshot = fs::read(file)?;
        let raft = part(&snapshot, 2);
        let store = open(&keys, part(raft, 1));
        let sealed = boxed_record(&DEK, &[7; 24], &store);
        let mut again = swarm::bytes_field(1, &sealed);
        put_bytes(&mut again, 2, part(raft, 2));
        seeds.add("swarm_snapshot", capture.clone(), with_mode(0, &swarm::snapshot_file(&again)));
        seeds.add("swarm_snapshot", format!("{capture}-raft"), with_mode(1, &again));
        seeds.add("swarm_snapshot", format!("{capture}-store"), with_mode(2, &store));
        seeds.add("swarm_objects", format!("{capture}-store"), with_mode(1, &store));
    }
    fs::remove_dir_all(unpacked)
}

/// The DEKs of a capture.
fn deks(dir: &Path, expected: &str) -> Vec<Key> {
    let text = fs::read(dir.join("certificates/swarm-node.key")).expect("a key file");
    let file = nodeseal::swarm::KeyFile::parse(&text).expect("a genuine one");
    let keys = file.unlock(unlock_key(expected).as_ref()).expect("its key");
    [keys.pending, keys.current].into_iter().flatten().map(|key| *key.expose()).collect()
}

fn unlock_key(expected: &str) -> Option<UnlockKey> {
    let at = expected.find("SWMKEY-1-");
    at.map(|at| UnlockKey::from_text(&expected[at..at + 52]).expect("an unlock key"))
}

fn open(keys: &[Key], record: &[u8]) -> Vec<u8> {
    let opened = keys.iter().find_map(|key| swarm::open_record(key, record));
    opened.unwrap_or_default()
}

/// The segment with its entries sealed under the fixed DEK; collects what was sealed.
fn resealed(segment: &[u8], keys: &[Key], requests: &mut Vec<Vec<u8>>) -> Vec<u8> {
    let mut writer = Writer::default();
    for (kind, data) in segment::records(segment) {
        if kind != ENTRY {
            writer.record(kind, &data);
            continue;
        }
        let mut entry = Vec::new();
        for field in fields(&data).expect("a genuine entry") {
            match field {
                (4, Value::Bytes(sealed)) => {
                    let plain = open(keys, sealed);
                    put_bytes(&mut entry, 4, &boxed_record(&DEK, &[7; 24], &plain));
                    requests.push(plain);
                }
                (number, Value::Bytes(bytes)) => put_bytes(&mut entry, number, bytes),
                (number, Value::Uint(value)) => put_uint(&mut entry, number, value),
            }
        }
        writer.record(kind, &entry);
    }
    writer.end()
}

/// A field of bytes.
fn part(message: &[u8], wanted: u64) -> &[u8] {
    let found =
        fields(message).expect("a genuine message").into_iter().find_map(|field| match field {
            (number, Value::Bytes(bytes)) if number == wanted => Some(bytes),
            _ => None,
        });
    found.unwrap_or_default()
}

fn sorted(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries: io::Result<Vec<_>> = fs::read_dir(dir)?.map(|e| e.map(|e| e.path())).collect();
    let mut entries = entries?;
    entries.sort();
    Ok(entries)
}

fn name_of(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

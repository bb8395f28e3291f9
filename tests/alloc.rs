//! Counts allocations on the hot paths, in a separate test binary.
#![allow(unsafe_code)]
#![allow(clippy::unwrap_used, reason = "a test says that it failed by panicking")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::io::{Read, Seek, SeekFrom, Write};
use std::num::NonZeroUsize;
use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::seal::{Era, LogId, RECORD_OVERHEAD};
use nodeseal::secret::{SecretBytes, SecretKey};
use nodeseal::{
    Costs, Error, Identity, Keyring, LockPolicy, Opened, Passphrase, Protector, UnlockKey, hazmat,
};
use sha2::{Digest, Sha256};

/// The allocations of one thread while it was counting.
#[derive(Clone, Copy, Default)]
struct Count {
    calls: usize,
    live: isize,
    peak: isize,
}

thread_local! {
    static COUNT: Cell<Option<Count>> = const { Cell::new(None) };
}

fn note(calls: usize, bytes: isize) {
    COUNT.with(|count| {
        if let Some(mut now) = count.get() {
            now.calls += calls;
            now.live += bytes;
            now.peak = now.peak.max(now.live);
            count.set(Some(now));
        }
    });
}

struct Counting;

// SAFETY: every call goes to the system's allocator as it is; the counting neither allocates nor
// unwinds.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        note(1, layout.size().cast_signed());
        // SAFETY: the caller's promises are the ones that `System` asks for.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        note(0, -layout.size().cast_signed());
        // SAFETY: as above; `block` came from `System`.
        unsafe { System.dealloc(block, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn counted<T>(run: impl FnOnce() -> T) -> (Count, T) {
    COUNT.with(|count| count.set(Some(Count::default())));
    let result = run();
    (COUNT.with(Cell::take).unwrap_or_default(), result)
}

fn keyring() -> Keyring {
    let place = Location::on(Arc::new(SimFs::new()), "/keys");
    let protector = Protector::unlock_key(&UnlockKey::generate().unwrap());
    Keyring::create(place, &Identity::new("prod", "m1").unwrap(), protector, &[]).unwrap()
}

#[test]
fn the_counting_counts() {
    let (count, grown) = counted(|| {
        let mut bytes = vec![0_u8; 1000];
        bytes.reserve_exact(9000);
        bytes
    });
    assert!(count.calls >= 2 && count.peak >= 10_000, "{} {}", count.calls, count.peak);
    drop(grown);
}

/// A key file says what its slots cost, and anybody can write one.
#[test]
fn a_slot_beyond_the_ceiling_takes_no_memory() {
    let dir = tempfile::tempdir().unwrap();
    let (me, path) = (Identity::new("prod", "m1").unwrap(), dir.path().join("node.keys"));
    let protector = Protector::unlock_key(&UnlockKey::generate().unwrap());
    let keyring = Keyring::create(dir.path(), &me, protector, &[]).unwrap();
    let passphrase = || Passphrase::new(SecretBytes::from(&b"correct horse"[..])).unwrap();
    keyring.add_passphrase(&passphrase(), Costs::FLOOR).unwrap();
    drop(keyring);
    let guess = |ceiling| {
        let opened = Keyring::open(dir.path(), &me, LockPolicy::Locked).unwrap();
        let Opened::Locked(locked) = opened else { panic!("not locked") };
        let passphrase = passphrase();
        counted(|| locked.ceiling(ceiling).unlock(&passphrase).map(drop))
    };
    let (right, opened) = guess(Costs::FLOOR);
    opened.unwrap();
    assert!(right.peak >= 19 << 20, "{}", right.peak);

    let text = std::fs::read_to_string(&path).unwrap();
    let lines = text[..text.find("check ").unwrap()].replace("19456,2,1", "1048576,16,16");
    let check: String = Sha256::digest(&lines).iter().map(|byte| format!("{byte:02x}")).collect();
    #[expect(clippy::disallowed_methods, reason = "an attacker's")]
    std::fs::write(&path, format!("{lines}check {check}\n")).unwrap();
    let (count, refused) = guess(Costs::CEILING);
    assert!(matches!(refused.unwrap_err().error, Error::TooCostly { .. }));
    assert!(count.peak < 64 << 10, "{}", count.peak);
}

#[test]
fn sealing_and_opening_records_in_place_allocates_nothing() {
    let keyring = keyring();
    let log = keyring.keyspace("raft").unwrap().log();
    let mut buffers = vec![vec![7; RECORD_OVERHEAD + 300]; 64];
    let id = |index: usize| LogId::new(index as u64 + 1, Era::term(1 + index as u64 / 20));
    let mut records: Vec<_> =
        buffers.iter_mut().enumerate().map(|(i, buffer)| (id(i), &mut buffer[..])).collect();
    // Derives the log's key.
    log.seal_batch(LogId::START, &mut records[..1]).unwrap().durable();
    let (count, sealed) = counted(|| log.seal_batch(LogId::START, &mut records));
    sealed.unwrap().durable();
    assert_eq!(count.calls, 0);

    let (count, ()) = counted(|| {
        let mut prev = Era::NONE;
        for (id, record) in &mut records {
            assert!(log.open_in_place(*id, prev, record).is_ok());
            prev = id.era;
        }
    });
    assert_eq!(count.calls, 0);

    log.seal_batch(LogId::START, &mut records).unwrap().durable();
    let (count, opened) = counted(|| log.open_batch(LogId::START, &mut records));
    opened.unwrap();
    assert_eq!(count.calls, 0);

    let mut one = vec![0; RECORD_OVERHEAD + 10];
    let (count, sealed) = counted(|| log.seal_in_place(id(0), Era::NONE, &mut one));
    sealed.unwrap().durable();
    assert_eq!(count.calls, 0);
}

fn assert_sealing_allocates_nothing() {
    let key = SecretKey::init(|bytes| bytes.fill(1));
    for len in [0, 64, 256, 1024, 1500, 4096, 65_536] {
        let mut data = vec![7; len];
        let (count, opened) = counted(|| {
            let tag = hazmat::secretbox_seal(&key, &[2; 24], &mut data);
            hazmat::secretbox_open(&key, &[2; 24], &tag, &mut data).is_ok()
        });
        assert_eq!((count.calls, opened), (0, true), "{} {len}", hazmat::kernel());
    }
}

#[test]
fn the_selected_kernel_does_not_allocate() {
    assert_sealing_allocates_nothing();
}

/// `.ci/full kernels` sets the flag.
#[test]
#[cfg(nodeseal_kernel = "each")]
fn no_kernel_allocates() {
    for kernel in hazmat::kernels() {
        hazmat::on_kernel(kernel, assert_sealing_allocates_nothing).unwrap();
    }
}

/// On several threads each holds one chunk; what the caller's own thread allocates is counted.
#[test]
fn threads_hold_a_chunk_each() {
    const PEAK: isize = 300 << 10;
    let streams = keyring().keyspace("raft").unwrap().streams();
    let threads = NonZeroUsize::new(3).unwrap();
    let plain = vec![7; 8 << 20];
    let file = tempfile::tempfile().unwrap();
    let (count, file) = counted(|| {
        let mut writer = streams.create("snapshot", file).unwrap();
        writer.copy_from(&mut &plain[..], threads).unwrap();
        let (file, sealed) = writer.finish(LogId::START, b"").unwrap();
        sealed.durable();
        file
    });
    assert!(count.peak < PEAK, "writing took {}", count.peak);
    let (count, ()) = counted(|| {
        let mut file = &file;
        file.rewind().unwrap();
        let mut reader = streams.open("snapshot", file).unwrap();
        reader.verify().unwrap();
        assert_eq!(reader.copy_to(&mut std::io::sink(), threads).unwrap(), 8 << 20);
    });
    assert!(count.peak < PEAK, "reading took {}", count.peak);
}

#[test]
fn a_stream_of_64_mib_is_written_and_read_in_constant_memory() {
    const PEAK: isize = 300 << 10;
    let streams = keyring().keyspace("raft").unwrap().streams();
    let block = [0x6b; 1 << 16];
    let file = tempfile::tempfile().unwrap();
    let (count, (mut file, sealed)) = counted(|| {
        let mut writer = streams.create("snapshot", file).unwrap();
        (0..1024).for_each(|_| writer.write_all(&block).unwrap());
        writer.finish(LogId::START, b"").unwrap()
    });
    sealed.durable();
    assert!(count.peak < PEAK, "writing took {}", count.peak);

    file.rewind().unwrap();
    let mut read = [0; 1 << 16];
    let (count, ()) = counted(|| {
        let mut reader = streams.open("snapshot", file).unwrap();
        assert_eq!(reader.info().len, 64 << 20);
        reader.verify().unwrap();
        reader.seek(SeekFrom::End(-(1 << 20))).unwrap();
        (0..16).for_each(|_| reader.read_exact(&mut read).unwrap());
    });
    assert_eq!(read, block);
    assert!(count.peak < PEAK, "reading took {}", count.peak);
}

#[test]
fn a_store_of_32_mib_is_backed_up_and_restored_in_bounded_memory() {
    use nodeseal::Store;
    use nodeseal::store::{Change, Options, StoreBackup};

    let (dir, block) = (tempfile::tempdir().unwrap(), vec![0x6b_u8; 1 << 16]);
    let at = |name: &str| dir.path().join(name);
    let options = || Options::new("raft").segment_size(1 << 20).prepare_ahead(false);
    let store = Store::create(at("old"), &keyring(), options()).unwrap();
    let (mut snapshot, mut change) = (store.write_snapshot().unwrap(), Change::new());
    for index in 1..=256 {
        snapshot.write_all(&block).unwrap();
        change.push(LogId::new(index, Era::term(1)), |out| out.extend_from_slice(&block)).unwrap();
        if index % 16 == 0 {
            store.apply(std::mem::take(&mut change)).unwrap();
        }
    }
    let last = store.state().last;
    store.install(snapshot.finish(last, b"").unwrap(), change).unwrap();

    let (count, _) = counted(|| store.backup_with(at("backup"), Protector::none()).unwrap());
    assert!(count.peak < 2 << 20, "the backup took {}", count.peak);
    let keyring = keyring();
    let (count, restored) = counted(|| {
        let backup = StoreBackup::open(at("backup")).unwrap().read_unlocked().unwrap();
        backup.restore(at("new"), &keyring, options()).unwrap()
    });
    assert!(count.peak < 12 << 20, "the restore took {}", count.peak);
    assert_eq!(restored.entry(1).unwrap().unwrap().1.expose(), block);
    assert_eq!(restored.snapshot().unwrap().unwrap().info().len, 16 << 20);
}

/// The memory used by an object of the cluster's state, excluding the payload, in bytes.
#[cfg(feature = "cluster")]
#[test]
fn the_clusters_objects_are_small() {
    use nodeseal::cluster::{Cluster, Command, Labels, NewSecret, Request, TaskState};
    use nodeseal::grant::Reference;
    use nodeseal::id::{NodeId, SecretId, ServiceId, TaskId};
    use nodeseal::time::Time;

    const COUNT: u64 = 2000;
    const PAYLOAD: [u8; 1024] = [7; 1024];
    let mut cluster = Cluster::new();
    let mut apply = |request| {
        let command = Command::new(Time::default(), "", request);
        let index = cluster.applied() + 1;
        let bytes = command.encode();
        drop(command);
        let (count, result) =
            counted(|| cluster.apply(index, Command::decode(bytes.expose()).unwrap()).result);
        result.unwrap();
        (count.live, cluster.payload_key())
    };
    // Ids as long as Swarm's, in an order of their own.
    let id = |number: u64| format!("{:025}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let first = Cluster::new().new_payload_key(false).unwrap();
    let key = apply(first).1.unwrap();
    let mut each = |make: &dyn Fn(u64) -> Request| {
        let live: isize = (0..COUNT).map(|number| apply(make(number)).0).sum();
        live / isize::try_from(COUNT).unwrap()
    };
    let secret = |number| SecretId::new(&id(number)).unwrap();
    let secrets = each(&|number| {
        key.create_secret(NewSecret::new(secret(number), &id(number)), &PAYLOAD).unwrap()
    });
    let nodes =
        each(&|number| Request::put_node(NodeId::new(&id(number)).unwrap(), Labels::new(), None));
    let services = each(&|number| {
        Request::create_service(
            ServiceId::new(&id(number)).unwrap(),
            id(number),
            Labels::new(),
            vec![Reference::new(secret(number), &id(number)).unwrap()],
        )
    });
    let tasks = each(&|number| {
        Request::create_task(
            TaskId::new(&id(number)).unwrap(),
            ServiceId::new(&id(number % 20)).unwrap(),
            Some(NodeId::new(&id(number % 200)).unwrap()),
            TaskState::Pending,
        )
    });
    let secrets = secrets - 1024;
    println!("secret {secrets}, node {nodes}, service {services}, task {tasks}");
    assert!(secrets < 700 && nodes < 370 && services < 1040 && tasks < 300);
}

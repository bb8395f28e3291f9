//! Measures the gain from a second thread: a stream of 64 MiB in memory, on one thread and on two, in turn.
//! And how fast two threads are that share a keyring, beside two that have one each.
//!
//! `cargo run --release --bin threads`

use std::error::Error;
use std::io::Cursor;
use std::num::NonZeroUsize;
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::Instant;

use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::seal::{Era, LogId, RECORD_OVERHEAD, STREAM_HEADER_LEN};
use nodeseal::{Identity, Keyring, Keyspace, Protector};

const STREAM: usize = 64 << 20;
const SIZE: usize = 64;
const TERM: Era = Era::term(1);
const FIRST: LogId = LogId::new(1, TERM);
const ROUNDS: usize = 31;

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// Prints the medians of `run` on one thread and on two, in milliseconds.
fn compare(name: &str, mut run: impl FnMut(NonZeroUsize) -> Result<f64>) -> Result {
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (count, times) in (1..).zip(&mut times) {
            times.push(run(NonZeroUsize::new(count).ok_or("no thread")?)?);
        }
    }
    let median = |times: &mut Vec<f64>| {
        times.sort_by(f64::total_cmp);
        times[ROUNDS / 2]
    };
    let [one, two] = times.each_mut().map(median);
    println!("| {name} | {one:.1} | {two:.1} | {:.2} |", one / two);
    Ok(())
}

/// Milliseconds that `call` takes.
fn time<T, E: Error + 'static>(call: impl FnOnce() -> std::result::Result<T, E>) -> Result<f64> {
    let start = Instant::now();
    call()?;
    Ok(start.elapsed().as_secs_f64() * 1e3)
}

fn keyring() -> Result<Keyring> {
    let place = Location::on(Arc::new(SimFs::new()), "/keys");
    Ok(Keyring::create(place, &Identity::new("bench", "m1")?, Protector::none(), &[])?)
}

/// Returns a call that seals or opens one message in a keyspace.
type Call = fn(&Keyspace) -> Box<dyn FnMut() + '_>;

const CALLS: [(&str, Call); 4] = [
    ("records sealed", |keyspace| {
        let (log, mut record) = (keyspace.log(), [7; RECORD_OVERHEAD + SIZE]);
        Box::new(move || log.seal_in_place(FIRST, TERM, &mut record).expect("sealed").durable())
    }),
    ("records opened", |keyspace| {
        let (log, mut sealed) = (keyspace.log(), [7; RECORD_OVERHEAD + SIZE]);
        log.seal_in_place(FIRST, TERM, &mut sealed).expect("sealed").durable();
        Box::new(move || assert!(log.open_in_place(FIRST, TERM, &mut sealed.clone()).is_ok()))
    }),
    ("cells sealed", |keyspace| {
        let cells = keyspace.cells();
        Box::new(move || cells.seal("table", b"row", &[7; SIZE]).expect("sealed").durable())
    }),
    ("cells opened", |keyspace| {
        let cells = keyspace.cells();
        let sealed = cells.seal("table", b"row", &[7; SIZE]).expect("sealed");
        Box::new(move || assert!(cells.open("table", b"row", sealed.bytes()).is_ok()))
    }),
];

/// Calls a second, by a thread for each of `keyspaces`.
fn rate(keyspaces: [&Keyspace; 2], call: Call) -> f64 {
    const COUNT: u32 = 8000;
    let together = Barrier::new(keyspaces.len());
    let run = &|keyspace| {
        let mut call = call(keyspace);
        together.wait();
        let start = Instant::now();
        (0..COUNT).for_each(|_| call());
        f64::from(COUNT) / start.elapsed().as_secs_f64()
    };
    thread::scope(|scope| {
        let threads = keyspaces.map(|keyspace| scope.spawn(move || run(keyspace)));
        threads.into_iter().map(|thread| thread.join().expect("a rate")).sum()
    })
}

/// Prints the rate of two threads on one keyring over that of two with one each: the median of the rounds.
fn share() -> Result {
    let keyrings = [keyring()?, keyring()?];
    let [first, second] = keyrings.each_ref().map(|keyring| keyring.keyspace("raft"));
    let (first, second) = (first?, second?);
    println!("\n| two threads, 64 B | one keyring / one each |\n|---|---|");
    for (name, call) in CALLS {
        let ratio = |_| rate([&first, &first], call) / rate([&first, &second], call);
        let mut ratios: Vec<f64> = (0..3 * ROUNDS).map(ratio).collect();
        ratios.sort_by(f64::total_cmp);
        println!("| {name} | {:.2} |", ratios[ratios.len() / 2]);
    }
    Ok(())
}

fn main() -> Result {
    let keyring = keyring()?;
    let raft = keyring.keyspace("raft")?;
    let streams = raft.streams();
    println!("| | one thread, ms | two, ms | times faster |\n|---|---|---|---|");

    let plain = vec![7; STREAM];
    let mut sealed = vec![7; STREAM_HEADER_LEN + STREAM + 32 * (STREAM >> 16)];
    compare("stream, written", |threads| {
        time(|| {
            let mut writer = streams.create("snapshot", Cursor::new(&mut sealed[..]))?;
            writer.copy_from(&mut &plain[..], threads)?;
            writer.finish(LogId::START, b"").map(|(_, stream)| stream.durable())
        })
    })?;
    let mut read = vec![7; STREAM];
    compare("stream, read", |threads| {
        time(|| {
            streams.open("snapshot", Cursor::new(&sealed[..]))?.copy_to(&mut &mut read[..], threads)
        })
    })?;
    share()
}

//! The time and memory of an import. It needs Linux: `cargo bench --manifest-path benches/raft/Cargo.toml --bench import`.
//!
//! The source is generated as it is read, so the process's memory is the import's. The peer writes the same bytes to a
//! plain file, and syncs it once.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read};
use std::path::Path;
use std::time::Instant;

use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, Protector, UnlockKey};
use nodeseal_openraft10::{Encoding, Import};
use openraft::entry::RaftEntry;
use openraft::type_config::alias::{EntryOf, LeaderIdOf, LogIdOf, SnapshotMetaOf};
use openraft::{BasicNode, LogId, Membership, StoredMembership, Vote};

openraft::declare_raft_types!(Types: D = String, AsyncRuntime = openraft_rt_tokio::TokioRuntime);

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

fn id(index: u64) -> LogIdOf<Types> {
    LogId::new(LeaderIdOf::<Types> { term: 1, node_id: 1 }, index)
}

fn entries(count: u64) -> impl Iterator<Item = EntryOf<Types>> {
    (1..=count).map(|index| EntryOf::<Types>::new_normal(id(index), "x".repeat(256)))
}

fn import(dir: &Path, count: u64, snapshot: impl Read) -> Result {
    let protector = Protector::unlock_key(&UnlockKey::generate()?);
    let keyring = Keyring::create(dir, &Identity::new("prod", "m1")?, protector, &[])?;
    let (dir, options) = (dir.join("sealed"), Options::new("raft"));
    let (vote, last) = (Some(Vote::new(1, 1)), Some(id(count)));
    let begun = Import::<Types>::begin(dir, &keyring, options, Encoding::Json, vote, last, last)?;
    let mut import = begun.ok_or("it has finished before")?;
    let alone = Membership::new(vec![[1].into()], BTreeMap::from([(1, BasicNode::default())]))?;
    let last_membership = StoredMembership::new(Some(id(0)), alone);
    import.snapshot(
        &SnapshotMetaOf::<Types> { last_log_id: Some(id(0)), last_membership },
        snapshot,
    )?;
    import.append(entries(count))?;
    Ok(import.finish()?)
}

fn copy(dir: &Path, count: u64, mut snapshot: impl Read) -> Result {
    let mut file = BufWriter::with_capacity(1 << 20, File::create(dir.join("plain"))?);
    io::copy(&mut snapshot, &mut file)?;
    entries(count).try_for_each(|entry| serde_json::to_writer(&mut file, &entry))?;
    Ok(file.into_inner()?.sync_all()?)
}

/// Returns the median of three runs, in seconds.
fn time(run: impl Fn(&Path) -> Result) -> Result<f64> {
    let mut times = [0.0; 3];
    for time in &mut times {
        let (dir, begun) = (tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?, Instant::now());
        run(dir.path())?;
        *time = begun.elapsed().as_secs_f64();
    }
    times.sort_by(f64::total_cmp);
    Ok(times[1])
}

fn main() -> Result {
    println!(
        "| Entries | Snapshot | Import | Plain file | Ratio | Peak memory |\n|---|---|---|---|---|---|"
    );
    for scale in [1, 2, 4] {
        let (count, mib) = (250_000 * scale, 64 * scale);
        let snapshot = || io::repeat(7).take(mib << 20);
        let ours = time(|dir| import(dir, count, snapshot()))?;
        let plain = time(|dir| copy(dir, count, snapshot()))?;
        let status = fs::read_to_string("/proc/self/status")?;
        let peak = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
        let peak = peak.ok_or("no VmHWM")?.parse::<u64>()? * 1024 / 1_000_000;
        println!(
            "| {count} | {mib} MiB | {ours:.1} s | {plain:.1} s | {:.2}× | {peak} MB |",
            plain / ours
        );
    }
    Ok(())
}

//! Re-seals a million rows, beside rewriting them unsealed: `cargo bench -p own-database [-- ROWS]`.
//!
//! The files are in `TMPDIR`. On a tmpfs, syncs cost nothing and the cipher's share is largest.

use std::path::Path;
use std::time::Instant;
use std::{env, fs};

use nodeseal::UnlockKey;
use nodeseal::data_keys::{DekState, KeyChange};
use own_database::{Database, Keys, PAGE, Redb, Result, Sqlite, Transaction};

const VALUE: [u8; 100] = [b'v'; 100];
const ROUNDS: usize = 3;

fn main() -> Result<()> {
    let rows = env::args().find_map(|arg| arg.parse().ok()).unwrap_or(1_000_000);
    println!(
        "{rows} rows of {} bytes, {PAGE} in each durable commit; median of {ROUNDS}",
        VALUE.len()
    );
    // The peak is the whole process's, so the database with the smaller cache comes first.
    measure("SQLite", Sqlite::open, rows)?;
    measure("redb", Redb::open, rows)
}

fn measure<D: Database>(name: &str, open: fn(&Path) -> Result<D>, rows: u32) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (plain, sealed) =
        (open(&directory.path().join("plain"))?, open(&directory.path().join("sealed"))?);
    let mut keys = Keys::start(&sealed, UnlockKey::generate()?)?;
    for first in (0..rows).step_by(PAGE) {
        let ids = || (first..rows).take(PAGE).map(|n| format!("row/{n:010}"));
        plain.write(|tx| ids().try_for_each(|id| tx.put(&id, &VALUE)))?;
        sealed.write(|tx| ids().try_for_each(|id| keys.put(tx, &id, &VALUE)))?;
    }

    // The three take turns, so that a busy machine slows them alike.
    let mut rates = [const { Vec::new() }; 3];
    for _ in 0..ROUNDS {
        rates[0]
            .push(rate(rows, || rewrite(&plain, |tx, id, _, new| tx.put(id, new).map(|()| true)))?);
        rates[1].push(rate(rows, || rewrite(&plain, |tx, id, old, new| tx.swap(id, old, new)))?);
        sealed.write(|tx| keys.change(tx, KeyChange::Rotate))?;
        rates[2].push(rate(rows, || Ok(keys.reseal(&sealed)?.replaced))?);
    }
    // This fails if a row was left out.
    let old = sealed.read(|tx| Ok(keys.reload(&tx.keys()?)?.deks(DekState::Retired)))?;
    keys.destroy(&sealed, &old)?;

    let [put, swap, reseal] = rates.map(|mut rates| {
        rates.sort_by(f64::total_cmp);
        rates[ROUNDS / 2]
    });
    println!("{name}");
    println!("  unsealed, overwritten     {put:9.0} rows/s");
    println!("  unsealed, compared first  {swap:9.0} rows/s");
    println!(
        "  re-sealed                 {reseal:9.0} rows/s, {:.2} of the faster",
        reseal / put.max(swap)
    );
    println!("  peak memory so far        {}", peak_memory().as_deref().unwrap_or("unknown"));
    Ok(())
}

/// Pages through the rows as `Keys::reseal` does. Each changes, since SQLite skips a write of equal bytes.
fn rewrite(
    db: &impl Database,
    store: impl Fn(&mut dyn Transaction, &str, &[u8], &[u8]) -> Result<bool>,
) -> Result<u64> {
    let (mut page, mut replaced) = (db.read(|tx| tx.page(None))?, 0);
    while let Some((last, _)) = page.last() {
        db.write(|tx| {
            page.iter().try_for_each(|(id, old)| {
                replaced += u64::from(store(tx, id, old, &[!old[0]; VALUE.len()])?);
                Ok(())
            })
        })?;
        page = db.read(|tx| tx.page(Some(last)))?;
    }
    Ok(replaced)
}

fn rate(rows: u32, replace: impl FnOnce() -> Result<u64>) -> Result<f64> {
    let start = Instant::now();
    if replace()? != u64::from(rows) {
        return Err("not every row was replaced".into());
    }
    Ok(f64::from(rows) / start.elapsed().as_secs_f64())
}

fn peak_memory() -> Option<String> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    status.lines().find_map(|line| Some(format!("{:>12}", line.strip_prefix("VmHWM:")?.trim())))
}

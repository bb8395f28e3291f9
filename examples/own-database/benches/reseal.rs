//! Re-seals a million rows, beside rewriting them unsealed: `cargo bench -p own-database [-- ROWS]`.
//!
//! The files are in `TMPDIR`. On a tmpfs, syncs cost nothing and the cipher's share is largest.

use std::time::{Duration, Instant};
use std::{env, fs};

use nodeseal::UnlockKey;
use nodeseal::data_keys::{
    DatabaseResult as Result, KeyChange, SharedKeys, StartOptions, block_on,
};
use own_database::{Embedded, Redb, Sqlite};

const VALUE: [u8; 100] = [b'v'; 100];
const PAGE: usize = 1000;
const ROUNDS: usize = 3;

fn main() -> Result<()> {
    let rows = env::args().find_map(|arg| arg.parse().ok()).unwrap_or(1_000_000);
    println!(
        "{rows} rows of {} bytes, {PAGE} in each durable commit; median of {ROUNDS}",
        VALUE.len()
    );
    // The peak is the whole process's, so the database with the smaller cache comes first.
    measure::<Sqlite>("SQLite", rows)?;
    measure::<Redb>("redb", rows)
}

fn measure<D: Embedded>(name: &str, rows: u32) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (plain, sealed) =
        (D::open(&directory.path().join("plain"))?, D::open(&directory.path().join("sealed"))?);
    for first in (0..rows).step_by(PAGE) {
        let page: Vec<_> =
            (first..rows).take(PAGE).map(|n| (format!("row/{n:010}"), &VALUE[..])).collect();
        [&plain, &sealed].iter().try_for_each(|db| db.transaction(|tx| D::put(tx, &page)))?;
    }
    // There is no reader for `maintain` to wait for.
    let options = StartOptions::new("prod").key(UnlockKey::generate()?).max_age(Duration::ZERO);
    let keys = block_on(SharedKeys::start(sealed, options.unsealed(|_, _, it| Some(it.into()))))?;
    rate(rows, || Ok(block_on(keys.migrate(|_, _| None))?.replaced))?;

    // The two take turns, so that a busy machine slows them alike.
    let mut rates = [const { Vec::new() }; 2];
    for _ in 0..ROUNDS {
        rates[0].push(rate(rows, || rewrite(&plain))?);
        block_on(keys.change(KeyChange::Rotate))?;
        rates[1].push(rate(rows, || Ok(block_on(keys.maintain())?.replaced))?);
    }
    let [put, reseal] = rates.map(|mut rates| {
        rates.sort_by(f64::total_cmp);
        rates[ROUNDS / 2]
    });
    println!("{name}");
    println!("  unsealed, overwritten  {put:9.0} rows/s");
    println!("  re-sealed and counted  {reseal:9.0} rows/s, {:.2}×", reseal / put);
    println!("  peak memory so far     {}", peak_memory().as_deref().unwrap_or("unknown"));
    Ok(())
}

/// Pages through the rows. Each changes, since SQLite skips a write of equal bytes.
fn rewrite<D: Embedded>(db: &D) -> Result<u64> {
    let (mut page, mut replaced) = (block_on(db.page("secrets", None))?, 0);
    while let Some((last, old)) = page.last() {
        let new = [!old[0]; VALUE.len()];
        let rows: Vec<_> = page.iter().map(|(id, _)| (id, &new[..])).collect();
        db.transaction(|tx| D::put(tx, &rows))?;
        replaced += u64::try_from(rows.len())?;
        page = block_on(db.page("secrets", Some(last)))?;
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

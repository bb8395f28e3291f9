//! The life of a database's keys, without a runtime: `cargo run -p own-database -- redb`, or `-- sqlite`.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

use nodeseal::UnlockKey;
use nodeseal::data_keys::{DatabaseResult, KeyChange, Permit, SharedKeys, StartOptions, block_on};
use own_database::{Embedded, Redb, Sqlite};

const SECRET: &str = "the value of every row";

fn main() -> DatabaseResult<()> {
    match env::args().nth(1).as_deref() {
        Some("redb") => life_cycle::<Redb>(),
        Some("sqlite") => life_cycle::<Sqlite>(),
        _ => Err("usage: own-database redb|sqlite".into()),
    }
}

fn life_cycle<D: Embedded>() -> DatabaseResult<()> {
    let directory = tempfile::tempdir()?;
    let (path, backup) = (directory.path().join("db"), directory.path().join("backup"));
    let db = D::open(&path)?;
    let rows: Vec<_> = (0..1500).map(|n| (n.to_string(), SECRET.as_bytes())).collect();
    db.transaction(|tx| D::put(tx, &rows[2..]))?;
    assert!(has_plaintext(directory.path())?);
    // A real program reads these from where its operator has saved them.
    let (first_key, new_key) = (Arc::new(UnlockKey::generate()?), Arc::new(UnlockKey::generate()?));

    let options = StartOptions::new("prod").key(first_key.clone());
    let options = options.unsealed(|_label, _id, plaintext| Some(plaintext.into()));
    let keys = block_on(SharedKeys::start(db.clone(), options))?;
    block_on(keys.put("secrets", "0", SECRET.as_bytes()))?;
    db.transaction(|tx| {
        let sealed = block_on(keys.seal_in(tx, "secrets", "1", SECRET.as_bytes()))?;
        D::put(tx, &[("1", &sealed)])
    })?;

    println!("migration: {}", block_on(keys.migrate(|_label, _id| None))?);
    db.compact()?;
    assert!(!has_plaintext(directory.path())?);
    println!("compaction: no plaintext is left in the files");
    drop((keys, db));
    fs::copy(&path, &backup)?;

    let keys = start::<D>(&path, &first_key)?;
    block_on(keys.change(KeyChange::Rotate))?;
    println!("rotation: {}", block_on(keys.maintain())?);

    block_on(keys.change(KeyChange::AddUnlockKey(&new_key)))?;
    block_on(keys.change(KeyChange::KeepUnlockKey(&new_key)))?;
    println!("new unlock key: {}", block_on(keys.maintain())?);

    // Without the permit, this is refused for a week.
    let destroyed = block_on(keys.destroy(&[Permit::After(Duration::ZERO)]))?;
    println!("destruction: {destroyed} DEKs are gone");
    drop(keys);

    for (step, path, right, wrong) in
        [("restart", path, &new_key, &first_key), ("restore", backup, &first_key, &new_key)]
    {
        assert!(start::<D>(&path, wrong).is_err());
        let keys = start::<D>(&path, right)?;
        for (id, value) in &rows {
            assert!(block_on(keys.get("secrets", id))?.is_some_and(|it| it.expose() == *value));
        }
        println!("{step}: all {} rows open, and only with the unlock key of that day", rows.len());
    }
    Ok(())
}

fn start<D: Embedded>(path: &Path, key: &Arc<UnlockKey>) -> DatabaseResult<SharedKeys<D>> {
    Ok(block_on(SharedKeys::start(D::open(path)?, StartOptions::new("prod").key(key.clone())))?)
}

/// Searches from another process, because closing a database's file in this one would release SQLite's locks on it.
fn has_plaintext(directory: &Path) -> DatabaseResult<bool> {
    match Command::new("grep").args(["-rqaF", SECRET]).arg(directory).status()?.code() {
        Some(code @ (0 | 1)) => Ok(code == 0),
        _ => Err("grep failed".into()),
    }
}

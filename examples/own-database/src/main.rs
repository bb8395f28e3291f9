//! The life of a database's keys, one checked fact per line: `cargo run -p own-database -- redb`, or `-- sqlite`.

mod writer;

use std::env;
use std::path::Path;
use std::process::Command;

use nodeseal::data_keys::{DekState, KeyChange};
use nodeseal::{DataKeys, Error, ErrorKind, UnlockKey};
use own_database::{CLUSTER, Database, Keys, Redb, Result, Sqlite, TABLE};

use crate::writer::{PLAINTEXT, Writer, row};

const WRITERS: [&str; 3] = ["m1", "m2", "m3"];
const OLD_ROWS: u32 = 1500;

/// Prints a fact, or ends the program if it does not hold.
macro_rules! fact {
    ($holds:expr, $($text:tt)+) => {
        if $holds { println!($($text)+) } else { return Err(format!("not true: {}", format!($($text)+)).into()) }
    };
}

fn main() -> Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["redb"] => tell(Redb::open, Redb::compact, |name, db, _| Writer::thread(name, db.clone())),
        ["sqlite"] => {
            tell(Sqlite::open, Sqlite::compact, |name, _, path| Writer::process(name, path))
        }
        ["writer", name, path] => writer::in_process(name, Path::new(path)),
        _ => Err("usage: own-database redb|sqlite".into()),
    }
}

fn tell<D: Database>(
    open: fn(&Path) -> Result<D>,
    compact: fn(&D) -> Result<()>,
    spawn: fn(&'static str, &D, &Path) -> Result<Writer>,
) -> Result<()> {
    let (live, shelf) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let (path, backup_path) = (live.path().join("db"), shelf.path().join("db"));
    let db = open(&path)?;

    db.write(|tx| {
        (0..OLD_ROWS).map(|n| row("old", n)).try_for_each(|(id, value)| tx.put(&id, &value))
    })?;
    let writers =
        WRITERS.map(|name| spawn(name, &db, &path)).into_iter().collect::<Result<Vec<_>>>()?;
    let rows = acknowledged(&writers)?.len();
    fact!(
        has_plaintext(live.path())?,
        "plaintext: {rows} rows are readable on disk, and three writers add more"
    );

    // Readers must accept both kinds of row before any writer seals.
    let first_key = UnlockKey::generate()?;
    let mut keys = Keys::start(&db, copy(&first_key)?)?;
    keys.migrating = true;
    writers.iter().try_for_each(|writer| writer.give(&first_key))?;
    let rows = acknowledged(&writers)?;
    fact!(
        intact(&db, &mut keys, &rows)?,
        "migration: the writers seal, and all {} rows read, sealed or not",
        rows.len()
    );
    let done = keys.reseal(&db)?;
    fact!(
        done.replaced >= OLD_ROWS.into() && done.unreadable == 0,
        "migration: {} rows were sealed in place",
        done.replaced
    );
    keys.migrating = false;
    let rows = acknowledged(&writers)?;
    fact!(
        intact(&db, &mut keys, &rows)?,
        "migration: all {} rows open with plaintext refused",
        rows.len()
    );
    compact(&db)?;
    fact!(!has_plaintext(live.path())?, "compaction: no plaintext is left in the files");

    let backed_up = acknowledged(&writers)?;
    back_up(&db, &open(&backup_path)?)?;
    fact!(
        !has_plaintext(shelf.path())?,
        "backup: it holds the rows and their keys, and no plaintext"
    );

    let (id, _) = row("old", 0);
    let under_first_dek = db.read(|tx| tx.get(&id))?.ok_or("a row is missing")?;
    db.write(|tx| keys.change(tx, KeyChange::Rotate))?;
    let rows = acknowledged(&writers)?;
    fact!(
        intact(&db, &mut keys, &rows)?,
        "rotation: the writers continue, and all {} rows open",
        rows.len()
    );
    let done = keys.reseal(&db)?;
    fact!(
        done.replaced >= OLD_ROWS.into() && done.current >= 3 && done.unreadable == 0,
        "rotation: {} rows were re-sealed, and the writers had put {} under the new DEK",
        done.replaced,
        done.current
    );

    let second_key = UnlockKey::generate()?;
    db.write(|tx| keys.change(tx, KeyChange::AddUnlockKey(&second_key)))?;
    for (done, writer) in (1..).zip(&writers) {
        writer.give(&second_key)?;
        let both = unlocks(&db, &first_key)? && unlocks(&db, &second_key)?;
        let rows = acknowledged(&writers)?;
        fact!(
            both && intact(&db, &mut keys, &rows)?,
            "unlock key: {done} of 3 writers have the new one, and both are valid"
        );
    }
    let mut keys = Keys::start(&db, copy(&second_key)?)?;
    db.write(|tx| keys.change(tx, KeyChange::KeepUnlockKey(&second_key)))?;
    fact!(
        !unlocks(&db, &first_key)? && unlocks(&db, &second_key)?,
        "unlock key: only the new one is valid"
    );

    let old = db.read(|tx| Ok(keys.reload(&tx.keys()?)?.deks(DekState::Retired)))?;
    keys.reseal(&db)?;
    keys.destroy(&db, &old)?;
    let opened = db.read(|tx| Ok(keys.reload(&tx.keys()?)?.open(TABLE, &id, &under_first_dek)))?;
    fact!(
        matches!(opened, Err(Error::UnknownDek(_))),
        "destruction: {} DEKs are gone, and a copy of an old row no longer opens",
        old.len()
    );
    let rows = acknowledged(&writers)?;
    fact!(intact(&db, &mut keys, &rows)?, "destruction: all {} rows open", rows.len());
    writers.into_iter().try_for_each(Writer::stop)?;

    let restored = open(&backup_path)?;
    fact!(!unlocks(&restored, &second_key)?, "restore: the backup needs the unlock key of its day");
    let mut keys = Keys::start(&restored, first_key)?;
    fact!(
        intact(&restored, &mut keys, &backed_up)?,
        "restore: with that key, all {} rows open under the destroyed DEK",
        backed_up.len()
    );
    Ok(())
}

/// Waits until each writer has committed another row, and returns all acknowledged rows.
fn acknowledged(writers: &[Writer]) -> Result<Vec<(String, Vec<u8>)>> {
    let mut rows: Vec<_> = (0..OLD_ROWS).map(|n| row("old", n)).collect();
    for writer in writers {
        rows.extend((0..writer.acknowledged()?).map(|n| row(writer.name, n)));
    }
    Ok(rows)
}

/// Returns whether each of the rows has its value.
fn intact(db: &impl Database, keys: &mut Keys, rows: &[(String, Vec<u8>)]) -> Result<bool> {
    db.read(|tx| {
        rows.iter().try_fold(true, |so_far, (id, value)| {
            Ok(so_far && keys.get(tx, id)?.is_some_and(|found| found.expose() == value))
        })
    })
}

fn unlocks(db: &impl Database, unlock_key: &UnlockKey) -> Result<bool> {
    match DataKeys::unlock(&db.read(|tx| tx.keys())?, CLUSTER, unlock_key) {
        Err(error) if error.kind() == ErrorKind::Key => Ok(false),
        unlocked => Ok(unlocked.map(|_| true)?),
    }
}

/// Copies the keys and the rows from one snapshot, as any consistent backup does.
fn back_up(db: &impl Database, backup: &impl Database) -> Result<()> {
    db.read(|from| {
        backup.write(|to| {
            let mut page = from.page(None)?;
            while let Some((last, _)) = page.last() {
                page.iter().try_for_each(|(id, row)| to.put(id, row))?;
                page = from.page(Some(last))?;
            }
            to.set_keys(&from.keys()?)
        })
    })
}

/// Searches from another process, because closing a database's file in this one would release SQLite's locks on it.
fn has_plaintext(directory: &Path) -> Result<bool> {
    match Command::new("grep").args(["-rqaF", PLAINTEXT]).arg(directory).status()?.code() {
        Some(code @ (0 | 1)) => Ok(code == 0),
        _ => Err("grep failed".into()),
    }
}

/// Stands for a node that reads the key from its configuration.
fn copy(unlock_key: &UnlockKey) -> Result<UnlockKey> {
    Ok(UnlockKey::from_text(&unlock_key.to_text())?)
}

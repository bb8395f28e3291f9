//! A process is killed while it changes its key file, and a child that it had forked lives on with the same
//! handles.

use std::io::{Read, Write};
use std::path::Path;
use std::ptr;
use std::time::Duration;

use nodeseal::seal::{Era, LogId, RECORD_OVERHEAD};
use nodeseal::{Error, Keyring, LockPolicy, Opened, Protector, Reason, UnlockKey};

use super::writes::{me, refused};
use super::{PLAIN, TERM, alone, pipe};

const RECORD: usize = RECORD_OVERHEAD + PLAIN.len();

fn id() -> LogId {
    LogId::new(1, TERM)
}

/// Declares leaks, one after the other, and says what is sealed under each new DEK. Never returns.
fn defend(keyring: &Keyring, mut say: impl Write) -> ! {
    let log = keyring.keyspace("mine").unwrap().log();
    loop {
        let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
        let mut record = [&[0; RECORD_OVERHEAD], PLAIN].concat();
        log.seal_in_place(id(), Era::NONE, &mut record).unwrap().durable();
        say.write_all(&record).unwrap();
        let mut sweep = keyring.sweep().unwrap();
        sweep.see(&record).unwrap();
        sweep.shown("mine");
        sweep.finish_after(|| Ok(())).unwrap();
    }
}

fn open(dir: &Path, key: &UnlockKey) -> Result<Keyring, Error> {
    match Keyring::open(dir, &me(), LockPolicy::Locked)? {
        Opened::Locked(locked) => Ok(locked.unlock(key)?),
        _ => panic!("not locked"),
    }
}

#[test]
fn the_child_of_a_killed_process_holds_its_key_file_and_changes_nothing() {
    let _alone = alone();
    let dir = tempfile::tempdir().unwrap();
    let key = UnlockKey::generate().unwrap();
    drop(Keyring::create(dir.path(), &me(), Protector::unlock_key(&key), &[]).unwrap());
    let text = key.to_text();
    for round in 0..30 {
        let [(mut records, say), (mut refusal, refuse), (mut alive, dead), (mut wait, go)] =
            [pipe(), pipe(), pipe(), pipe()];
        // SAFETY: the child has this thread alone, which holds no lock but this test's; it never returns.
        let defender = unsafe { libc::fork() };
        if defender == 0 {
            drop((refusal, go));
            let key = UnlockKey::from_text(&text).unwrap();
            let keyring = open(dir.path(), &key).unwrap();
            // SAFETY: as above.
            if unsafe { libc::fork() } != 0 {
                drop((refuse, alive));
                defend(&keyring, say);
            }
            drop((say, dead));
            // Until nobody has the other end.
            let _ = alive.read(&mut [0]);
            refused("rotate", keyring.rotate_dek(Reason::Requested));
            refused("attach", keyring.attach("x", b"of the child"));
            let _ = (&refuse).write_all(b"refused");
            let _ = wait.read(&mut [0]);
            // SAFETY: ends the child at once.
            unsafe { libc::_exit(0) }
        }
        drop((say, refuse, alive, dead, wait));
        let mut record = vec![0; RECORD];
        records.read_exact(&mut record).unwrap();
        std::thread::sleep(Duration::from_micros(round * 200));
        // SAFETY: the defender is this process's child, which nobody has waited for.
        assert_eq!(unsafe { libc::kill(defender, libc::SIGKILL) }, 0);
        let mut later = Vec::new();
        records.read_to_end(&mut later).unwrap();
        if let Some(last) = later.chunks_exact(RECORD).last() {
            record.copy_from_slice(last);
        }
        // SAFETY: as above; no status is asked for.
        assert_eq!(unsafe { libc::waitpid(defender, ptr::null_mut(), 0) }, defender);
        let mut said = [0; 7];
        refusal.read_exact(&mut said).unwrap();
        assert!(matches!(open(dir.path(), &key), Err(Error::Busy(_))), "the child holds it");
        drop(go);
        let keyring = loop {
            match open(dir.path(), &key) {
                Err(Error::Busy(_)) => std::thread::yield_now(),
                opened => break opened.unwrap(),
            }
        };
        let log = keyring.keyspace("mine").unwrap().log();
        assert_eq!(log.open_in_place(id(), Era::NONE, &mut record).unwrap(), PLAIN);
        assert!(keyring.attachment("x").is_none());
    }
}

//! The keyring's live set: threads seal and open while DEKs are added and dropped.

use core::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::Mutex;

use nodeseal::fs::{Loss, SimFs};
use nodeseal::seal::Cells;
use nodeseal::{Error, Keyring, Misuse, Reason, UnlockKey};

use crate::{explore, locked, one_of, together, unlock};

/// An engine that stores sealed cells itself.
struct Engine {
    disk: SimFs,
    key: UnlockKey,
    keyring: Keyring,
    cells: Cells,
    /// The durable cells, with their rows.
    stored: Mutex<Vec<([u8; 8], Vec<u8>)>>,
    sealed: AtomicU64,
}

impl Engine {
    fn new() -> Self {
        let (disk, key, keyring) = locked();
        let cells = keyring.keyspace("raft").unwrap().cells();
        Self { disk, key, keyring, cells, stored: Mutex::default(), sealed: 0.into() }
    }

    fn seal(&self) {
        for _ in 0..3 {
            let row = self.sealed.fetch_add(1, SeqCst).to_le_bytes();
            let cell = self.cells.seal("rows", &row, &row).unwrap();
            self.stored.lock().unwrap().push((row, cell.bytes().to_vec()));
            cell.durable();
        }
    }

    fn open_with(&self, cells: &Cells, stored: &[([u8; 8], Vec<u8>)]) {
        for (row, cell) in stored {
            assert_eq!(cells.open("rows", row, cell).unwrap().expose(), row);
        }
    }

    fn open(&self) {
        self.open_with(&self.cells, &self.stored.lock().unwrap());
    }

    fn rotate(&self) {
        let _ = self.keyring.rotate_dek(one_of(&[Reason::Requested, Reason::Leaked])).unwrap();
        for (row, cell) in self.stored.lock().unwrap().iter_mut() {
            if let Some(again) = self.cells.reseal("rows", row, cell).unwrap() {
                *cell = again.bytes().to_vec();
                again.durable();
            }
        }
        let mut sweep = match self.keyring.sweep() {
            Err(Error::Misuse(Misuse::InFlight)) => return,
            sweep => sweep.unwrap(),
        };
        self.stored.lock().unwrap().iter().for_each(|(_, cell)| sweep.see(cell).unwrap());
        sweep.shown("raft");
        match sweep.finish_after(|| Ok(())) {
            // The scheduler may keep a thread that holds a guard from running.
            Err(Error::Misuse(Misuse::InFlight)) => {}
            finished => drop(finished.unwrap()),
        }
    }

    /// Checks the key file as a power cut would leave it now.
    fn cut_power(&self) {
        let stored = self.stored.lock().unwrap();
        let keyring = unlock(&self.disk.after_power_cut(Loss::Dropped, 0), &self.key);
        self.open_with(&keyring.keyspace("raft").unwrap().cells(), &stored);
    }
}

fn check(threads: &'static [fn(&Engine)]) {
    explore(move || together(Engine::new(), threads).cut_power());
}

#[test]
fn a_sweep_keeps_the_dek_of_a_cell_in_flight() {
    check(&[Engine::seal, Engine::seal, Engine::rotate, Engine::open, Engine::cut_power]);
}

#[test]
fn two_sweeps_run_at_once() {
    check(&[Engine::seal, Engine::rotate, Engine::rotate, Engine::cut_power]);
}

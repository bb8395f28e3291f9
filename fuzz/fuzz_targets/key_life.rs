//! The life of a key file on a disk with faults. The first byte chooses whether it begins locked, and steps follow.
//!
//! The model knows only what was sealed and which calls succeeded. It never reads the keyring's status.
#![no_main]

use std::collections::BTreeMap;
use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use nodeseal::fs::SimFs;
use nodeseal::seal::Cells;
use nodeseal::{Keyring, LockRecord, Reason, Rekey, Result};
use nodeseal_fuzz::fixed::KEYSPACE;
use nodeseal_fuzz::split_mode;
use nodeseal_fuzz::step::Step;
use nodeseal_fuzz::unlock::{Keys, NO_KEY, create, key};

/// Too few to fill the key file with DEKs, which would postpone rotations.
const STEPS: usize = 24;
const TABLE: &str = "table";
const ATTACHMENT: &str = "tls";

/// A new node, by the number of its key.
static DISKS: LazyLock<[SimFs; 2]> = LazyLock::new(|| {
    [NO_KEY, 1].map(|number| {
        let disk = SimFs::new();
        drop(create(&disk, number).keyspace(KEYSPACE).expect("a new keyspace"));
        disk
    })
});

/// A cell that was sealed at some time. Its plaintext is its row.
struct Sealed {
    row: u8,
    bytes: Vec<u8>,
    while_locked: bool,
}

impl Sealed {
    fn opens(&self, cells: &Cells) -> bool {
        cells.open(TABLE, &[self.row], &self.bytes).is_ok_and(|plain| plain.expose() == [self.row])
    }
}

struct Node {
    disk: SimFs,
    keyring: Option<Keyring>,
    keys: Keys,
    version: u64,
    history: Vec<Sealed>,
    /// The cells that are still stored, as positions in the history by row.
    stored: BTreeMap<u8, usize>,
    /// The number of cells in the history whose DEKs an attacker may have.
    compromised: usize,
    /// The possible values of the attachment.
    attached: Vec<Option<Vec<u8>>>,
}

impl Node {
    fn keyring(&self) -> &Keyring {
        self.keyring.as_ref().expect("the node runs")
    }

    fn cells(&self) -> Result<Cells> {
        Ok(self.keyring().keyspace(KEYSPACE)?.cells())
    }

    fn act(&mut self, Step { action, argument, .. }: Step) -> Result<()> {
        match action % 10 {
            0 => self.seal(argument % 4)?,
            1 => self.reseal(argument & 0xf0)?,
            2 => self.sweep()?,
            3 => self.keyring().rotate_dek(Reason::Requested).map(drop)?,
            4 => {
                let _ = self.keyring().rotate_dek(Reason::Leaked)?;
                self.compromised = self.history.len();
            }
            5 => {
                let rekey = [Rekey::NewDek, Rekey::KeepDek, Rekey::Leaked];
                self.lock(1 + argument % 4, rekey[usize::from(argument / 4 % 3)])?;
            }
            6 => {
                self.version += 1;
                self.keys.possible.push(NO_KEY);
                let _ = self.keyring().reconcile(&LockRecord::off(self.version))?;
            }
            7 => {
                self.attached.push(Some(vec![argument]));
                self.keyring().attach(ATTACHMENT, &[argument])?;
                self.attached = vec![Some(vec![argument])];
            }
            8 => {
                self.attached.push(None);
                self.keyring().detach(ATTACHMENT)?;
                self.attached = vec![None];
            }
            _ => self.restart()?,
        }
        Ok(())
    }

    fn lock(&mut self, number: u8, rekey: Rekey) -> Result<()> {
        let replaces = rekey == Rekey::NewDek && !self.keys.possible.contains(&number);
        let was_unlocked = self.keys.possible.iter().all(|old| *old == NO_KEY);
        self.version += 1;
        self.keys.possible.push(number);
        let _ = self
            .keyring()
            .reconcile_with(&LockRecord::locked(self.version, &key(number)), rekey)?;
        self.keys.settle(&[number]);
        if replaces || was_unlocked || rekey == Rekey::Leaked {
            self.compromised = self.history.len();
        }
        Ok(())
    }

    fn seal(&mut self, row: u8) -> Result<()> {
        let cell = self.cells()?.seal(TABLE, &[row], &[row])?;
        self.store(row, cell.bytes());
        cell.durable();
        Ok(())
    }

    /// Re-seals the stored cells, except for the rows that the upper four bits of `skipped` name.
    fn reseal(&mut self, skipped: u8) -> Result<()> {
        let cells = self.cells()?;
        for (row, at) in self.stored.clone() {
            if skipped & (0x10_u8 << row) != 0 {
                continue;
            }
            if let Some(cell) = cells.reseal(TABLE, &[row], &self.history[at].bytes)? {
                self.store(row, cell.bytes());
                cell.durable();
            }
        }
        Ok(())
    }

    fn store(&mut self, row: u8, bytes: &[u8]) {
        let same_dek = |old: &Sealed| old.bytes[1..9] == bytes[1..9];
        assert!(!self.history[..self.compromised].iter().any(same_dek), "a compromised DEK seals");
        let while_locked = !self.keys.possible.contains(&NO_KEY);
        self.stored.insert(row, self.history.len());
        self.history.push(Sealed { row, bytes: bytes.to_vec(), while_locked });
    }

    fn sweep(&self) -> Result<()> {
        let mut sweep = self.keyring().sweep()?;
        for at in self.stored.values() {
            sweep.see(&self.history[*at].bytes)?;
        }
        sweep.shown(KEYSPACE);
        sweep.finish_after(|| Ok(())).map(drop)
    }

    fn restart(&mut self) -> Result<()> {
        self.keyring = None;
        let (keyring, number) = self.keys.open(&self.disk)?;
        let found = keyring.attachment(ATTACHMENT).map(|bytes| bytes.expose().to_vec());
        assert!(self.attached.contains(&found), "{found:?} is not among {:?}", self.attached);
        self.attached = vec![found];
        self.keyring = Some(keyring);
        let cells = self.cells()?;
        assert!(self.stored.values().all(|at| self.history[*at].opens(&cells)), "a cell is lost");
        if number == NO_KEY {
            let revealed = self.history.iter().any(|old| old.while_locked && old.opens(&cells));
            assert!(!revealed, "a DEK of the locked file is stored in plaintext");
        }
        Ok(())
    }
}

fuzz_target!(|data: &[u8]| {
    let (mode, steps) = split_mode(data);
    let mut node = Node {
        disk: DISKS[usize::from(mode % 2)].after_kill(),
        keyring: None,
        keys: Keys::new(mode % 2),
        version: 1,
        history: Vec::new(),
        stored: BTreeMap::new(),
        compromised: 0,
        attached: vec![None],
    };
    node.restart().expect("a new node opens");
    for step in Step::all(steps).take(STEPS) {
        step.inject(&node.disk, 24);
        step.acknowledged(node.act(step));
        if step.fault.is_some() {
            // A daemon continues after an error, and must not seal under a DEK that may be lost.
            if node.keyring.is_some() {
                step.acknowledged(node.seal(0));
            }
            node.disk = step.survivor(&node.disk);
            node.restart().expect("the key file survives a fault");
        }
    }
    node.reseal(0).expect("every stored cell opens");
    node.sweep().expect("no fault is left");
    node.restart().expect("no fault is left");
    let cells = node.cells().expect("no fault is left");
    let kept = node.history[..node.compromised].iter().any(|old| old.opens(&cells));
    assert!(!kept, "a compromised DEK outlives a sweep");
});

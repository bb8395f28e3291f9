//! A list of rows, which shows a command that is skipped or applied twice.

use std::fmt;
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use nodeseal::fs::{Fault, SimFs};
use nodeseal_openraft10::{Application, ClusterCommand};
use nodeseal_raft::Json;
use serde::{Deserialize, Serialize};

use super::database::{self, Database};

pub const FILE: &str = "/rows";
/// The row of a key command that the application has taken as its own.
pub const IGNORED: &str = "ignored";

/// The bytes of such commands.
static TAKEN: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

fn is_taken(command: &ClusterCommand) -> bool {
    TAKEN.lock().unwrap().iter().any(|bytes| bytes == command.encoded())
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Command {
    Add(Json<String>),
    Keys(ClusterCommand),
    /// postcard cannot read it back.
    Any(serde_json::Value),
    /// It takes room in the log, but none in the state.
    Scratch(String),
}

pub fn scratch(len: usize) -> Command {
    Command::Scratch("x".repeat(len))
}

pub fn add(row: &str) -> Command {
    Command::Add(Json::new(&row.to_owned()).unwrap())
}

impl From<ClusterCommand> for Command {
    fn from(command: ClusterCommand) -> Self {
        Self::Keys(command)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[derive(Clone, Default)]
pub struct Rows {
    rows: Arc<Mutex<Vec<String>>>,
    /// Its file is durable at once, so it is as far ahead of the log as the wrapper lets it be.
    disk: Option<SimFs>,
    /// It takes the place of both.
    pub database: Option<Arc<Database>>,
    /// The number of calls of `apply`.
    pub batches: Arc<AtomicUsize>,
    /// No snapshot is finished while it is set.
    pub holds_saves: Arc<AtomicBool>,
    /// Each snapshot takes longer than a round of the maintenance waits for it.
    pub saves_slowly: Arc<AtomicBool>,
    /// The number of calls of `save`.
    pub saves: Arc<AtomicUsize>,
    pub opens: Opens,
}

/// Where the rows of a snapshot are opened.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub enum Opens {
    #[default]
    InSave,
    InSnapshot,
    OnAnotherThread,
    /// `save` and `load` copy the sealed bytes.
    Never,
}

impl Rows {
    pub fn new(disk: &SimFs, is_on_disk: bool) -> Self {
        Self { disk: is_on_disk.then(|| disk.clone()), ..Self::default() }
    }

    pub fn in_database(database: Database) -> Self {
        Self { database: Some(Arc::new(database)), ..Self::default() }
    }

    /// Stands for a new build of the program, which differs only for the key command with these bytes.
    pub fn take_as_own(bytes: &[u8], takes: bool) {
        let mut taken = TAKEN.lock().unwrap();
        taken.retain(|other| other != bytes);
        taken.extend(takes.then(|| bytes.to_vec()));
    }

    pub fn all(&self) -> Vec<String> {
        self.opened(self.captured().unwrap()).unwrap()
    }

    fn captured(&self) -> io::Result<Vec<Vec<u8>>> {
        let plain =
            || Ok(self.rows.lock().unwrap().iter().map(|row| row.clone().into_bytes()).collect());
        self.database.as_deref().map_or_else(plain, Database::sealed)
    }

    fn opened(&self, rows: Vec<Vec<u8>>) -> io::Result<Vec<String>> {
        Ok(match &self.database {
            Some(it) => database::open(&it.keys, &rows).into_iter().collect::<Result<_, _>>()?,
            None => rows.into_iter().map(|row| String::from_utf8(row).unwrap()).collect(),
        })
    }

    fn store(&self, last: u64) -> io::Result<()> {
        let Some(disk) = &self.disk else { return Ok(()) };
        disk.write_file(Path::new(FILE), &serde_json::to_vec(&(last, self.all()))?)
    }
}

impl Application for Rows {
    type Command = Command;
    type Reply = String;
    type Snapshot = (Vec<Vec<u8>>, Self);

    fn cluster_command(command: &Command) -> Option<&ClusterCommand> {
        match command {
            Command::Keys(command) if !is_taken(command) => Some(command),
            _ => None,
        }
    }

    fn applied(&mut self) -> io::Result<Option<u64>> {
        if let Some(database) = &self.database {
            return database.last();
        }
        let file = self.disk.as_ref().and_then(|disk| disk.read_file(Path::new(FILE)));
        let Some(file) = file else { return Ok(None) };
        let (last, rows) = serde_json::from_slice(&file)?;
        *self.rows.lock().unwrap() = rows;
        Ok(Some(last))
    }

    fn apply(&mut self, commands: Vec<(u64, Command)>, last: u64) -> io::Result<Vec<String>> {
        self.batches.fetch_add(1, Ordering::Relaxed);
        let added = commands.into_iter().map(|(_, command)| match command {
            Command::Add(row) if *row == "fails" => Err(io::Error::other("a planted failure")),
            Command::Add(row) => Ok(row.into_inner()),
            Command::Any(value) => Ok(value.to_string()),
            Command::Scratch(_) => Ok(String::new()),
            Command::Keys(command) if is_taken(&command) => Ok(IGNORED.to_owned()),
            Command::Keys(_) => panic!("the application has got the cluster's keys"),
        });
        let added = added.collect::<io::Result<Vec<_>>>()?;
        if let Some(database) = &self.database {
            return database.write(false, &added, last).map(|()| added);
        }
        self.rows.lock().unwrap().extend(added.iter().filter(|row| !row.is_empty()).cloned());
        self.store(last).map(|()| added)
    }

    fn snapshot(&mut self) -> io::Result<Self::Snapshot> {
        if self.opens == Opens::InSnapshot {
            let plain = self.opened(self.captured()?)?.into_iter().map(String::into_bytes);
            return Ok((plain.collect(), Self { database: None, ..self.clone() }));
        }
        Ok((self.captured()?, self.clone()))
    }

    /// Like many programs, this loses the kind of an error, and the error of its last write.
    fn save((rows, this): Self::Snapshot, to: &mut dyn Write) -> io::Result<()> {
        if this.saves_slowly.load(Ordering::SeqCst) {
            std::thread::sleep(std::time::Duration::from_secs(6));
        }
        while this.holds_saves.load(Ordering::SeqCst) {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        this.saves.fetch_add(1, Ordering::SeqCst);
        let rows = match this.opens {
            Opens::InSave | Opens::InSnapshot => this.opened(rows)?,
            Opens::OnAnotherThread => {
                std::thread::scope(|scope| scope.spawn(|| this.opened(rows)).join().unwrap())?
            }
            Opens::Never => return Ok(serde_json::to_writer(to, &rows)?),
        };
        if rows.iter().any(|row| row == "fills the disk") {
            this.disk.unwrap().inject(0, Fault::Full);
        }
        serde_json::to_writer(BufWriter::new(to), &rows).map_err(io::Error::other)
    }

    fn load(&mut self, from: &mut dyn Read, last: u64) -> io::Result<()> {
        if self.opens == Opens::Never {
            return self.database.as_ref().unwrap().copy_in(serde_json::from_reader(from)?, last);
        }
        let rows: Vec<String> = serde_json::from_str(&io::read_to_string(from)?)?;
        if let Some(database) = &self.database {
            return database.write(true, &rows, last);
        }
        *self.rows.lock().unwrap() = rows;
        self.store(last)
    }
}

/// The rows that a client has sent.
#[derive(Clone, Default)]
pub struct Sent {
    count: u64,
    pub acknowledged: Vec<String>,
}

impl Sent {
    pub fn next_row(&mut self) -> String {
        self.count += 1;
        format!("private row {}", self.count)
    }

    /// A row without an answer may be there too.
    pub fn assert_in(&self, rows: &Rows) {
        let mut found = rows.all();
        found.retain(|row| self.acknowledged.contains(row));
        assert_eq!(found, self.acknowledged);
    }
}

//! Nodes that keep inserting rows while the story runs, and the pipes to them.
//!
//! A request is a length byte and an unlock key of that length, or no key. The writer then inserts another row, and
//! answers with the number that it has committed.

use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, thread};

use nodeseal::UnlockKey;
use nodeseal::secret::SecretBytes;
use own_database::{Database, Keys, Redb, Result, Sqlite};

/// The beginning of every value, by which plaintext is found in a file.
pub(crate) const PLAINTEXT: &str = "the secret of ";

/// Returns the id and the value of a writer's row.
pub(crate) fn row(writer: &str, number: u32) -> (String, Vec<u8>) {
    let id = format!("{writer}/{number:06}");
    let value = format!("{PLAINTEXT}{id}").into_bytes();
    (id, value)
}

/// A running writer.
pub(crate) struct Writer {
    pub(crate) name: &'static str,
    requests: PipeWriter,
    answers: PipeReader,
    join: Box<dyn FnOnce() -> Result<()>>,
}

impl Writer {
    /// Starts a thread, since only one process can open a redb file.
    pub(crate) fn thread(name: &'static str, db: Redb) -> Result<Self> {
        let ((input, requests), (answers, output)) = (io::pipe()?, io::pipe()?);
        let thread = thread::spawn(move || run(name, &db, input, output));
        let join = Box::new(|| thread.join().map_err(|_| "a writer panicked")?);
        Ok(Self { name, requests, answers, join })
    }

    /// Starts this program again, to run [`in_process`].
    pub(crate) fn process(name: &'static str, path: &Path) -> Result<Self> {
        let ((input, requests), (answers, output)) = (io::pipe()?, io::pipe()?);
        let mut command = Command::new(env::current_exe()?);
        let mut child =
            command.args(["writer", name]).arg(path).stdin(input).stdout(output).spawn()?;
        let join =
            Box::new(move || Ok(child.wait()?.success().then_some(()).ok_or("a writer failed")?));
        Ok(Self { name, requests, answers, join })
    }

    /// Hands over an unlock key, with which the writer starts again.
    pub(crate) fn give(&self, unlock_key: &UnlockKey) -> Result<()> {
        self.ask(unlock_key.to_text().as_bytes()).map(drop)
    }

    /// Waits for another row, and returns the number of acknowledged ones.
    pub(crate) fn acknowledged(&self) -> Result<u32> {
        self.ask(b"")
    }

    fn ask(&self, request: &[u8]) -> Result<u32> {
        (&self.requests).write_all(&[u8::try_from(request.len())?])?;
        (&self.requests).write_all(request)?;
        let mut answer = [0; 4];
        (&self.answers).read_exact(&mut answer)?;
        Ok(u32::from_le_bytes(answer))
    }

    pub(crate) fn stop(self) -> Result<()> {
        drop(self.requests);
        (self.join)()
    }
}

/// Runs a writer on standard input and output.
pub(crate) fn in_process(name: &str, path: &Path) -> Result<()> {
    // `Stdin` would keep a copy of the key in its buffer.
    let input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    run(name, &Sqlite::open(path)?, input, io::stdout())
}

fn run(
    name: &str,
    db: &impl Database,
    mut input: impl Read + Send + 'static,
    mut output: impl Write,
) -> Result<()> {
    let (sender, requests) = mpsc::channel();
    thread::spawn(move || while receive(&mut input).is_ok_and(|it| sender.send(it).is_ok()) {});

    let mut keys = None;
    for committed in 1u32.. {
        let request = match requests.recv_timeout(Duration::from_millis(20)) {
            Err(RecvTimeoutError::Disconnected) => break,
            request => request.ok(),
        };
        if let Some(text) = request.as_ref().filter(|text| !text.is_empty()) {
            keys = Some(Keys::start(db, UnlockKey::from_text(str::from_utf8(text.expose())?)?)?);
        }
        let (id, value) = row(name, committed - 1);
        db.write(|tx| match &mut keys {
            Some(keys) => keys.put(tx, &id, &value),
            None => tx.put(&id, &value), // the program before it had encryption
        })?;
        if request.is_some() {
            output.write_all(&committed.to_le_bytes())?;
            output.flush()?;
        }
    }
    Ok(())
}

fn receive(input: &mut impl Read) -> io::Result<SecretBytes> {
    let (mut len, mut request) = ([0], SecretBytes::new());
    input.read_exact(&mut len)?;
    request.resize(len[0].into());
    input.read_exact(request.expose_mut())?;
    Ok(request)
}

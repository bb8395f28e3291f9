//! Reading from a terminal without echo. It is public for the CLI.

use std::fs::File;
use std::io::{self, ErrorKind, Read};

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};

use crate::secret::SecretBytes;

/// The longest line that a terminal passes on, in bytes. It drops the rest.
const MAX_LINE: usize = 4095;

/// Turns the echo off, and lets `ask` prompt. Reads lines until the input `is_whole` or ends, and then the rest of a paste. Keeps
/// at most `limit + 1` bytes.
///
/// # Errors
///
/// Fails with `Interrupted` after Ctrl-C, for a line that the terminal may have cut, or with the terminal's error.
pub fn hidden(
    mut terminal: File,
    ask: impl FnOnce(),
    limit: usize,
    is_whole: &dyn Fn(&[u8]) -> bool,
) -> io::Result<SecretBytes> {
    let quiet = Quiet::new(terminal.try_clone()?)?;
    ask();
    let (mut typed, mut buffer) = (SecretBytes::new(), SecretBytes::new());
    buffer.resize(MAX_LINE + 1);
    while typed.len() <= limit {
        let len = match terminal.read(buffer.expose_mut()) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            read => read?,
        };
        let line = buffer.expose().get(..len).unwrap_or_default();
        if line.last() == Some(&quiet.interrupt) {
            return Err(io::Error::new(ErrorKind::Interrupted, "interrupted"));
        }
        if line.strip_suffix(b"\n").unwrap_or(line).len() >= MAX_LINE {
            return Err(io::Error::other("the line is too long for a terminal: use a file"));
        }
        typed.extend_from_slice(line);
        if line.is_empty() || line.ends_with(b"\n") && is_whole(typed.expose()) {
            break;
        }
    }
    quiet.drain(&mut typed, limit)?;
    Ok(typed)
}

/// A guard that disables terminal echo until it is dropped.
struct Quiet {
    terminal: File,
    before: Termios,
    /// The character that interrupts.
    interrupt: u8,
}

impl Quiet {
    fn new(terminal: File) -> io::Result<Self> {
        let before = tcgetattr(&terminal)?;
        let interrupt = before.special_codes[SpecialCodeIndex::VINTR];
        let mut quiet = before.clone();
        quiet.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
        quiet.local_modes.insert(LocalModes::ECHONL | LocalModes::ICANON);
        // Make the interrupt character end the line. Killing the process would leave echo disabled.
        quiet.special_codes[SpecialCodeIndex::VEOL] = interrupt;
        tcsetattr(&terminal, OptionalActions::Flush, &quiet)?;
        Ok(Self { terminal, before, interrupt })
    }

    /// Appends the rest of a paste, which the shell would read next, to `typed`. Keeps at most `limit + 1` bytes.
    fn drain(&self, typed: &mut SecretBytes, limit: usize) -> io::Result<()> {
        let mut brief = tcgetattr(&self.terminal)?;
        brief.local_modes.remove(LocalModes::ICANON);
        // A read returns nothing after a tenth of a second.
        brief.special_codes[SpecialCodeIndex::VMIN] = 0;
        brief.special_codes[SpecialCodeIndex::VTIME] = 1;
        tcsetattr(&self.terminal, OptionalActions::Now, &brief)?;
        let mut rest = SecretBytes::new();
        rest.resize(MAX_LINE);
        loop {
            typed.resize(typed.len().min(limit + 1));
            match (&self.terminal).read(rest.expose_mut()) {
                Ok(0) => return Ok(()),
                Ok(len) => typed.extend_from_slice(rest.expose().get(..len).unwrap_or_default()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Drop for Quiet {
    fn drop(&mut self) {
        // The terminal may be gone.
        let _ = tcsetattr(&self.terminal, OptionalActions::Flush, &self.before);
    }
}

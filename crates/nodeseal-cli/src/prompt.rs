//! Reading a line from a terminal without echo.

use std::fs::File;
use std::io::{self, ErrorKind, Read};

use nodeseal::secret::SecretBytes;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};

/// The longest line that a terminal passes on, in bytes. It drops the rest.
const MAX_LINE: usize = 4095;

/// Prompts for `what` and returns the line without its newline.
pub(crate) fn hidden_line(mut terminal: File, what: &str) -> io::Result<SecretBytes> {
    let quiet = Quiet::new(terminal.try_clone()?)?;
    tell!("enter the {what}; input is not shown:");
    let mut line = SecretBytes::new();
    line.resize(MAX_LINE + 1);
    let mut len = 0;
    while let Some(rest) = line.expose_mut().get_mut(len..).filter(|rest| !rest.is_empty()) {
        let read = match terminal.read(rest) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            read => read?,
        };
        len += read;
        let last = len.checked_sub(1).and_then(|last| line.expose().get(last).copied());
        if last == Some(quiet.interrupt) {
            return Err(io::Error::other("interrupted"));
        }
        if last == Some(b'\n') {
            len -= 1;
            break;
        }
        if read == 0 {
            break;
        }
    }
    if len >= MAX_LINE {
        return Err(io::Error::other("the line is too long for a terminal: use a file"));
    }
    if quiet.drain()? {
        return Err(io::Error::other("more than one line was entered: use a file or a pipe"));
    }
    line.resize(len);
    Ok(line)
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

    /// Discards the rest of a paste, which the shell would read next. Returns `true` if it was more than white space.
    fn drain(&self) -> io::Result<bool> {
        let mut brief = tcgetattr(&self.terminal)?;
        brief.local_modes.remove(LocalModes::ICANON);
        // A read returns nothing after a tenth of a second.
        brief.special_codes[SpecialCodeIndex::VMIN] = 0;
        brief.special_codes[SpecialCodeIndex::VTIME] = 1;
        tcsetattr(&self.terminal, OptionalActions::Now, &brief)?;
        let (mut rest, mut more) = (SecretBytes::new(), false);
        rest.resize(MAX_LINE);
        loop {
            match (&self.terminal).read(rest.expose_mut()) {
                Ok(0) => return Ok(more),
                Ok(len) => more |= !rest.expose().iter().take(len).all(u8::is_ascii_whitespace),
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

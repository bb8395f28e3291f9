//! Asking the operator at the terminal before a step that cannot be undone.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsFd;
use std::path::Path;

use nodeseal::secret::SecretBytes;

use crate::fail::{Failure, Result};
use crate::stdio;

/// Returns `true` if a key that was read from `file`, or without one, came from the prompt.
pub(crate) fn was_typed(file: Option<&Path>) -> bool {
    file.is_none_or(|file| {
        file == Path::new("/dev/tty") || stdio::is_stdin(file) && io::stdin().is_terminal()
    })
}

/// Fails unless the operator answers yes.
pub(crate) fn ask(question: &str) -> Result<()> {
    let terminal = match io::stdin() {
        stdin if stdin.is_terminal() => stdin.as_fd().try_clone_to_owned().map(File::from),
        _ => File::open("/dev/tty"),
    };
    tell!("{question} [y/N]");
    // A terminal passes on one line of at most this length. It may be the key once more.
    let mut line = SecretBytes::new();
    line.resize(4096);
    let len = terminal.and_then(|mut terminal| terminal.read(line.expose_mut()));
    line.resize(len.map_err(Failure::io(Path::new("the terminal")))?);
    let answer = line.expose().trim_ascii();
    if answer.eq_ignore_ascii_case(b"y") || answer.eq_ignore_ascii_case(b"yes") {
        return Ok(());
    }
    Err(Failure::Refused("nothing was changed: answer `yes` to continue".to_owned()))
}

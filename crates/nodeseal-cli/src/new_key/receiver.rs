//! Handing over a key to a shell command.

use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::io::ioctl_fionread;

use super::{SPARE, not_saved};
use crate::fail::{Failure, Result};

/// The shells that stop at a failure inside a pipeline. In its POSIX mode, bash reads no startup file.
const STRICT: [(&str, &[&str]); 2] = [
    ("/bin/sh", &["-e", "-o", "pipefail", "-c"]),
    ("bash", &["--posix", "-e", "-o", "pipefail", "-c"]),
];

/// Runs a shell command on the key. Messages do not repeat the command, which may contain a credential.
pub(super) fn run(command: &str, line: &[u8], output: Stdio) -> Result<()> {
    let (shell, options) = shell();
    let ran = io::pipe().and_then(|(reader, mut writer)| {
        // A key is much smaller than a pipe's buffer.
        writer.write_all(line)?;
        drop(writer);
        let status = Command::new(shell)
            .args(options)
            // So that `cat > FILE` makes no file that others can read.
            .arg(format!("umask 077; {command}"))
            .stdin(reader.try_clone()?)
            .stdout(output)
            .status()?;
        Ok((status, ioctl_fionread(&reader)?))
    });
    match ran.map_err(Failure::io(Path::new(shell)))? {
        (status, _) if !status.success() => {
            Err(not_saved(&format!("the receiving command failed ({status})")))
        }
        (_, 0..=SPARE) => {
            // Few programs sync what they write.
            rustix::fs::sync();
            Ok(())
        }
        _ => Err(not_saved("the receiving command did not read its standard input")),
    }
}

fn shell() -> (&'static str, &'static [&'static str]) {
    let works = |(shell, options): &(&str, &[&str])| {
        Command::new(shell).args(*options).arg(":").output().is_ok_and(|it| it.status.success())
    };
    STRICT.into_iter().find(works).unwrap_or_else(|| {
        tell!(
            "warning: /bin/sh has no `pipefail` and there is no bash, so a failure inside a pipeline \
             goes unnoticed: check that the key is saved"
        );
        ("/bin/sh", &["-e", "-c"])
    })
}

//! Printing the results of commands that take several objects or change the store.

use std::process::ExitCode;

use serde::Serialize;

use crate::fail::Result;
use crate::stdio;

/// Calls `act` for each word. Continues after an error, and returns the exit code of the last one.
pub(super) fn all(words: &[String], mut act: impl FnMut(&str) -> Result<()>) -> ExitCode {
    let mut code = ExitCode::SUCCESS;
    for word in words {
        if let Err(failure) = act(word) {
            tell!("{failure}");
            code = failure.code();
        }
    }
    code
}

/// Like [`all`], and prints each word for which `act` succeeded.
pub(super) fn each(words: &[String], mut act: impl FnMut(&str) -> Result<()>) -> Result<ExitCode> {
    Ok(all(words, |word| {
        act(word)?;
        stdio::write_out(format!("{word}\n").as_bytes())
    }))
}

/// Like [`each`], and says once what is gone with the objects that `remove` removed.
pub(super) fn removing(
    words: &[String],
    what: &str,
    mut remove: impl FnMut(&str) -> Result<()>,
) -> Result<ExitCode> {
    let mut count = 0_usize;
    let code = each(words, |word| remove(word).map(|()| count += 1));
    tell_removed(what, count);
    code
}

pub(super) fn tell_removed(what: &str, count: usize) {
    if count > 0 {
        tell!("{what} removed for good: {count}");
    }
}

/// Prints the objects that exist, then fails if any does not.
pub(super) fn inspected<T: Serialize>(
    words: &[String],
    mut find: impl FnMut(&str) -> Result<T>,
) -> Result<ExitCode> {
    let mut found = Vec::new();
    let code = all(words, |word| {
        found.push(find(word)?);
        Ok(())
    });
    stdio::write_json_as_docker(&found)?;
    Ok(code)
}

/// Prints the result of a change.
pub(super) fn print_line(line: &str) -> Result<ExitCode> {
    let written = stdio::write_out(format!("{line}\n").as_bytes());
    written.inspect_err(|_| {
        tell!("the change was applied, but its result could not be printed: do not repeat it")
    })?;
    Ok(ExitCode::SUCCESS)
}

//! The `audit` commands.

use std::process::ExitCode;

use super::args::Data;
use super::session::Session;
use super::view::View;
use crate::fail::Result;

pub(super) fn verify(view: &View) -> Result<ExitCode> {
    let found = view.verify_audit()?;
    if found.deleted > 0 {
        tell!("audit.log.{} and all earlier files were deleted", found.deleted);
    }
    if found.unfinished > 0 {
        tell!(
            "{} stray bytes follow the last line, from an interrupted write or another \
             writer: the next change removes them",
            found.unfinished
        );
    }
    match view.failed_unlocks()? {
        0 => {}
        n => tell!("{n} failed unlocks are not in the audit file yet: the next change adds them"),
    }
    say!("{} lines, intact and in order", found.lines)?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn restart(data: &Data) -> Result<ExitCode> {
    let (session, aside) = Session::restart_audit(data)?;
    session.close();
    tell!("started a new audit file: from now on, `plan leak` assumes the worst for earlier times");
    if let Some(aside) = aside {
        tell!("moved the previous audit file to {}", aside.display());
    }
    Ok(ExitCode::SUCCESS)
}

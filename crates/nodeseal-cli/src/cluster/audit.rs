//! The `audit` commands. They also take the stopped `NodeDir` of another program.

use std::path::PathBuf;
use std::process::ExitCode;

use nodeseal::audit_file::Verified;
use nodeseal::cluster::Replica;

use super::args::Data;
use super::files::Files;
use super::session::{AUDIT_IS_INTACT, Session};
use super::user::current_user;
use super::view::View;
use crate::fail::{Failure, Result};
use crate::key::Key;
use crate::keys::Access;

pub(super) fn verify(data: &Data) -> Result<ExitCode> {
    let (files, key) = (Files::of(&data.data_dir), data.unlock_key()?);
    let found = match View::with_key(data, key.as_ref()).map(|(view, _)| view) {
        Err(Failure::OtherProgram(_, name)) => verify_node(&files, &name, key.as_ref())?,
        view => view?.verify_audit()?,
    };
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
    match files.attempts().count()? {
        0 => {}
        n => tell!("{n} failed unlocks are not in the audit file yet: the next change adds them"),
    }
    say!("{} lines, intact and in order", found.lines)?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn restart(data: &Data) -> Result<ExitCode> {
    let key = data.unlock_key()?;
    let aside = match Session::restart_audit(data, key.as_ref()) {
        Err(Failure::OtherProgram(_, name)) => restart_node(data, &name, key.as_ref())?,
        restarted => {
            let (session, aside) = restarted?;
            session.close();
            aside
        }
    };
    tell!("started a new audit file: from now on, `plan leak` assumes the worst for earlier times");
    if let Some(aside) = aside {
        tell!("moved the previous audit file to {}", aside.display());
    }
    Ok(ExitCode::SUCCESS)
}

/// The node may be running, so an audit file that is ahead counts only if a second look at the log lacks its entry too.
fn verify_node(files: &Files, name: &str, key: Option<&Key>) -> Result<Verified> {
    let verify = || files.verify_audit(&files.node_log(name, key, Access::Read)?);
    let first = verify();
    let Err(Failure::OlderLog { audit, .. }) = first else { return first };
    match verify() {
        Err(Failure::OlderLog { log, .. }) if log >= audit => {
            Err(Failure::Refused("the node is writing: stop it, and try again".to_owned()))
        }
        second => second,
    }
}

/// Returns the new path of the previous audit file, if there was one.
fn restart_node(data: &Data, name: &str, key: Option<&Key>) -> Result<Option<PathBuf>> {
    let files = Files::of(&data.data_dir);
    let store = files.node_log(name, key, Access::Write)?;
    let why = match files.verify_audit(&store) {
        Ok(_) => AUDIT_IS_INTACT,
        // The audit file is all that keeps this node from voting again.
        Err(Failure::OlderLog { .. }) => {
            "the log is older than the audit file, so this raft member has lost entries: replace the member"
        }
        Err(Failure::Library(error @ nodeseal::Error::Io { .. })) => return Err(error.into()),
        Err(_) => return Ok(Replica::restart_audit_in(&store, files.audit, &current_user())?),
    };
    Err(Failure::Refused(why.to_owned()))
}

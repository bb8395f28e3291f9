//! The `upgrade` command.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use nodeseal::audit::{Action, Event, Sink};
use nodeseal::time::Time;
use nodeseal::upgrade::{DataDirUpgrade, DataDirUpgraded, UpgradeProgress, UpgradeStep};
use nodeseal::{Error, ErrorCause, Misuse, Passphrase, UnlockKey};
use serde::Serialize;

use super::files::Files;
use super::wait::Wait;
use crate::fail::{Failure, Result};
use crate::stdio;

/// The interval between progress lines within a step.
const EVERY: Duration = Duration::from_secs(1);
const NO_DATA_DIR: &str = "this is no data directory: `swarm import` takes an old Swarm export as it is, and \
                           the library's `upgrade` module converts a program's own key file";

#[derive(clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct Upgrade {
    /// The directory that the earlier release's `init` created.
    #[arg(long, value_name = "DIR", env = "NODESEAL_DATA_DIR")]
    data_dir: PathBuf,
    /// The file that holds the unlock key (SWMKEY-1-…), `-` for standard input.
    ///
    /// Without this option, a locked store prompts on a terminal.
    #[arg(long, value_name = "FILE|-", env = "NODESEAL_UNLOCK_KEY_FILE", hide_env_values = true)]
    unlock_key_file: Option<PathBuf>,
    /// The file that holds a passphrase of the key file, `-` for standard input. Repeat it for each.
    #[arg(long, value_name = "FILE|-")]
    passphrase_file: Vec<PathBuf>,
    /// The time to wait for other commands to release the store: 500ms, 10s, 2m, or 0 to fail immediately.
    #[arg(long, value_name = "TIME", default_value = "10s")]
    wait: Wait,
    /// Reads and checks everything, and converts nothing.
    #[arg(long)]
    dry_run: bool,
    /// Shows progress even if standard error is not a terminal.
    #[arg(long)]
    progress: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    /// Accepts an audit file that does not verify, like `audit restart`.
    #[arg(long)]
    restart_audit: bool,
    /// Drops the passphrases that were not given.
    #[arg(long)]
    drop_passphrases: bool,
}

#[derive(Serialize)]
struct Report {
    needed: bool,
    dry_run: bool,
    contents: Option<Contents>,
    old_copy: Option<String>,
    notes: Vec<String>,
}

#[derive(Serialize)]
struct Contents {
    secrets: usize,
    versions: usize,
    services: usize,
    tasks: usize,
    nodes: usize,
    audit_lines: u64,
}

pub(super) fn run(command: &Upgrade) -> Result<ExitCode> {
    let files = Files::of(&command.data_dir);
    files.check_exists().map_err(|failure| match files.dir.join("node.keys").exists() {
        true => Failure::Refused(NO_DATA_DIR.to_owned()),
        false => failure,
    })?;
    crate::spare::report(&files.keys);
    let key = command.unlock_key_file.as_deref().map(stdio::unlock_key).transpose()?;
    let phrases = command.passphrase_file.iter().map(|file| stdio::passphrase(file));
    let phrases = phrases.collect::<Result<Vec<_>>>()?;
    let differ = phrases.iter().any(|it| it.differ);
    let (phrases, texts): (Vec<_>, Vec<_>) =
        phrases.into_iter().map(|it| (it.bytes, it.text)).unzip();
    let attempt = |key: Option<&UnlockKey>| {
        let done = command.wait.in_turn(&files.dir, || match command.attempt(key, &phrases) {
            Err(Failure::Library(Error::WrongKey)) if differ => command.attempt(key, &texts),
            done => done,
        });
        done.map(|(upgraded, _)| upgraded)
    };
    let upgraded = match (attempt(key.as_ref()), stdio::terminal()) {
        (Err(Failure::Library(Error::KeyRequired)), Some(terminal)) => {
            attempt(Some(&stdio::unlock_key(terminal)?))
        }
        (done, _) => done,
    };
    let upgraded = upgraded.inspect_err(|failure| {
        if let Failure::Library(error @ Error::WrongKey) = failure {
            let mut event = Event::new(Action::UnlockFailed, Time::now());
            event.detail = Some(error.to_string());
            // It reports its own failure.
            let _ = files.attempts().record(&event);
            if !phrases.is_empty() {
                tell!("the unlock key and each passphrase must open the key file: omit a passphrase that does not");
            }
        }
    })?;
    let report = Report::of(&upgraded, command.dry_run);
    if upgraded.old_copy.is_some() {
        remind(&files.dir);
    }
    if command.json { stdio::write_json(&report) } else { say!("{}", report.text()) }?;
    Ok(ExitCode::SUCCESS)
}

impl Upgrade {
    fn attempt(&self, key: Option<&UnlockKey>, phrases: &[Passphrase]) -> Result<DataDirUpgraded> {
        let mut upgrade = DataDirUpgrade::new(&self.data_dir);
        for phrase in phrases {
            upgrade = upgrade.passphrase(phrase);
        }
        if let Some(key) = key {
            upgrade = upgrade.unlock_key(key);
        }
        if self.dry_run {
            upgrade = upgrade.dry_run();
        }
        if self.restart_audit {
            upgrade = upgrade.restart_audit();
        }
        if self.drop_passphrases {
            upgrade = upgrade.drop_other_passphrases();
        }
        let (shows, mut last) = (self.progress || io::stderr().is_terminal(), None);
        let show = |UpgradeProgress { step, done, of, .. }| {
            let is_due = |(before, at): (_, Instant)| before != step || at.elapsed() >= EVERY;
            if shows && last.is_none_or(is_due) {
                last = Some((step, Instant::now()));
                match step {
                    UpgradeStep::Read => tell!("reading entry {done} of {of} …"),
                    UpgradeStep::Write => tell!("writing the new files …"),
                    UpgradeStep::Verify => tell!("verifying the new files …"),
                    _ => tell!("switching to the new files …"),
                }
            }
        };
        let done = upgrade.run_with_notes(show, |note| tell!("warning: {note}"));
        done.map_err(Self::explain)
    }

    /// The usual advice names commands that refuse an old directory.
    fn explain(error: Error) -> Failure {
        let is_audit =
            |path: &Path| ["audit.log", "audit.log.end"].iter().any(|name| path.ends_with(name));
        let is_audit = match &error {
            Error::RolledBack { cause, .. } => {
                matches!(cause, Some(ErrorCause::LogBehindAudit | ErrorCause::OlderAuditFile))
            }
            Error::Missing(path) => is_audit(path),
            Error::Corrupted { location, .. } => location.file.as_deref().is_some_and(is_audit),
            _ => false,
        };
        if is_audit {
            let advice = "put back the right files or, to continue without a verified history, pass --restart-audit";
            Failure::NotUpgraded(error, advice)
        } else if error.kind() == nodeseal::ErrorKind::Corrupted {
            Failure::NotUpgraded(error, "upgrade an intact copy of the directory")
        } else if matches!(error, Error::Misuse(Misuse::PassphraseLeft)) {
            let why = "the key file has a passphrase that was not given: pass --passphrase-file or --drop-passphrases";
            Failure::Refused(why.to_owned())
        } else {
            error.into()
        }
    }
}

impl Report {
    fn of(upgraded: &DataDirUpgraded, dry_run: bool) -> Self {
        let contents = upgraded.contents.map(|stats| Contents {
            secrets: stats.secrets,
            versions: stats.versions,
            services: stats.services,
            tasks: stats.tasks,
            nodes: stats.nodes,
            audit_lines: upgraded.audit_lines,
        });
        let old_copy = upgraded.old_copy.as_ref().map(|path| path.display().to_string());
        let notes = upgraded.notes.iter().map(ToString::to_string).collect();
        Self { needed: upgraded.is_needed, dry_run, contents, old_copy, notes }
    }

    fn text(&self) -> String {
        let verb = if self.dry_run { "would convert" } else { "converted" };
        match &self.contents {
            Some(Contents { secrets, versions, services, tasks, nodes, audit_lines }) => format!(
                "{verb} secrets: {secrets}, versions: {versions}, services: {services}, tasks: {tasks}, \
                 nodes: {nodes}, audit lines: {audit_lines}"
            ),
            None if !self.needed => "the store needs no upgrade".to_owned(),
            None if self.dry_run => "would finish an interrupted upgrade".to_owned(),
            None => "finished an interrupted upgrade".to_owned(),
        }
    }
}

/// Returns the warning about the files from before an upgrade, if the data directory still has them.
pub(super) fn old_copy(dir: &Path) -> Option<String> {
    // The advice may be pasted in another directory.
    let copy = std::path::absolute(dir.join("before-upgrade")).ok()?;
    copy.symlink_metadata().is_ok().then(|| {
        format!(
            "the copy from before the upgrade still opens as it did then, with every secret that it had: \
             remove it with `rm -r {}`",
            shell_word(&copy)
        )
    })
}

/// Returns an absolute path in a form that is safe to paste as an argument.
fn shell_word(path: &Path) -> String {
    let text = path.display().to_string();
    if text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_./-".contains(&byte)) {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

pub(super) fn remind(dir: &Path) {
    if let Some(warning) = old_copy(dir) {
        tell!("{warning}");
    }
}

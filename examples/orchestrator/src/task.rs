//! The process that becomes a task: it has its own mount namespace, with its secrets in `/run/secrets`, and sees no
//! other task.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio, exit};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::sys::wait::{WaitStatus, wait};
use nix::unistd::setsid;

use crate::Result;

/// The user and group of tasks: nobody.
const NOBODY: u32 = 65534;
/// The program that is running, even if its file was replaced.
pub(crate) const PROGRAM: &str = "/proc/self/exe";

/// A task's command.
#[derive(clap::Args)]
pub(crate) struct Task {
    /// The directory with its secrets, if it has any.
    #[arg(long)]
    secrets: Option<PathBuf>,
    /// A directory that it must not see.
    #[arg(long)]
    hide: PathBuf,
    /// Process id of the worker. Without it, this is the first process in the task's namespaces.
    #[arg(long)]
    worker: Option<u32>,
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

impl Task {
    /// Runs the command to its end.
    pub(crate) fn run(self) -> Result<()> {
        match self.worker {
            Some(worker) => self.watch(worker),
            None => self.run_command(),
        }
    }

    /// Starts the first process of the task's namespaces, and ends as it does.
    fn watch(self, worker: u32) -> Result<()> {
        // A task ends with its worker, whose successor starts it again.
        set_pdeathsig(Signal::SIGKILL)?;
        if std::os::unix::process::parent_id() != worker {
            return Err("the worker has ended".into());
        }
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWPID)?;
        let none = None::<&Path>;
        mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none)?;
        let mut first = Command::new(PROGRAM);
        first.arg("task").arg("--hide").arg(&self.hide).stdin(Stdio::piped());
        if let Some(secrets) = &self.secrets {
            first.arg("--secrets").arg(secrets);
        }
        let mut first = first.arg("--").args(&self.command).spawn()?;
        let _open_until_this_ends = first.stdin.take();
        exit(first.wait()?.code().unwrap_or(128))
    }

    /// Runs the command as the first process of its namespaces. When that one ends, the kernel kills all others in
    /// them, whatever user they are.
    fn run_command(self) -> Result<()> {
        // The pipe closes when the watching process ends. A death signal would be missed if that has happened already.
        std::thread::spawn(|| {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            exit(128)
        });
        setsid()?;
        let none = None::<&Path>;
        mount(Some("proc"), "/proc", Some("proc"), MsFlags::empty(), none)?;
        let small = Some(Path::new("size=64k,mode=755"));
        mount(Some("run"), "/run", Some("tmpfs"), MsFlags::empty(), small)?;
        fs::create_dir("/run/secrets")?;
        if let Some(secrets) = &self.secrets {
            mount(Some(&**secrets), "/run/secrets", none, MsFlags::MS_BIND, none)?;
        }
        mount(Some("hidden"), &self.hide, Some("tmpfs"), MsFlags::MS_RDONLY, small)?;
        let (program, arguments) = self.command.split_first().ok_or("no command")?;
        let mut command = Command::new(program);
        command.args(arguments).current_dir("/").uid(NOBODY).gid(NOBODY).stdin(Stdio::null());
        let main = command.spawn()?.id();
        loop {
            // Also those whose parents have ended.
            let ended = wait()?;
            if ended.pid().is_some_and(|pid| pid.as_raw().unsigned_abs() == main) {
                match ended {
                    WaitStatus::Exited(_, code) => exit(code),
                    _ => exit(128),
                }
            }
        }
    }
}

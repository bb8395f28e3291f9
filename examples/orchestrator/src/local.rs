//! Managers and workers as processes on this machine: for the walk, for measurements, and for tests.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nodeseal::secret::SecretBytes;
use tokio::time::{sleep, timeout};

use crate::api::{Call, Reply, call};
use crate::{Result, Role};

/// A manager or a worker. It is killed when this is dropped.
#[derive(Debug)]
pub struct Daemon {
    /// The node's name.
    pub name: String,
    /// The address at which other nodes reach it; empty for a worker.
    pub address: String,
    /// Its directory.
    pub dir: PathBuf,
    command: Vec<String>,
    child: Option<Child>,
}

impl Daemon {
    /// Prepares a manager below `base`. `program` is this program, or a command that runs it.
    #[must_use]
    pub fn manager(program: &[&str], base: &Path, name: &str, address: &str) -> Self {
        Self::new(program, base, name, &["manager", "--listen", address], address)
    }

    /// Prepares a worker below `base` that asks these managers. The token is for its first start.
    ///
    /// # Errors
    ///
    /// Returns an error if the token cannot be written to a file.
    pub fn worker(
        program: &[&str],
        base: &Path,
        name: &str,
        managers: &[&str],
        token: &str,
    ) -> Result<Self> {
        let file = base.join(format!("{name}.token"));
        File::create(&file)?.write_all(token.as_bytes())?;
        let (managers, file) = (managers.join(","), file.to_str().ok_or("no UTF-8")?.to_owned());
        let arguments = ["worker", "--managers", &managers, "--node", name, "--token-file", &file];
        Ok(Self::new(program, base, name, &arguments, ""))
    }

    fn new(program: &[&str], base: &Path, name: &str, arguments: &[&str], address: &str) -> Self {
        let dir = base.join(name);
        let mut command: Vec<String> = program.iter().copied().map(str::to_owned).collect();
        command.extend(arguments.iter().copied().map(str::to_owned));
        command.extend(["--dir".to_owned(), dir.display().to_string()]);
        Self { name: name.to_owned(), address: address.to_owned(), dir, command, child: None }
    }

    /// Starts it, and if it is a manager, waits until it answers. Its standard error goes to a file beside its
    /// directory.
    ///
    /// # Errors
    ///
    /// Returns an error if it does not start.
    pub async fn start(&mut self) -> Result<()> {
        let said = OpenOptions::new().append(true).create(true).open(self.said())?;
        let mut command = Command::new(&self.command[0]);
        command.args(&self.command[1..]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(said);
        self.child = Some(command.spawn()?);
        while !self.address.is_empty()
            && call(&self.dir, &Call::Metrics).await.is_err_and(is_missing)
        {
            if !self.runs() {
                return Err(
                    format!("{} ended: {}", self.name, fs::read_to_string(self.said())?).into()
                );
            }
            sleep(Duration::from_millis(2)).await;
        }
        Ok(())
    }

    /// Returns the path of the file with its standard error.
    #[must_use]
    pub fn said(&self) -> PathBuf {
        self.dir.with_extension("said")
    }

    /// Returns its process id while it runs.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Reports whether it was started and is still running.
    pub fn runs(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Restarts it if it has exited.
    pub async fn keep_up(&mut self) {
        if !self.runs() {
            self.kill();
            // The reason is in the file with its standard error.
            let _ = self.start().await;
        }
    }

    /// Kills it, and waits until it is gone.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends it a call, and returns the reply.
    ///
    /// # Errors
    ///
    /// Like [`call`].
    pub async fn ask(&self, what: Call<'_>) -> Result<Reply> {
        call(&self.dir, &what).await
    }

    /// Asks it for text.
    ///
    /// # Errors
    ///
    /// Like [`call`].
    pub async fn text(&self, what: Call<'_>) -> Result<String> {
        match self.ask(what).await? {
            Reply::Text(text) => Ok(text),
            _ => Err("the answer is not text".into()),
        }
    }

    /// Asks it for a table, and returns the rows without the names of the columns.
    ///
    /// # Errors
    ///
    /// Like [`call`].
    pub async fn table(&self, what: Call<'_>) -> Result<Vec<Vec<String>>> {
        match self.ask(what).await? {
            Reply::Table(rows) => Ok(rows.into_iter().skip(1).collect()),
            _ => Err("the answer is not a table".into()),
        }
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.kill();
        // A worker that is killed leaves its mounts behind.
        for task in fs::read_dir(self.dir.join("secrets")).into_iter().flatten().flatten() {
            let _ = nix::mount::umount2(&task.path(), nix::mount::MntFlags::MNT_DETACH);
        }
    }
}

fn is_missing(error: crate::Error) -> bool {
    // The socket exists as soon as the manager listens: what it answers does not matter.
    error.downcast_ref::<std::io::Error>().is_some()
}

/// A cluster on this machine.
#[derive(Debug)]
pub struct Local {
    /// The directory that contains those of its nodes.
    pub base: PathBuf,
    /// The managers, the first one first.
    pub managers: Vec<Daemon>,
    /// The workers.
    pub workers: Vec<Daemon>,
}

impl Local {
    /// Creates a cluster below `base`, with a manager at each of `addresses`, and waits until all of them vote.
    ///
    /// # Errors
    ///
    /// Returns the first error of a daemon.
    pub async fn start(
        base: &Path,
        addresses: &[&str],
        unlock_key: Option<&str>,
        lifetime: u64,
    ) -> Result<Self> {
        let mut local = Self { base: base.to_owned(), managers: Vec::new(), workers: Vec::new() };
        for (number, address) in addresses.iter().enumerate() {
            let name = format!("m{}", number + 1);
            let mut manager = Daemon::manager(&[&this_program()?], base, &name, address);
            manager.start().await?;
            if number == 0 {
                let init = Call::Init { cluster: "prod", node: &name, unlock_key, lifetime };
                manager.ask(init).await?;
            } else {
                local.join(&manager).await?;
            }
            local.managers.push(manager);
        }
        local.until_all_vote().await?;
        Ok(local)
    }

    /// Makes a new daemon a manager of the cluster.
    ///
    /// # Errors
    ///
    /// Returns the daemon's error.
    pub async fn join(&self, manager: &Daemon) -> Result<()> {
        let first = self.managers.first().ok_or("no manager")?;
        let token = first.text(Call::Token(Role::Manager)).await?;
        let join = Call::Join { node: &manager.name, token: &token, manager: &first.address };
        manager.ask(join).await.map(drop)
    }

    /// Starts a worker.
    ///
    /// # Errors
    ///
    /// Returns the first error.
    pub async fn add_worker(&mut self, name: &str) -> Result<()> {
        let first = self.managers.first().ok_or("no manager")?;
        let token = first.text(Call::Token(Role::Worker)).await?;
        let addresses: Vec<_> = self.managers.iter().map(|manager| &*manager.address).collect();
        let mut worker = Daemon::worker(&[&this_program()?], &self.base, name, &addresses, &token)?;
        worker.start().await?;
        self.workers.push(worker);
        Ok(())
    }

    /// Waits until every manager votes.
    ///
    /// # Errors
    ///
    /// Returns an error after three minutes.
    pub async fn until_all_vote(&self) -> Result<()> {
        until("every manager votes", async || {
            let nodes = self.managers[0].table(Call::Nodes).await?;
            let votes = nodes.iter().filter(|node| ["votes", "leader"].contains(&&*node[2]));
            Ok(votes.count() == self.managers.len())
        })
        .await
        .map(drop)
    }

    /// Returns the manager that leads.
    ///
    /// # Errors
    ///
    /// Returns an error after three minutes.
    pub async fn leader(&self) -> Result<&Daemon> {
        let mut found = None;
        until("a manager leads", async || {
            for manager in self.managers.iter().filter(|manager| manager.pid().is_some()) {
                let nodes = manager.table(Call::Nodes).await.unwrap_or_default();
                let leader = nodes.into_iter().find(|node| node[2] == "leader");
                if let Some(leader) = leader {
                    found = self.managers.iter().find(|manager| manager.name == leader[0]);
                    return Ok(found.is_some_and(|found| found.pid().is_some()));
                }
            }
            Ok(false)
        })
        .await?;
        Ok(found.ok_or("no leader")?)
    }
}

/// Waits until a condition holds, for three minutes at most. Returns the time that it took.
///
/// # Errors
///
/// Returns an error that names the condition, with the last error of `holds`.
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> Result<bool>) -> Result<Duration> {
    let begun = Instant::now();
    loop {
        // A check that hangs counts as one that does not hold.
        let held = timeout(Duration::from_secs(20), holds()).await;
        let failed = match held.unwrap_or_else(|_| Err("no answer".into())) {
            Ok(true) => return Ok(begun.elapsed()),
            Ok(false) => String::new(),
            Err(error) => format!(": {error}"),
        };
        if begun.elapsed() > Duration::from_secs(180) {
            return Err(format!("this did not hold within three minutes: {what}{failed}").into());
        }
        sleep(Duration::from_millis(2)).await;
    }
}

/// Returns the path of this program.
///
/// # Errors
///
/// Returns an error if the system does not know it.
pub fn this_program() -> Result<String> {
    Ok(std::env::current_exe()?.to_str().ok_or("the path is not UTF-8")?.to_owned())
}

/// Returns a loopback address that is currently free.
///
/// # Errors
///
/// Returns an error if there is none.
pub fn free_address() -> Result<String> {
    Ok(std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string())
}

/// Reads a file of a task's `/run/secrets` from outside, through the task's mount namespace. `None` if it is not there.
///
/// # Errors
///
/// Returns an error if the task is not running.
pub fn read_in_task(task: &str, file: &str) -> Result<Option<SecretBytes>> {
    let root = task_root(task)?.ok_or("the task is not running")?;
    match fs::read(root.join("run/secrets").join(file)) {
        Ok(bytes) => Ok(Some(SecretBytes::from_vec(bytes))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns the root directory that a task sees, if it is running.
///
/// # Errors
///
/// Returns an error if the processes cannot be listed.
pub fn task_root(task: &str) -> Result<Option<PathBuf>> {
    let variable = format!("TASK={task}");
    for process in fs::read_dir("/proc")? {
        let dir = process?.path();
        let environment = fs::read(dir.join("environ")).unwrap_or_default();
        let is_task = environment.split(|b| *b == 0).any(|one| one == variable.as_bytes());
        // Until it executes its command, the process is still entering its namespaces.
        let runs = fs::read_link(dir.join("exe")).is_ok_and(|exe| !exe.ends_with("orchestrator"));
        if is_task && runs && File::open(dir.join("root/run/secrets")).is_ok() {
            return Ok(Some(dir.join("root")));
        }
    }
    Ok(None)
}

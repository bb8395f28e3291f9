//! Runs a test again in another process, where it plays a node. Both sides talk in lines, over pipes.

use std::io::{self, BufRead, BufReader, Lines, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{self, ChildStdout, Command, Stdio};
use std::{env, thread};

use nodeseal::UnlockKey;

use crate::site::Site;

const DATABASE: &str = "OWN_DATABASE_CHILD";
/// Tells our lines from those of the test harness.
const PREFIX: &str = "child: ";

/// The parent's side. The process ends with it.
pub(crate) struct Child {
    process: process::Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Child {
    /// Starts the current test, which must begin by asking for its [`Role`].
    pub(crate) fn spawn(site: &Site, orders: &str) -> Self {
        let mut process = Command::new(env::current_exe().unwrap())
            .args([
                thread::current().name().unwrap(),
                "--exact",
                "--include-ignored",
                "--nocapture",
            ])
            .env(DATABASE, site.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut child = Self { process, lines };
        child.tell(&site.unlock_key.to_text());
        child.tell(orders);
        child
    }

    pub(crate) fn tell(&mut self, line: &str) {
        writeln!(self.process.stdin.as_ref().unwrap(), "{line}").unwrap();
    }

    /// Returns the next line, or `None` after the last of a process that has ended.
    pub(crate) fn hear(&mut self) -> Option<String> {
        self.lines.find_map(|line| Some(line.unwrap().split_once(PREFIX)?.1.to_owned()))
    }

    /// Sends SIGKILL, and checks that nothing else had ended the process.
    pub(crate) fn kill(&mut self) {
        self.process.kill().unwrap();
        assert_eq!(self.process.wait().unwrap().signal(), Some(9));
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

/// The child's side.
pub(crate) struct Role {
    pub(crate) path: PathBuf,
    pub(crate) unlock_key: UnlockKey,
    pub(crate) orders: String,
}

impl Role {
    /// Returns `None` in the parent.
    pub(crate) fn get() -> Option<Self> {
        let path = env::var_os(DATABASE)?.into();
        Some(Self { path, unlock_key: UnlockKey::from_text(&wait()).unwrap(), orders: wait() })
    }
}

/// Sends a line in one write, which a kill cannot tear.
pub(crate) fn say(line: &str) {
    io::stdout().write_all(format!("{PREFIX}{line}\n").as_bytes()).unwrap();
}

/// Waits for a line, or for the kill.
pub(crate) fn wait() -> String {
    io::stdin().lines().next().unwrap().unwrap()
}

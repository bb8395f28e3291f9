//! Nodes with assignments, and what the kernel says.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use nodeseal::audit::{Event, Sink};
use nodeseal::delivery::Assigned;
use nodeseal::grant::{
    Assignment, AssignmentChange, Grant, Incarnation, Mode, Position, Scope, Target,
};
use nodeseal::id::{NodeId, SecretId, TaskId};
use nodeseal::secret::SecretBytes;
use nodeseal::{Error, Identity, Result};

pub(crate) const PAYLOAD: &[u8] = b"correct horse battery staple";

/// One file: target, owner, group, mode, payload. Its secret is named after its place in the list.
pub(crate) type File<'a> = (&'a str, u32, u32, u32, &'a [u8]);

pub(crate) fn task_id(name: &str) -> TaskId {
    TaskId::new(name).unwrap()
}

/// Gives a task these files, all of them at `version`, and everything else to nobody.
pub(crate) fn assign(assigned: &mut Assigned, task: &str, version: u64, files: &[File<'_>]) {
    let grant = |(n, (target, uid, gid, mode, payload)): (usize, &File<'_>)| {
        let secret = SecretId::new(&format!("s{n}")).unwrap();
        let (target, mode) = (Target::new(target).unwrap(), Mode::new(*mode).unwrap());
        let grant = Grant::new(secret, version, target).owned_by(*uid, *gid).with_mode(mode);
        (grant, Some(payload.to_vec()))
    };
    give(assigned, task, files.iter().enumerate().map(grant).collect());
}

/// Gives a task these grants, with those payloads that the node gets.
pub(crate) fn give(assigned: &mut Assigned, task: &str, files: Vec<(Grant, Option<Vec<u8>>)>) {
    let mut changes = Vec::new();
    let mut grants = Vec::new();
    for (grant, payload) in files {
        let (secret, version) = (grant.secret.clone(), grant.version);
        changes.push(match payload {
            Some(bytes) => AssignmentChange::secret(secret, version, SecretBytes::from(&*bytes)),
            None => AssignmentChange::secret_removed(secret, version),
        });
        grants.push(grant);
    }
    changes.push(AssignmentChange::task(task_id(task), grants));
    let scope = assigned.sequence().map_or(Scope::Complete, Scope::Since);
    let sequence = assigned.sequence().unwrap_or(0) + 1;
    let (node, position) = (node(), Position::new(Incarnation::default(), sequence));
    assigned.take(Assignment::new(node, scope, position, changes)).unwrap();
}

/// Whose deliveries the tests' are.
pub(crate) fn me() -> Identity {
    Identity::new("prod", "w1").unwrap()
}

pub(crate) fn node() -> NodeId {
    NodeId::new("w1").unwrap()
}

/// A node with one task, `t1`, that has these files.
pub(crate) fn with_task(files: &[File<'_>]) -> Assigned {
    let mut assigned = Assigned::new(node());
    assign(&mut assigned, "t1", 1, files);
    assigned
}

pub(crate) fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

/// A directory on a disk.
pub(crate) fn on_disk() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// The lines of `/proc/self/mountinfo` about what is mounted below `dir`.
pub(crate) fn mounts(dir: &Path) -> Vec<String> {
    let below = format!(" {}/", dir.display());
    let text = fs::read_to_string("/proc/self/mountinfo").unwrap();
    text.lines().filter(|line| line.contains(&below)).map(str::to_owned).collect()
}

/// Every file and directory below `dir`, as a task sees them, with the content of the files: links are
/// followed, and the names that begin with `..` are left out.
pub(crate) fn tree(dir: &Path) -> Vec<(PathBuf, Option<Vec<u8>>)> {
    let mut found = Vec::new();
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| !path.file_name().unwrap().as_encoded_bytes().starts_with(b".."));
    for path in paths {
        if path.is_dir() {
            found.push((path.clone(), None));
            found.extend(tree(&path));
        } else {
            found.push((path.clone(), Some(fs::read(&path).unwrap())));
        }
    }
    found
}

/// The content of every file below `dir`, whatever its name; links are not followed.
pub(crate) fn all_bytes(dir: &Path) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap()) {
        let kind = entry.file_type().unwrap();
        if kind.is_dir() {
            found.extend(all_bytes(&entry.path()));
        } else if kind.is_file() {
            found.push(fs::read(entry.path()).unwrap());
        }
    }
    found
}

/// A deliveries directory must be left with only its lock.
pub(crate) fn assert_empty(dir: &Path) {
    assert_eq!(mounts(dir), Vec::<String>::new());
    let names: Vec<_> = tree(dir).into_iter().map(|(path, _)| path).collect();
    assert_eq!(names, [dir.join("nodeseal.lock")]);
}

pub(crate) fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// Records events until it is set to refuse them.
#[derive(Default)]
pub(crate) struct Events {
    seen: Mutex<Vec<String>>,
    full: AtomicBool,
}

impl Events {
    /// Action, secret and detail of what was recorded since the last call.
    pub(crate) fn take(&self) -> Vec<String> {
        core::mem::take(&mut self.seen.lock().unwrap())
    }

    pub(crate) fn refuse(&self, refuse: bool) {
        self.full.store(refuse, Ordering::Relaxed);
    }
}

impl Sink for Events {
    fn record(&self, event: &Event) -> Result<()> {
        if self.full.load(Ordering::Relaxed) {
            return Err(Error::Poisoned);
        }
        let secret = event.secret.as_ref().map_or("-", SecretId::as_str);
        let detail = event.detail.as_deref().unwrap_or("-");
        assert_eq!(event.task.as_ref().map(TaskId::as_str), Some("t1"));
        self.seen
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(format!("{} {secret} {detail}", event.action.name()));
        Ok(())
    }
}

/// Says on its drop that something is over, also when a test fails: other threads must not continue.
pub(crate) struct Over<'a>(pub(crate) &'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

//! One task's files, under any names, with missing payloads, a failing audit sink and planted links.
//!
//! Two bytes choose the layout and the number of steps. Steps of three bytes follow, and then names that are separated
//! by zeros: the task's, and the targets.
//!
//! This may run as root. It delivers in place, so it never mounts. It checks each name itself before that becomes part
//! of a path, and its links point into its own temporary directory.
#![no_main]

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicI32;
use std::sync::atomic::Ordering::Relaxed;

use libfuzzer_sys::fuzz_target;
use nodeseal::audit::{Event, Sink};
use nodeseal::delivery::{Assigned, Deliveries, Delivery, DeliveryOptions};
use nodeseal::grant::{
    Assignment, AssignmentChange, Grant, Incarnation, Mode, Position, Scope, Target,
};
use nodeseal::id::{NodeId, SecretId, TaskId};
use nodeseal::secret::SecretBytes;
use nodeseal_fuzz::fixed::{NODE, identity};
use nodeseal_fuzz::take;

/// The secret whose payload the node never gets.
const WITHHELD: u8 = 3;

/// A sink that fails once it has recorded this many events.
struct Budget(AtomicI32);

impl Sink for Budget {
    fn record(&self, _: &Event) -> nodeseal::Result<()> {
        if self.0.fetch_sub(1, Relaxed) > 0 { Ok(()) } else { Err(nodeseal::Error::Poisoned) }
    }
}

#[derive(Debug, PartialEq, Eq)]
struct File {
    /// The number of the secret, and its version.
    payload: Vec<u8>,
    mode: u32,
}

type Files = BTreeMap<String, File>;

/// Returns `true` for a target that the documentation allows.
fn is_target(name: &str) -> bool {
    name.len() <= 255
        && name.matches('/').count() < 32
        && !name.starts_with("..data")
        && !name.contains(char::is_control)
        && !["//", "/./", "/../"].iter().any(|bad| format!("/{name}/").contains(*bad))
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).expect("a directory");
    entries
        .map(|entry| entry.expect("an entry").file_name().into_string().expect("UTF-8"))
        .collect()
}

/// Returns the files as a task sees them, apart from planted links, which are the only absolute ones.
fn visible(dir: &Path, prefix: &str) -> Files {
    let mut files = Files::new();
    for name in names(dir) {
        let (path, name) = (dir.join(&name), format!("{prefix}{name}"));
        if name.starts_with("..data") || fs::read_link(&path).is_ok_and(|to| to.is_absolute()) {
            continue;
        }
        // A link may outlast the files that were withdrawn behind it.
        let Ok(found) = fs::metadata(&path) else { continue };
        if found.is_dir() {
            files.extend(visible(&path, &format!("{name}/")));
        } else {
            let payload = fs::read(&path).expect("its owner may read it");
            files.insert(name, File { payload, mode: found.mode() & 0o7777 });
        }
    }
    files
}

struct Node {
    deliveries: Deliveries,
    delivery: Option<Delivery>,
    budget: Arc<Budget>,
    task: TaskId,
    owner: (u32, u32),
    granted: Files,
    /// The directory that planted links point to. It holds one file.
    outside: PathBuf,
}

impl Node {
    fn act(&mut self, action: u8, target: Option<&str>, argument: u8) {
        match (action % 8, target) {
            (0, Some(target)) => {
                let payload = vec![argument % 4, 1 + argument / 4 % 2];
                let mode = 0o400 | u32::from(argument & 0xf8);
                self.granted.insert(target.to_owned(), File { payload, mode });
            }
            (1, Some(target)) => drop(self.granted.remove(target)),
            (2, _) => self.deliver(i32::MAX),
            (3, _) => self.deliver(i32::from(argument % 8)),
            (4, _) => self.withdraw(),
            (5, _) => self.recover(argument % 2 == 0),
            (6, _) => self.release(argument % 2 == 0),
            (7, Some(target)) => self.plant(target),
            _ => {}
        }
    }

    fn assigned(&self) -> Assigned {
        let (mut changes, mut grants) = (Vec::new(), Vec::new());
        for (target, File { payload, mode }) in &self.granted {
            let secret = SecretId::new(&format!("s{}", payload[0])).expect("an id");
            let version = u64::from(payload[1]);
            if payload[0] != WITHHELD {
                let payload = SecretBytes::from(payload.as_slice());
                changes.push(AssignmentChange::secret(secret.clone(), version, payload));
            }
            let grant = Grant::new(secret, version, Target::new(target).expect("it was checked"));
            let mode = Mode::new(*mode).expect("nine bits");
            grants.push(grant.owned_by(self.owner.0, self.owner.1).with_mode(mode));
        }
        changes.push(AssignmentChange::task(self.task.clone(), grants));
        let node = NodeId::new(NODE).expect("an id");
        let mut assigned = Assigned::new(node.clone());
        let position = Position::new(Incarnation::default(), 1);
        assigned
            .take(Assignment::new(node, Scope::Complete, position, changes))
            .expect("the first");
        assigned
    }

    fn files(&self) -> Files {
        self.delivery.as_ref().map(|delivery| visible(delivery.path(), "")).unwrap_or_default()
    }

    fn is_deliverable(&self) -> bool {
        let granted = &self.granted;
        let is_parent =
            |name: &str| granted.keys().any(|other| other.starts_with(&format!("{name}/")));
        !self.task.as_str().starts_with("nodeseal.")
            && granted.iter().all(|(name, file)| file.payload[0] != WITHHELD && !is_parent(name))
    }

    fn deliver(&mut self, budget: i32) {
        let assigned = self.assigned();
        let secrets = assigned.task(&self.task).expect("it is assigned");
        self.budget.0.store(budget, Relaxed);
        let result = match self.delivery.as_mut() {
            Some(delivery) => delivery.update(&secrets).map(drop),
            None => self.deliveries.deliver(&secrets).map(|made| self.delivery = Some(made)),
        };
        let recorded = self.budget.0.swap(i32::MAX, Relaxed) >= 0;
        assert_eq!(result.is_ok(), recorded && self.is_deliverable(), "{result:?}");
        if result.is_ok() {
            assert_eq!(self.files(), self.granted);
        } else {
            self.has_nothing_revoked();
        }
    }

    fn withdraw(&mut self) {
        let assigned = self.assigned();
        let secrets = assigned.task(&self.task).expect("it is assigned");
        let Some(delivery) = self.delivery.as_mut() else { return };
        delivery.withdraw(&secrets).expect("the same task").check().expect("nothing fails");
        self.has_nothing_revoked();
    }

    /// Checks that each file is some version of the granted secret, with no more than the granted permissions.
    fn has_nothing_revoked(&self) {
        for (name, file) in self.files() {
            let granted = self.granted.get(&name).unwrap_or_else(|| panic!("{name} is revoked"));
            assert_eq!(
                (file.payload[0], file.mode & !granted.mode),
                (granted.payload[0], 0),
                "{name}"
            );
        }
    }

    fn recover(&mut self, runs: bool) {
        let before = self.files();
        let Some(delivery) = self.delivery.take() else { return };
        delivery.detach();
        let mut found = self.deliveries.recover(runs.then(|| self.task.clone())).expect("a list");
        assert!(found.failed.is_empty() && found.kept.len() == usize::from(runs), "{found:?}");
        self.delivery = found.kept.pop();
        let after = self.files();
        assert!(!runs || before.iter().all(|(name, file)| after.get(name) == Some(file)));
    }

    /// Releases the files, which even a reader that has them open then loses.
    fn release(&mut self, audited: bool) {
        let files = self.files();
        let Some(delivery) = self.delivery.take() else { return };
        let open = |name: &String| fs::File::open(delivery.path().join(name)).expect("it was read");
        let held: Vec<fs::File> = files.keys().map(open).collect();
        self.budget.0.store(if audited { i32::MAX } else { 0 }, Relaxed);
        let result = delivery.release();
        assert_eq!(result.is_ok(), self.budget.0.swap(i32::MAX, Relaxed) >= 0, "{result:?}");
        for file in held {
            assert_eq!(std::io::read_to_string(file).expect("ASCII"), "\0\0");
        }
    }

    /// Replaces the first component of a target with a link that leads out of the delivery.
    fn plant(&self, target: &str) {
        let Some(delivery) = &self.delivery else { return };
        let (top, to) = match target.split_once('/') {
            Some((top, _)) => (top, self.outside.clone()),
            None => (target, self.outside.join("file")),
        };
        // Both fail on a directory, which then stays.
        let _ = fs::remove_file(delivery.path().join(top));
        let _ = symlink(to, delivery.path().join(top));
    }
}

fn run(plain: bool, steps: &[u8], task: TaskId, targets: &[&str]) {
    let temp = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    let temp = temp.expect("a temporary directory");
    let (root, outside) = (temp.path().join("secrets"), temp.path().join("outside"));
    fs::create_dir(&outside).expect("a new directory");
    let mut file = fs::File::create_new(outside.join("file")).expect("a new file");
    file.write_all(b"untouched").expect("room for it");
    let (untouched, me) = (visible(&outside, ""), file.metadata().expect("an open file"));

    let options = DeliveryOptions::new().in_place().allow_disk();
    let options = if plain { options.plain_files() } else { options };
    let budget = Arc::new(Budget(AtomicI32::new(i32::MAX)));
    let deliveries = Deliveries::open_audited(&root, &identity(), options, budget.clone());
    let (deliveries, owner) = (deliveries.expect("a new directory"), (me.uid(), me.gid()));
    let mut node =
        Node { deliveries, delivery: None, budget, task, owner, granted: Files::new(), outside };
    for step in steps.chunks_exact(3) {
        let target = targets.get(usize::from(step[1]) % targets.len().max(1));
        node.act(step[0], target.copied(), step[2]);
    }
    node.release(true);
    assert_eq!(names(&root), ["nodeseal.lock"], "something is left");
    assert_eq!(visible(&node.outside, ""), untouched, "a link was followed");
}

fuzz_target!(|data: &[u8]| {
    let mut rest = data;
    let [layout, count] = take(&mut rest);
    let (steps, text) = rest.split_at(rest.len().min(usize::from(count % 24) * 3));
    let text = String::from_utf8_lossy(text);
    let mut names = text.split('\0').take(8);
    let Some(Ok(task)) = names.next().map(TaskId::new) else { return };
    assert!(is_target(task.as_str()) && !task.as_str().contains('/'), "{task:?} is accepted");
    let mut targets: Vec<&str> = names.collect();
    for name in &targets {
        assert_eq!(Target::new(name).is_ok(), is_target(name), "{name:?}");
    }
    targets.retain(|name| is_target(name));
    run(layout % 2 == 1, steps, task, &targets);
});

//! The steps of a delivery's life, and the files that its task may find after each.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use nodeseal::delivery::{Assigned, Deliveries, Delivery, DeliveryError, DeliveryOptions};

use super::strace::traced;
use crate::support::{all_bytes, assert_empty, assign, me, mounts, node, task_id};

/// The task that the steps are about.
const TASK: &str = "t1";
/// A task that has ended while no daemon ran.
const ENDED: &str = "t2";

const TARGETS: [&str; 6] = ["same", "tls/cert", "key", "revoked", "added", "more"];
/// The payload of each target.
type Files = [Option<&'static str>; 6];
const NONE: Files = [None; 6];
const OLD: Files = [Some("same"), Some("one"), Some("one"), Some("revoked"), None, None];
const FEWER: Files = [Some("same"), Some("one"), Some("one"), None, None, None];
/// One file more than before, so that the tmpfs has to grow.
const NEW: Files = [Some("same"), Some("two"), Some("two"), None, Some("added"), Some("more")];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Deliver,
    Update,
    Withdraw,
    Release,
    Recover,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Case {
    pub(super) step: Step,
    pub(super) mounted: bool,
    pub(super) plain: bool,
}

fn assigned(task: &str, files: Files) -> Assigned {
    let version = if files == NEW { 2 } else { 1 };
    let files: Vec<_> = std::iter::zip(TARGETS, files)
        .filter_map(|(target, payload)| Some((target, 0, 0, 0o444, payload?.as_bytes())))
        .collect();
    let mut assigned = Assigned::new(node());
    assign(&mut assigned, task, version, &files);
    assigned
}

fn deliver(deliveries: &Deliveries, task: &str) -> Result<Delivery, DeliveryError> {
    deliveries.deliver(&assigned(task, OLD).task(&task_id(task)).unwrap())
}

fn update(delivery: &mut Delivery, files: Files) -> Result<(), DeliveryError> {
    delivery.update(&assigned(TASK, files).task(&task_id(TASK)).unwrap()).map(drop)
}

/// Reads the files as the task does.
fn read(dir: &Path) -> [Option<String>; 6] {
    TARGETS.map(|target| fs::read_to_string(dir.join(TASK).join(target)).ok())
}

fn is_wiped(text: &str) -> bool {
    text.bytes().all(|byte| byte == 0)
}

impl Case {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let steps = [Step::Deliver, Step::Update, Step::Withdraw, Step::Release, Step::Recover];
        let layouts = [(true, false), (true, true), (false, false), (false, true)];
        steps
            .into_iter()
            .flat_map(move |step| layouts.map(|(mounted, plain)| Self { step, mounted, plain }))
    }

    fn before(self) -> Files {
        if self.step == Step::Deliver { NONE } else { OLD }
    }

    fn after(self) -> Files {
        match self.step {
            Step::Deliver | Step::Recover => OLD,
            Step::Update => NEW,
            Step::Withdraw => FEWER,
            Step::Release => NONE,
        }
    }

    fn open(self, dir: &Path) -> Result<Deliveries, DeliveryError> {
        let options = DeliveryOptions::new();
        let options = if self.mounted { options } else { options.in_place() };
        Deliveries::open(dir, &me(), if self.plain { options.plain_files() } else { options })
    }

    /// Returns the delivery that the step needs, and an open file that it must overwrite.
    fn prepare(self, dir: &Path) -> (Option<Delivery>, Option<File>) {
        if self.step == Step::Deliver {
            return (None, None);
        }
        let revoked = |task: &str| Some(File::open(dir.join(task).join("revoked")).unwrap());
        let deliveries = self.open(dir).unwrap();
        let delivery = deliver(&deliveries, TASK).unwrap();
        if self.step != Step::Recover {
            return (Some(delivery), revoked(TASK));
        }
        delivery.detach();
        deliver(&deliveries, ENDED).unwrap().detach();
        (None, revoked(ENDED))
    }

    fn call(self, dir: &Path, held: &mut Option<Delivery>) -> Result<(), DeliveryError> {
        match self.step {
            Step::Deliver => *held = Some(deliver(&self.open(dir)?, TASK)?),
            Step::Update => update(held.as_mut().unwrap(), NEW)?,
            Step::Withdraw => {
                let (fewer, task) = (assigned(TASK, FEWER), task_id(TASK));
                held.as_mut().unwrap().withdraw(&fewer.task(&task).unwrap())?.check()?;
            }
            Step::Release => held.take().unwrap().release()?,
            Step::Recover => {
                let mut found = self.open(dir)?.recover([task_id(TASK)])?;
                *held = found.kept.pop();
                if let Some((_, error)) = found.failed.pop() {
                    return Err(error.into());
                }
                assert!(held.is_some(), "a running task was overlooked");
            }
        }
        Ok(())
    }

    /// Takes the step in a new directory, checks what the call has promised, and returns the trace.
    pub(super) fn take(self, dir: &Path, inject: Option<&str>) -> String {
        let (mut held, revoked) = self.prepare(dir);
        let (done, trace) = traced(inject, || self.call(dir, &mut held));
        if let Err(error) = done {
            assert!(trace.contains("INJECTED"), "{error}");
            assert!(self.step != Step::Deliver || !dir.join(TASK).exists(), "left after: {error}");
            self.assert_whole_files(dir);
            self.assert_one_version(dir);
            if let Some(delivery) = &mut held {
                update(delivery, self.after()).unwrap();
                self.assert_files(dir);
            }
        } else {
            self.assert_done(dir);
            assert!(revoked.is_none_or(|file| is_wiped(&io::read_to_string(file).unwrap())));
        }
        if let Some(delivery) = held {
            delivery.detach();
        }
        trace
    }

    /// Acts as the next daemon, which must be able to finish the step and to remove everything.
    pub(super) fn finish(self, dir: &Path) {
        self.assert_whole_files(dir);
        let deliveries = self.open(dir).unwrap();
        let running = (self.step != Step::Release).then(|| task_id(TASK));
        let mut found = deliveries.recover(running).unwrap();
        assert!(found.failed.is_empty(), "{found:?}");
        self.assert_whole_files(dir);
        self.assert_one_version(dir);
        if self.step != Step::Release {
            let mut delivery =
                found.kept.pop().unwrap_or_else(|| deliver(&deliveries, TASK).unwrap());
            update(&mut delivery, self.after()).unwrap();
            self.assert_done(dir);
            // The list of grants is the only other file.
            assert_eq!(all_bytes(delivery.path()).len(), self.after().iter().flatten().count() + 1);
            delivery.release().unwrap();
        }
        assert_empty(dir);
    }

    fn assert_files(self, dir: &Path) {
        assert_eq!(read(dir), self.after().map(|payload| payload.map(str::to_owned)));
    }

    fn assert_done(self, dir: &Path) {
        self.assert_files(dir);
        let (lives, lines) = (self.step != Step::Release, mounts(dir));
        assert_eq!([TASK, ENDED].map(|task| dir.join(task).exists()), [lives, false]);
        assert_eq!(lines.len(), usize::from(lives && self.mounted), "{lines:?}");
        assert!(lines.iter().all(|line| line.contains(" ro,nosuid,nodev,noexec")), "{lines:?}");
    }

    /// Checks that each file is as before or after the step, or is a revoked one that was overwritten.
    fn assert_whole_files(self, dir: &Path) {
        for (n, found) in read(dir).iter().enumerate() {
            let (found, before, after) = (found.as_deref(), self.before()[n], self.after()[n]);
            let wiped = after.is_none() && found.is_some_and(is_wiped);
            // A withdrawal that cannot read the list of grants removes every file, to be safe.
            let removed = self.step == Step::Withdraw && found.is_none();
            assert!(
                found == before || found == after || wiped || removed,
                "{}: {found:?}",
                TARGETS[n]
            );
        }
    }

    fn assert_one_version(self, dir: &Path) {
        let [_, certificate, key, ..] = read(dir);
        assert!(self.step == Step::Release || certificate == key, "{certificate:?} with {key:?}");
    }
}

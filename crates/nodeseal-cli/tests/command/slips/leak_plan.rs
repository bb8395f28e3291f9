//! An operator who runs the steps of `plan leak` has closed the leak.

mod end;

use nodeseal::time::Time;

use super::*;
use crate::support::own;

const LEAKED: &str = "leaked-payload";
const DELIVER: &str = "deliver --in-place --allow-disk";

/// A store whose current key, if it has one, is in the file `key`.
struct Operator(Place);

impl Operator {
    /// `w1` and `w2` have a task each. `w3` still has the files of one that was stopped.
    fn new(place: Place) -> Self {
        let me = Self(place);
        me.0.write("old", LEAKED.as_bytes());
        me.0.write("fresh", b"new payload");
        me.ok("secret create db old");
        me.ok(&format!("service create web --secret {}", own("db")));
        me.ok(&format!("service create pinned --secret {},version=1", own("db")));
        for (service, node) in [("web", "w1"), ("pinned", "w2"), ("web", "w3")] {
            let task = me.ok(&format!("task run {service} --node {node}"));
            me.ok(&format!("{DELIVER} --node {node} --dir {node}"));
            if node == "w3" {
                me.ok(&format!("task stop {task}"));
            }
        }
        me
    }

    fn with_key(&self, line: &str) -> String {
        if self.0.path("key").exists() {
            format!("{line} --unlock-key-file key")
        } else {
            line.to_owned()
        }
    }

    fn ok(&self, line: &str) -> String {
        self.0.ok(&self.with_key(line))
    }

    fn enroll(&self) {
        self.0.ok("recovery new --to recovery");
        self.0.ok("recovery card --recovery-key-file recovery --to card");
        self.ok("recovery enroll card");
        self.0.write("enrolled", b"");
    }

    /// Fills in a step's placeholder, and runs it.
    fn take(&self, step: &str) {
        let words = Vec::from_iter(step.split(' '));
        if step.ends_with("--to FILE") {
            self.0.shell("rm -f new");
        }
        self.ok(&match words[0] {
            "deliver" => step.replace("deliver", DELIVER).replace("DIR", words[2]),
            "secret" => step.replace("FILE", "fresh"),
            "backup" => step.replace("FILE", "after.backup"),
            _ => step.replace("FILE", "new").replace("SECRET", &own("db")),
        });
        if words[0] == "lock" || step.contains("--leaked --to") || step.contains("confirm") {
            self.0.shell("cp new key");
        }
        if step.contains("--leaked --to") {
            self.0.shell("if [ -e enrolled ]; then mv enrolled dropped; fi");
        }
    }

    /// Returns the exit code and the steps.
    fn plan(&self, what: &str, at: Time) -> (i32, Vec<String>) {
        let plan = self.0.run(&self.with_key(&format!("plan leak --what {what} --at {at}")));
        let steps = text(&plan.stdout)
            .lines()
            .filter_map(|it| Some(it.split_once("do      nodeseal ")?.1.into()))
            .collect();
        (code(&plan), steps)
    }

    /// Follows the plan, and checks that nothing is left of the leak. Returns the plan's exit code.
    fn close(&self, what: &str, at: Time, leaked_keys: &[&str]) -> i32 {
        let (code, steps) = self.plan(what, at);
        steps.iter().for_each(|step| self.take(step));
        self.0.shell(&format!("test -z \"$(grep -rl {LEAKED} w?)\"; cmp fresh w2/*/db"));
        // An earlier plan may have had that step.
        if self.0.path("dropped").exists() {
            assert!(self.0.ok(&self.with_key("status --json")).contains("enroll-recovery-key"));
            self.ok("recovery decline");
            self.0.shell("rm dropped");
        }
        let status = self.0.json(&self.with_key("status --json"));
        assert!(
            ["due", "duties", "exposed"].iter().all(|it| status[it][0].is_null()),
            "{steps:?}: {status}"
        );
        for line in ["secret ls", "restore after.backup --verify"] {
            self.ok(line);
            assert_eq!(self.0.code(line), 3);
            for key in leaked_keys {
                assert_eq!(
                    self.0.code(&format!("{line} --unlock-key-file {key}")),
                    3,
                    "{what}: {key}"
                );
            }
        }
        code
    }
}

fn locked() -> Operator {
    let me = Operator::new(Place::locked());
    me.0.shell("cp key first");
    me
}

#[test]
fn the_steps_close_the_leak_of_a_locked_store() {
    for what in ["unlock-key", "recovery-key", "node"] {
        let me = locked();
        me.enroll();
        assert_eq!(me.close(what, Time::now(), &["first", "recovery"]), 0);
    }
    assert_eq!(locked().close("node --node w1", Time::now(), &[]), 0);
}

#[test]
fn the_steps_close_the_leak_of_a_store_without_a_lock() {
    for what in ["key-file", "disk", "backup", "node"] {
        assert_eq!(Operator::new(Place::open()).close(what, Time::now(), &[]), 0);
    }
}

#[test]
#[ignore = "slow: follows dozens of plans"]
fn a_new_plan_after_any_step_closes_the_leak() {
    for what in ["unlock-key", "recovery-key", "node --node w1"] {
        for taken in 1.. {
            let me = locked();
            me.enroll();
            let at = Time::now();
            let Some(steps) = me.plan(what, at).1.get(..taken).map(Vec::from) else { break };
            steps.iter().for_each(|step| me.take(step));
            me.close(what, at, if what.ends_with("key") { &["first", "recovery"] } else { &[] });
        }
    }
}

#[test]
fn a_leak_from_before_a_restore_or_a_salvage_gets_a_plan() {
    for (backup, what) in
        [("", "unlock-key"), ("--salvage", "disk"), ("", "node --node w4"), ("", "node --node w5")]
    {
        let (me, at) = (locked(), Time::now());
        me.ok("node add w4");
        me.ok(&format!("backup saved {backup}"));
        // The backup has neither this task nor `w5`.
        let node = what.strip_prefix("node --node ").unwrap_or("w4");
        me.ok(&format!("task run web --node {node}"));
        me.ok(&format!("{DELIVER} --node {node} --dir {node}"));
        me.0.shell("rm -r data");
        me.ok("restore saved --data-dir data --keep-keys");
        assert_eq!(me.close(what, at, if what.starts_with("node") { &[] } else { &["first"] }), 4);
    }
}

#[test]
#[ignore = "needs faketime"]
fn a_plan_is_incomplete_if_the_clock_went_back() {
    nodeseal_testkit::needs::program("faketime");
    for shift in ["+2h", "-2h"] {
        let me = locked();
        let leak = me.with_key("unlock-key rotate --leaked --to second");
        assert_eq!(code(&me.0.under(&format!("faketime -f {shift}"), &leak)), 0);
        me.0.shell("cp second key");
        assert_eq!(me.close("unlock-key", Time::now(), &["second"]), 4);
    }
}

#[test]
fn a_key_from_a_pipe_serves_all_steps() {
    for file in ["-", "/dev/stdin"] {
        let me = Operator(Place::locked());
        me.enroll();
        let line = format!(
            "plan leak --what recovery-key --at {} --do --to new --unlock-key-file {file}",
            Time::now()
        );
        assert_eq!(code(&me.0.under("sh -c 'cat key | \"$@\"' sh", &line)), 0);
        let codes = ["key", "recovery", "new"]
            .map(|key| me.0.code(&format!("secret ls --unlock-key-file {key}")));
        assert_eq!(codes, [3, 3, 0]);
    }
}

#[test]
#[ignore = "needs strace"]
fn after_a_kill_the_first_due_step_runs_and_the_plan_closes_the_leak() {
    nodeseal_testkit::needs::program("strace");
    for line in ["unlock-key rotate --leaked --to new", "lock --to new"] {
        let me = if line.starts_with("lock") { Operator::new(Place::open()) } else { locked() };
        let at = Time::now();
        me.0.shell("mkdir .base; cp -a * .base");
        // Until the key file has followed.
        for n in (1..).step_by(nodeseal_testkit::sample::extent(2, 1)) {
            me.0.shell("rm -rf * .killed; cp -a .base/* .");
            me.0.faulty("fsync", &format!("signal=KILL:when={n}"), &me.with_key(line));
            if me.0.code(&me.with_key("status")) != 0 {
                break;
            }
            me.0.shell("mkdir .killed; cp -a * .killed");
            let status = me.ok("status");
            if let Some(due) = status.lines().find(|line| line.starts_with("due")) {
                me.take(due.split('`').nth(1).unwrap());
            }
            me.0.shell("rm -r *; cp -a .killed/* .");
            me.close("node", at, &[]);
        }
    }
}

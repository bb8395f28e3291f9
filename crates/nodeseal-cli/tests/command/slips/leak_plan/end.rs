//! A plan ends, and leaves no silent way back to a leaked payload.

use super::*;
use crate::slips::lost_history::{delete_the_oldest_file, restart_the_file, restore};

impl Operator {
    /// Follows a plan as the manual says, and checks that the next one has only the steps that nothing records.
    fn end(&self, what: &str, at: Time) {
        self.close(what, at, &[]);
        self.0.shell("rm -f recovery card");
        if what == "recovery-key" {
            self.enroll();
        }
        let (_, mut steps) = self.plan(what, at);
        steps.retain(|step| !step.starts_with("deliver") && !step.starts_with("backup"));
        assert!(steps.is_empty(), "{what}: {steps:?}");
    }
}

#[test]
fn after_a_plan_no_command_goes_back_to_the_leaked_payload() {
    for (me, what) in [
        (locked(), "node --node w1"),
        (locked(), "unlock-key"),
        (Operator::new(Place::open()), "disk"),
    ] {
        me.end(what, Time::now());
        me.ok("service update pinned --rollback --refresh");
        for line in ["secret rollback db --refresh", "service create x --secret src=db,version=1"] {
            assert_eq!(me.0.code(&me.with_key(line)), 1, "{what}: {line}");
        }
        me.ok(&format!("{DELIVER} --node w2 --dir w2"));
        me.0.shell("cmp fresh w2/*/db");
    }
}

#[test]
fn going_back_to_before_a_leaked_payload_key_is_reported() {
    let messages = [false, true].map(|has_leaked| {
        let place = Operator::new(Place::open()).0;
        if has_leaked {
            place.ok("payload-key rotate --leaked");
        }
        place.ok("secret rotate db fresh");
        place.ok("service update pinned --secret-rm db --secret-add db");
        [
            "service update pinned --rollback",
            "service create other --secret source=db,version=1",
            "service update other --secret-add source=db,version=1,target=old",
            "secret rollback db",
        ]
        .map(|line| place.messages(line))
    });
    assert_eq!(messages[0].map(|count| count + 1), messages[1]);
}

#[test]
fn a_recovery_keys_plan_ends_although_history_is_lost() {
    for lose in [delete_the_oldest_file, restart_the_file, restore] {
        let me = locked();
        me.enroll();
        me.0.write("payload", b"payload");
        lose(&me.0);
        // A restart makes this due.
        me.ok(&format!("{DELIVER} --node w1 --dir w1 --new-incarnation"));
        me.end("recovery-key", Time::now());
    }
}

#[test]
fn a_recovery_key_that_outlived_the_declaration_has_read_what_came_between() {
    let me = locked();
    me.enroll();
    restore(&me.0);
    let at = Time::now();
    crate::support::leak_keeping_recovery(&me.0.path("data"), &me.0.read("key"), &me.0.path("new"));
    me.0.shell("cp new key");
    me.ok("secret create between old");
    me.ok("recovery drop");
    assert!(me.plan("recovery-key", at).1.iter().any(|step| step.contains("rotate between")));
}

#[test]
#[ignore = "needs faketime"]
fn a_plan_ends_although_the_clock_was_once_ahead() {
    nodeseal_testkit::needs::program("faketime");
    for what in ["unlock-key", "recovery-key", "node", "node --node w1"] {
        let me = locked();
        me.enroll();
        restore(&me.0);
        let at = Time::now();
        let line = me.with_key("secret create misdated old");
        assert_eq!(code(&me.0.under("faketime -f +1y", &line)), 0);
        let is_rotated = me.plan(what, at).1.iter().any(|step| step.contains("rotate misdated"));
        assert!(is_rotated || what.ends_with("w1"), "{what}");
        // The keys change first, and the secret must not drop out of the plan then.
        me.plan(what, at)
            .1
            .iter()
            .take_while(|it| !it.starts_with("secret"))
            .for_each(|it| me.take(it));
        let is_kept = me.plan(what, at).1.iter().any(|step| step.contains("rotate misdated"));
        assert_eq!(is_kept, is_rotated, "{what}");
        me.end(what, at);
    }
}

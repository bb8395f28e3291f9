//! The names, the text and the values of the metrics.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Command, Stdio};

use super::*;
use crate::key::RecoveryKey;
use crate::time::Time;

/// Every series, with its type. **Add lines, but change none**: dashboards depend on them.
const RELEASED: &str = r#"gauge nodeseal_ready
gauge nodeseal_needs_restart
gauge nodeseal_start_timestamp_seconds
gauge nodeseal_problem{kind="raft_stopped"}
gauge nodeseal_problem{kind="write_failed"}
gauge nodeseal_problem{kind="closed"}
gauge nodeseal_problem{kind="shortage"}
gauge nodeseal_problem{kind="stalled"}
gauge nodeseal_problem{kind="no_leader"}
gauge nodeseal_problem{kind="entries_refused"}
gauge nodeseal_problem{kind="catching_up"}
gauge nodeseal_problem{kind="second_cluster"}
gauge nodeseal_problem{kind="writes_stuck"}
gauge nodeseal_problem{kind="file_missing"}
gauge nodeseal_problem{kind="foreign_requests"}
gauge nodeseal_problem{kind="disk_full"}
gauge nodeseal_problem{kind="autolock_off"}
gauge nodeseal_problem{kind="provider_failed"}
gauge nodeseal_problem{kind="provider_outdated"}
gauge nodeseal_problem{kind="anchor_failed"}
gauge nodeseal_problem{kind="rotation_failed"}
gauge nodeseal_problem{kind="old_row_key"}
gauge nodeseal_problem{kind="rows_unopened"}
gauge nodeseal_problem{kind="maintenance_failed"}
gauge nodeseal_problem{kind="action_pending"}
gauge nodeseal_provider_can_unlock{provider="it"}
counter nodeseal_healed_files_total
gauge nodeseal_secret_memory_bytes{protection="locked"}
gauge nodeseal_secret_memory_bytes{protection="swappable"}
gauge nodeseal_secret_memory_bytes{protection="ordinary"}
gauge nodeseal_pending_actions
gauge nodeseal_leak_unfinished
gauge nodeseal_active_dek_created_timestamp_seconds
gauge nodeseal_retiring_deks
gauge nodeseal_reseal_remaining_bytes
gauge nodeseal_lock_record_version
gauge nodeseal_recovery_keys{scope="cluster"}
gauge nodeseal_recovery_keys{scope="node"}
counter nodeseal_store_syncs_total
counter nodeseal_store_sync_seconds_total
gauge nodeseal_store_queued_changes
counter nodeseal_store_errors_total{kind="io"}
counter nodeseal_store_errors_total{kind="corrupted"}"#;

const ODD: &str = "a\"} 1\nnodeseal_ready 7\\n\r\u{1b}[2J\u{2028}\u{202e}é";

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("nodeseal_")).collect()
}

#[test]
fn the_names_labels_and_types_are_the_released_ones_whatever_the_node_holds() {
    let machine = Machine::empty().made();
    let dir = machine.fast().rotate_after(None);
    let store = start(&dir, None).unwrap();
    append(&store, 20);
    store.keyring().attach("tls-key", b"bytes").unwrap();
    leak(store.keyring());
    until(|| value(&dir, "retiring_deks", "") == Some(1.0));
    until(|| value(&dir, "provider_can_unlock", "it").is_some());
    let health = dir.health();
    let (text, mut kind, mut series, mut values) = (health.metrics(), "", vec![], vec![]);
    for line in text.lines().filter(|line| !line.starts_with("# HELP ")) {
        match line.rsplit_once(' ').unwrap() {
            (head, last) if head.starts_with("# TYPE ") => kind = last,
            (head, last) => {
                series.push(format!("{kind} {head}"));
                values.push(last.parse::<f64>().unwrap());
            }
        }
    }
    assert_eq!(series, Vec::from_iter(RELEASED.lines()));
    assert_eq!(values, Vec::from_iter(health.samples().map(|it| it.2)));
}

#[test]
fn the_manual_and_the_rules_use_these_names_and_the_orchestrator_does_not() {
    let mut all = names(RELEASED);
    // Only a manager has it.
    all.insert("nodeseal_raft_members");
    assert_eq!(names(&read("docs/book/src/operate/monitoring.md")), all);
    let (rules, runbook) =
        (read("monitoring/alerts.yml"), read("docs/book/src/operate/runbook.md"));
    assert!(names(&rules).is_subset(&all));
    assert!(names(&read("examples/orchestrator/src/manager/metrics.rs")).is_disjoint(&all));
    let alerts = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
    for name in alerts.chain(problem::Problem::ALL.map(|it| it.1)) {
        assert!(runbook.contains(&format!("\n| `{name}` |")), "the runbook has no row for {name}");
    }
}

#[test]
fn the_values_follow_the_keys_and_the_log() {
    let before = Time::now().seconds();
    let machine = Machine::empty().made();
    let dir = NodeDir { tick: FAST, ..machine.bare() }.rotate_after(None);
    let store = start(&dir, Some(1)).unwrap();
    let is = |name, label, expected: u64| {
        until(|| value(&dir, name, label).map(|it| it.to_string()) == Some(expected.to_string()));
    };
    let (keyring, card) = (store.keyring(), RecoveryKey::generate().unwrap().card());
    let made_at = keyring.status().deks[0].made_at;
    assert!((before..=Time::now().seconds()).contains(&made_at));
    is("active_dek_created_timestamp_seconds", "", made_at);
    append(&store, 40);
    is("store_syncs_total", "", store.stats().fsyncs);
    assert!(value(&dir, "store_sync_seconds_total", "") > Some(0.0));
    keyring.add_recovery(&card).unwrap();
    is("recovery_keys", "node", 1);
    is("recovery_keys", "cluster", 0);

    let _ = keyring.reconcile(&keyring.lock_record().with_key(&key(2)).unwrap()).unwrap();
    is("lock_record_version", "", 1);
    is("retiring_deks", "", 1);
    let mut rotation = store.rotation();
    while store.stats().bytes_to_reseal == 0 {
        rotation.step().unwrap();
    }
    is("reseal_remaining_bytes", "", store.stats().bytes_to_reseal);
    let _ = keyring.reconcile(&keyring.lock_record().with_pending(&key(3)).unwrap()).unwrap();
    is("pending_actions", "", 1);
    is("leak_unfinished", "", 0);
    let leaked = keyring.lock_record().with_key(&key(4)).unwrap().with_leak();
    let _ = keyring.reconcile(&leaked).unwrap();
    is("leak_unfinished", "", 1);
}

#[test]
fn only_a_further_start_changes_the_time_of_the_start() {
    let (before, machine) = (Time::now(), Machine::empty().made());
    let dir = machine.dir();
    let described = dir.record().started_at;
    assert!((before..=Time::now()).contains(&described));
    let store = start(&dir, None).unwrap();
    assert_eq!(dir.record().started_at, described);
    drop(store);
    let _store = start(&dir, None).unwrap();
    let again = dir.record().started_at;
    assert!(again > described);
    let shown = value(&dir, "start_timestamp_seconds", "").unwrap();
    assert_eq!(shown.to_string(), again.seconds().to_string());
}

/// Returns a running node with a good provider, and with two of one odd name, of which neither is enrolled.
fn with_odd_names() -> (NodeDir, Store) {
    let machine = Machine::empty().made();
    let dir = machine.dir().provider(ODD, machine.device.clone());
    let dir = dir.provider(ODD, machine.device.clone());
    let store = start(&dir, None).unwrap();
    assert!(!dir.check(store.keyring()));
    (dir, store)
}

#[test]
fn a_providers_name_stays_text() {
    let (dir, _store) = with_odd_names();
    assert_eq!(value(&dir, "provider_can_unlock", ODD), Some(0.0));
    let (metrics, printed) = (dir.health().metrics(), dir.health().to_string());
    let line = "nodeseal_provider_can_unlock{provider=\"a\\\"} 1\\nnodeseal_ready 7\\\\n\r\u{1b}[2J\u{2028}\u{202e}é\"} 0";
    assert_eq!(metrics.split('\n').filter(|it| *it == line).count(), 1, "{metrics}");
    assert_eq!(printed.lines().count(), 2);
    assert!(!printed.contains(['\r', '\u{1b}', '\u{2028}', '\u{202e}']) && printed.contains('é'));
}

#[test]
#[ignore = "needs promtool"]
fn promtool_accepts_the_metrics() {
    let (dir, store) = with_odd_names();
    let open = dir.health().metrics();
    drop(store);
    for text in [open, dir.health().metrics()] {
        let mut command = Command::new("promtool");
        let child = command.args(["check", "metrics"]).stdin(Stdio::piped()).spawn();
        let mut child = child.expect("promtool is missing: install Debian's prometheus");
        child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
        assert!(child.wait().unwrap().success(), "{text}");
    }
}

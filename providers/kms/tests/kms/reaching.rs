//! Reaching a plugin: its address, a late start, an outage, and what it says then.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use nodeseal::keyring::{Provider, WayError};
use nodeseal_kms::KmsProvider;
use nodeseal_provider_testing::{Node, PATIENCE};

use crate::plugin::Plugin;
use crate::{CONTEXT, secret};

fn at(socket: impl Into<PathBuf>) -> Arc<dyn Provider> {
    Arc::new(KmsProvider::new(socket, &[""]))
}

/// Checks that `provider` opens the node if `mend` happens only after it has begun.
fn opens_after(node: &Node, provider: &Arc<dyn Provider>, mend: impl FnOnce()) {
    let tried = thread::scope(|scope| {
        let opening = scope.spawn(|| node.open(provider, PATIENCE));
        thread::sleep(Duration::from_millis(300));
        mend();
        opening.join().unwrap()
    });
    assert!(matches!(tried.opened, Some(Ok(()))), "{tried:?}");
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn a_plugin_that_starts_late_is_waited_for() {
    let plugin = Plugin::start();
    let node = Node::enroll(&plugin.provider()).unwrap();
    let [socket, missing, dead] = ["socket", "missing", "dead"].map(|name| plugin.file(name));
    opens_after(&node, &at(&missing), || symlink(&socket, &missing).unwrap());
    drop(UnixListener::bind(&dead).unwrap());
    opens_after(&node, &at(&dead), || {
        fs::remove_file(&dead).unwrap();
        symlink(&socket, &dead).unwrap();
    });
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn a_service_that_is_reached_late_is_waited_for() {
    // The first fails its status, and the second reports that it is not healthy.
    for plugin in ["vault", "aws"].map(Plugin::like) {
        let (provider, outage) = (at(plugin.file("socket")), plugin.file("outage"));
        let node = Node::enroll(&provider).unwrap();
        File::create(&outage).unwrap();
        opens_after(&node, &provider, || fs::remove_file(&outage).unwrap());
    }
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn an_outage_behind_the_plugin_is_no_refusal() {
    for plugin in ["vault", "aws"].map(Plugin::like) {
        let provider = KmsProvider::new(plugin.file("socket"), &[""]).waiting(Duration::ZERO);
        let blob = provider.wrap(CONTEXT, &secret()).unwrap();
        File::create(plugin.file("outage")).unwrap();
        let opened = provider.unwrap(CONTEXT, &blob);
        assert!(matches!(opened, Err(WayError::Gone(_))), "{opened:?}");
    }
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn an_outage_that_ends_before_the_status_is_asked_is_no_refusal() {
    let plugin = Plugin::start();
    let node = Node::enroll(&plugin.provider()).unwrap();
    plugin.fault("Decrypt once the service is not reachable");
    opens_after(&node, &plugin.provider(), || ());
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn an_endpoint_of_kubernetes_is_understood() {
    let plugin = Plugin::start();
    Node::enroll(&at(format!("unix://{}", plugin.file("socket").display()))).unwrap();
}

#[test]
fn an_abstract_socket_is_refused() {
    for scheme in ["", "unix://", "unix:///"] {
        let name = format!("{scheme}@nodeseal-test-{}", std::process::id());
        let refused = at(name).wrap(CONTEXT, &secret());
        assert!(matches!(refused, Err(WayError::Refused(_))), "{scheme}: {refused:?}");
    }
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn both_ends_of_a_long_message_are_shown() {
    let plugin = Plugin::start();
    for code in ["PERMISSION_DENIED", "UNAVAILABLE"] {
        plugin.fault(&format!("Encrypt {code} FIRST {} CAUSE", "ä".repeat(300)));
        let shown = plugin.provider().wrap(CONTEXT, &secret()).unwrap_err().to_string();
        assert!(shown.contains("FIRST") && shown.contains("CAUSE"), "{shown}");
    }
}

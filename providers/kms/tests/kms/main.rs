//! The provider against a plugin in Python, which encrypts with keys of its own.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod originals;
mod plugin;
mod reaching;
mod release;

use std::thread;
use std::time::Duration;

use nodeseal::keyring::WayError;
use nodeseal::secret::SecretKey;
use nodeseal_provider_testing::{Directory, Node, PATIENCE};

use plugin::Plugin;

const CONTEXT: &[u8] = b"cluster, node and slot";

fn secret() -> SecretKey {
    SecretKey::init(|bytes| bytes.fill(7))
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn a_node_opens_with_the_plugin_that_it_was_enrolled_with() {
    let mut plugin = Plugin::start();
    let node = Node::enroll(&plugin.provider()).unwrap();
    let tried = node.open(&plugin.provider(), PATIENCE);
    assert!(matches!(tried.opened, Some(Ok(()))) && tried.enrolled.is_none(), "{tried:?}");

    plugin.stop();
    let gone = node.open(&plugin.provider(), PATIENCE).opened;
    assert!(matches!(gone, Some(Err(WayError::Gone(_)))), "{gone:?}");

    plugin.restart();
    let opened = node.open(&plugin.provider(), PATIENCE).opened;
    assert!(matches!(opened, Some(Ok(()))), "{opened:?}");
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn a_slot_follows_the_rotation_of_the_key() {
    let plugin = Plugin::start();
    let node = Node::enroll(&plugin.provider()).unwrap();
    plugin.rotate();
    let tried = node.open(&plugin.provider(), PATIENCE);
    assert!(matches!((&tried.opened, &tried.enrolled), (Some(Ok(())), Some(Ok(())))), "{tried:?}");
    plugin.forget();
    let tried = node.open(&plugin.provider(), PATIENCE);
    assert!(matches!(tried.opened, Some(Ok(()))) && tried.enrolled.is_none(), "{tried:?}");
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn a_node_dir_follows_a_rotation_and_starts_with_a_typed_key_while_the_plugin_is_frozen() {
    let plugin = Plugin::start();
    let node = Directory::made(plugin.provider());
    plugin.rotate();
    assert!(node.dir.check(node.start(false).unwrap().keyring()));
    plugin.forget();
    node.start(false).unwrap();
    assert!(node.alerted().is_empty());

    plugin.signal("STOP");
    // The first start's drill is still waiting during the second.
    node.start(true).unwrap();
    node.start(true).unwrap();
    plugin.signal("CONT");
    node.start(false).unwrap();
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn a_plugin_that_hangs_is_not_waited_for() {
    let plugin = Plugin::start();
    let node = Node::enroll(&plugin.provider()).unwrap();
    plugin.signal("STOP");
    let hung = node.open(&plugin.provider(), Duration::from_millis(500)).opened;
    assert!(matches!(hung, Some(Err(WayError::TimedOut))), "{hung:?}");
    plugin.signal("CONT");
    // Without its status, the secret still opens.
    plugin.fault("Status hang -");
    let tried = node.open(&plugin.provider(), PATIENCE);
    assert!(matches!(tried.opened, Some(Ok(()))) && tried.enrolled.is_none(), "{tried:?}");
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn another_plugin_does_not_open_the_slot() {
    let (plugin, other) = (Plugin::start(), Plugin::start());
    let node = Node::enroll(&plugin.provider()).unwrap();
    let refused = node.open(&other.provider(), PATIENCE).opened;
    assert!(matches!(refused, Some(Err(WayError::Refused(_)))), "{refused:?}");
    for plaintext in ["short", &"x".repeat(64), &"x".repeat(65)] {
        plugin.fault(&format!("Decrypt plaintext {plaintext}"));
        let wrong = node.open(&plugin.provider(), PATIENCE).opened;
        assert!(matches!(wrong, Some(Err(WayError::Wrong))), "{wrong:?}");
    }
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn a_key_file_cannot_choose_another_key_that_the_plugin_would_use() {
    let plugin = Plugin::start();
    let (forged, own) = (Node::enroll(&plugin.provider()).unwrap(), plugin.provider_for(&["own/"]));
    let tried = forged.open(&own, PATIENCE);
    assert!(matches!(tried.opened, Some(Err(WayError::Wrong))), "{tried:?}");
    assert!(own.wrap(CONTEXT, &secret()).unwrap_err().to_string().contains("test/"));
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn a_blob_opens_only_whole_and_in_its_context() {
    let plugin = Plugin::start();
    let provider = plugin.provider();
    let blob = provider.wrap(CONTEXT, &secret()).unwrap();
    assert!(provider.unwrap(CONTEXT, &blob).unwrap().ct_eq(&secret()));
    let elsewhere = provider.unwrap(b"another slot", &blob);
    assert!(matches!(elsewhere, Err(WayError::Wrong)), "{elsewhere:?}");
    for at in 0..blob.len() {
        let mut altered = blob.clone();
        altered[at] ^= 1;
        for blob in [&altered, &blob[..at]] {
            let refused = provider.unwrap(CONTEXT, blob);
            assert!(matches!(refused, Err(WayError::Wrong | WayError::Refused(_))), "{refused:?}");
        }
    }
    assert!(!provider.is_stale(&[0xff]));
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn threads_share_a_handle() {
    let plugin = Plugin::start();
    let provider = &plugin.provider();
    thread::scope(|scope| {
        for n in 0..8 {
            scope.spawn(move || {
                let secret = SecretKey::init(|bytes| bytes.fill(n));
                let blob = provider.wrap(&[n], &secret).unwrap();
                assert!(provider.unwrap(&[n], &blob).unwrap().ct_eq(&secret));
            });
        }
    });
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn refusals_name_their_reason() {
    let mut plugin = Plugin::start();
    let provider = plugin.provider();
    let long = "a".repeat(1025);
    let faults = [
        ("Status version v3", "v3"),
        ("Status healthz no token", "no token"),
        ("Status key_id ", "key id"),
        (&format!("Encrypt key_id {long}"), "key id"),
        (&format!("Encrypt ciphertext {long}"), "ciphertext"),
        ("Encrypt annotations big.example", "stores 4096"),
        ("Encrypt annotations nodomain", "nodomain"),
        ("Encrypt PERMISSION_DENIED not\x1b[31m you", "PermissionDenied, see its log: not[31m you"),
        ("Encrypt UNAUTHENTICATED -", "Unauthenticated"),
        ("Encrypt UNKNOWN -", "Unknown"),
    ];
    for (fault, reason) in faults {
        plugin.fault(fault);
        match provider.wrap(CONTEXT, &secret()) {
            Err(WayError::Refused(text)) => assert!(text.contains(reason), "{text}"),
            other => panic!("{fault}: {other:?}"),
        }
    }
    plugin.fault("Encrypt UNAVAILABLE no route to the KMS");
    let gone = provider.wrap(CONTEXT, &secret());
    assert!(matches!(gone, Err(WayError::Gone(_))), "{gone:?}");

    // It ends during a call.
    plugin.fault("Encrypt hang -");
    let call = thread::spawn(move || provider.wrap(CONTEXT, &secret()));
    thread::sleep(Duration::from_millis(300));
    plugin.stop();
    let gone = call.join().unwrap();
    assert!(matches!(gone, Err(WayError::Gone(_))), "{gone:?}");
}

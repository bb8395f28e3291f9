//! Rotation with plugins that behave like those of Azure, Vault, Google and AWS.

use std::sync::Arc;

use nodeseal::keyring::{Provider, WayError};
use nodeseal_kms::KmsProvider;
use nodeseal_provider_testing::{Node, PATIENCE};
use sha2::{Digest, Sha256};

use crate::plugin::Plugin;

/// Opens with the provider alone, and returns `true` if its slot was enrolled again.
fn renews(node: &Node, provider: &Arc<dyn Provider>) -> bool {
    let tried = node.open(provider, PATIENCE);
    assert!(matches!(tried.opened, Some(Ok(()))), "{tried:?}");
    tried.enrolled.transpose().unwrap().is_some()
}

fn azure_id(version: u8) -> String {
    let hash = Sha256::digest(format!("https://v.vault.example/keys/nodes/{version}"));
    hash.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn azure_is_followed_with_the_old_plugin_on_a_second_socket() {
    let (mut old, keys) = (Plugin::like("azure"), [1, 2].map(azure_id));
    let node = Node::enroll(&old.provider_for(&[&keys[0]])).unwrap();
    old.rotate();
    let new = old.another();
    let both = KmsProvider::new(new.file("socket"), &[&keys[0], &keys[1]]);
    let both: Arc<dyn Provider> = Arc::new(both.or_decrypt_with(old.file("socket")));
    assert!(renews(&node, &both));
    old.stop();
    assert!(!renews(&node, &both));
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn azure_without_the_old_plugin_is_healed_by_the_unlock_key_if_its_id_is_listed() {
    let old = Plugin::like("azure");
    let node = Node::enroll(&old.provider_for(&[&azure_id(1)])).unwrap();
    old.rotate();
    let new = old.another();
    for keys in [&[""][..], &[&azure_id(1)]] {
        let tried = node.open(&new.provider_for(keys), PATIENCE);
        assert!(matches!(tried.opened, Some(Err(WayError::Refused(_)))), "{tried:?}");
        assert!(tried.enrolled.is_none(), "{tried:?}");
    }
    let provider = new.provider_for(&[&azure_id(1), &azure_id(2)]);
    let tried = node.open(&provider, PATIENCE);
    assert!(matches!(tried.opened, Some(Err(WayError::Changed(_)))), "{tried:?}");
    assert!(!renews(&node, &provider));
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn vault_is_followed_from_version_to_version() {
    let plugin = Plugin::like("vault");
    let provider = plugin.provider_for(&[""]);
    let node = Node::enroll(&provider).unwrap();
    plugin.rotate();
    // A node that is held to the first version says that it could not follow.
    let held = node.open(&plugin.provider_for(&["1"]), PATIENCE);
    assert!(matches!(held.enrolled, Some(Err(WayError::Refused(_)))), "{held:?}");
    assert!(renews(&node, &provider));
    plugin.forget();
    assert!(!renews(&node, &provider));
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn google_is_followed_at_once_and_only_after_a_rotation() {
    let mut plugin = Plugin::like("google");
    let provider = plugin.provider_for(&["projects/p/locations/l/keyRings/r/cryptoKeys/nodes/"]);
    let node = Node::enroll(&provider).unwrap();
    plugin.rotate();
    assert!(renews(&node, &provider));
    plugin.forget();
    plugin.stop();
    plugin.restart();
    assert!(!renews(&node, &provider));
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn aws_is_followed_when_its_alias_moves() {
    let plugin = Plugin::like("aws-alias");
    let provider = plugin.provider_for(&["arn:aws:kms:r:1:alias/nodes"]);
    let node = Node::enroll(&provider).unwrap();
    plugin.rotate();
    assert!(renews(&node, &provider));
    plugin.forget();
    renews(&node, &provider);
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn aws_is_followed_from_key_to_key() {
    let (old, keys) = (Plugin::like("aws"), ["arn:aws:kms:r:1:key/1", "arn:aws:kms:r:1:key/2"]);
    let node = Node::enroll(&old.provider_for(&keys)).unwrap();
    old.rotate();
    let new = old.another();
    assert!(renews(&node, &new.provider_for(&keys)));
    new.forget();
    assert!(!renews(&node, &new.provider_for(&keys[1..])));
}

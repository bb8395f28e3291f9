//! The provider with SoftHSM 2, each case in a process of its own.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test")]

mod hsm;
mod release;
mod restarts;

use std::fs::{self, File};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use cryptoki::mechanism::Mechanism;
use cryptoki::object::{Attribute, KeyType, ObjectClass};
use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::{SecretBytes, SecretKey};
use nodeseal_pkcs11::{PinRefusal, Pkcs11Provider};
use nodeseal_provider_testing::{Directory, Node, PATIENCE};

use hsm::{PIN, logged_in, other_user, with_softhsm};

const CONTEXT: &[u8] = b"a node and its slot";

fn secret() -> SecretKey {
    SecretKey::init(|bytes| bytes.fill(7))
}

#[test]
#[ignore = "needs SoftHSM"]
fn another_handle_opens_what_was_enrolled() {
    with_softhsm("another_handle_opens_what_was_enrolled", |hsm| {
        hsm.on("t", PIN).generate_key().unwrap();
        let node = Node::enroll(&hsm.provider()).unwrap();
        let tried = node.open(&hsm.provider(), PATIENCE);
        assert!(matches!(tried.opened, Some(Ok(()))), "{tried:?}");
        assert!(tried.enrolled.is_none(), "{tried:?}");
    });
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_newer_key_takes_the_place_of_the_old_one() {
    with_softhsm("a_newer_key_takes_the_place_of_the_old_one", |hsm| {
        let handle = hsm.on("t", PIN);
        handle.generate_key().unwrap();
        let node = Node::enroll(&hsm.provider()).unwrap();
        let session = logged_in("t");
        let old = session.find_objects(&[Attribute::Class(ObjectClass::SECRET_KEY)]).unwrap();

        handle.generate_key().unwrap();
        let tried = node.open(&hsm.provider(), PATIENCE);
        assert!(matches!(tried.opened, Some(Ok(()))), "{tried:?}");
        assert!(matches!(tried.enrolled, Some(Ok(()))), "{tried:?}");

        session.destroy_object(old[0]).unwrap();
        let tried = node.open(&hsm.provider(), PATIENCE);
        assert!(matches!(tried.opened, Some(Ok(()))), "{tried:?}");
        assert!(tried.enrolled.is_none(), "{tried:?}");
    });
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_node_dir_follows_a_new_key_only_by_a_check() {
    with_softhsm("a_node_dir_follows_a_new_key_only_by_a_check", |hsm| {
        let handle = hsm.on("t", PIN);
        handle.generate_key().unwrap();
        let [checked, restarted] = [(); 2].map(|()| Directory::made(hsm.provider()));
        let session = logged_in("t");
        let old = session.find_objects(&[Attribute::Class(ObjectClass::SECRET_KEY)]).unwrap();
        handle.generate_key().unwrap();
        assert!(checked.dir.check(checked.start(false).unwrap().keyring()));
        restarted.start(false).unwrap();

        session.destroy_object(old[0]).unwrap();
        checked.start(false).unwrap();
        assert!(checked.alerted().is_empty() && restarted.start(false).is_err());
        restarted.enroll(&restarted.start(true).unwrap()).unwrap();
        restarted.start(false).unwrap();
    });
}

/// SoftHSM finds a token that came back only if it is initialized again, as by another user of the module.
#[test]
#[ignore = "needs SoftHSM"]
fn a_removed_token_is_gone_until_it_comes_back() {
    with_softhsm("a_removed_token_is_gone_until_it_comes_back", |hsm| {
        hsm.on("t", PIN).generate_key().unwrap();
        let provider = hsm.provider();
        let node = Node::enroll(&provider).unwrap();
        let (module, _) = other_user("t");
        let away = hsm.tokens().with_file_name("away");
        fs::rename(hsm.tokens(), &away).unwrap();
        let tried = node.open(&provider, PATIENCE);
        assert!(matches!(tried.opened, Some(Err(WayError::Gone(_)))), "{tried:?}");

        fs::rename(&away, hsm.tokens()).unwrap();
        module.finalize().unwrap();
        let tried = node.open(&provider, PATIENCE);
        assert!(matches!(tried.opened, Some(Ok(()))), "{tried:?}");
    });
}

/// The module waits for a file of the token, which is a pipe that nobody writes to.
#[test]
#[ignore = "needs SoftHSM"]
fn a_token_that_hangs_is_not_waited_for() {
    with_softhsm("a_token_that_hangs_is_not_waited_for", |hsm| {
        hsm.on("t", PIN).generate_key().unwrap();
        let provider = hsm.provider();
        let node = Node::enroll(&provider).unwrap();
        let [file, kept, pipe] = ["generation", "kept", "pipe"].map(|name| hsm.token().join(name));
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        fs::rename(&file, &kept).unwrap();
        fs::rename(&pipe, &file).unwrap();
        let tried = node.open(&provider, Duration::from_millis(300));
        assert!(matches!(tried.opened, Some(Err(WayError::TimedOut))), "{tried:?}");

        fs::rename(&file, &pipe).unwrap();
        fs::rename(&kept, &file).unwrap();
        drop(File::options().write(true).open(&pipe).unwrap());
        let tried = node.open(&provider, PATIENCE);
        assert!(matches!(tried.opened, Some(Ok(()))), "{tried:?}");
    });
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_refused_pin_is_not_tried_again() {
    with_softhsm("a_refused_pin_is_not_tried_again", |hsm| {
        hsm.on("t", PIN).generate_key().unwrap();
        let node = Node::enroll(&hsm.provider()).unwrap();
        let wrong: Arc<dyn Provider> = Arc::new(hsm.on("t", "4321"));
        let (module, slot) = other_user("t");
        let was_tried = || module.get_token_info(slot).unwrap().user_pin_count_low();
        let tried = node.open(&wrong, PATIENCE);
        assert!(matches!(tried.opened, Some(Err(WayError::Refused(_)))), "{tried:?}");
        assert!(was_tried());

        assert!(matches!(node.open(&hsm.provider(), PATIENCE).opened, Some(Ok(()))));
        assert!(!was_tried(), "the right PIN resets the count");
        let tried = node.open(&wrong, PATIENCE);
        assert!(matches!(tried.opened, Some(Err(WayError::Refused(_)))), "{tried:?}");
        assert!(!was_tried());
    });
}

#[test]
#[ignore = "needs SoftHSM"]
fn the_last_try_is_left_to_the_operator() {
    with_softhsm("the_last_try_is_left_to_the_operator", |hsm| {
        // The flags follow the attribute's number and type. SoftHSM itself never sets this one, nor locks a token.
        let path = hsm.token().join("token.object");
        let mut object = fs::read(&path).unwrap();
        let at = object.windows(4).position(|part| part == [0x80, 0, 0x53, 0x4b]).unwrap();
        object[at + 17] |= 2; // CKF_USER_PIN_FINAL_TRY, 0x20000
        fs::write(&path, object).unwrap();
        let provider = hsm.on("t", PIN);
        assert!(matches!(provider.generate_key(), Err(WayError::Refused(_))));
        assert_eq!(provider.pin_refusal(), Some(PinRefusal::LastTry));
    });
}

#[test]
#[ignore = "needs SoftHSM"]
fn another_token_does_not_open_it() {
    with_softhsm("another_token_does_not_open_it", |hsm| {
        hsm.init_token("u");
        let (t, u) = (hsm.on("t", PIN), hsm.on("u", PIN));
        t.generate_key().unwrap();
        u.generate_key().unwrap();
        let blob = t.wrap(CONTEXT, &secret()).unwrap();
        assert!(matches!(u.unwrap(CONTEXT, &blob), Err(WayError::Refused(_))));

        let key = [
            Attribute::KeyType(KeyType::AES),
            Attribute::ValueLen(32.into()),
            Attribute::Token(true),
            Attribute::Sensitive(true),
            Attribute::Extractable(false),
            Attribute::Decrypt(true),
            Attribute::Label(b"nodeseal".to_vec()),
            Attribute::Id(blob[61..].to_vec()),
        ];
        logged_in("u").generate_key(&Mechanism::AesKeyGen, &key).unwrap();
        assert!(matches!(u.unwrap(CONTEXT, &blob), Err(WayError::Wrong)));
    });
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_key_that_was_made_without_the_pin_is_not_used() {
    with_softhsm("a_key_that_was_made_without_the_pin_is_not_used", |hsm| {
        let (module, slot) = other_user("t");
        let session = module.open_rw_session(slot).unwrap();
        let key = [
            Attribute::ValueLen(32.into()),
            Attribute::Token(true),
            Attribute::Private(false),
            Attribute::Sensitive(true),
            Attribute::Extractable(false),
            Attribute::Encrypt(true),
            Attribute::Label(b"nodeseal".to_vec()),
            Attribute::Id(vec![0xff; 8]),
        ];
        session.generate_key(&Mechanism::AesKeyGen, &key).unwrap();
        let token = hsm.on("t", PIN);
        assert!(matches!(token.wrap(CONTEXT, &secret()), Err(WayError::Refused(_))));
        token.generate_key().unwrap();
        token.wrap(CONTEXT, &secret()).unwrap();
    });
}

#[test]
#[ignore = "needs SoftHSM"]
fn an_imported_key_is_not_used() {
    with_softhsm("an_imported_key_is_not_used", |hsm| {
        let token = hsm.on("t", PIN);
        token.generate_key().unwrap();
        let blob = token.wrap(CONTEXT, &secret()).unwrap();
        let key = [
            Attribute::Class(ObjectClass::SECRET_KEY),
            Attribute::KeyType(KeyType::AES),
            Attribute::Value(vec![7; 32]),
            Attribute::Token(true),
            Attribute::Private(true),
            Attribute::Sensitive(true),
            Attribute::Extractable(false),
            Attribute::Encrypt(true),
            Attribute::Label(b"nodeseal".to_vec()),
            Attribute::Id(vec![0xff; 8]),
        ];
        logged_in("t").create_object(&key).unwrap();
        assert!(!token.is_stale(&blob));
        assert_eq!(token.wrap(CONTEXT, &secret()).unwrap()[61..], blob[61..]);
    });
}

#[test]
#[ignore = "needs SoftHSM"]
fn an_altered_blob_does_not_open() {
    with_softhsm("an_altered_blob_does_not_open", |hsm| {
        let token = hsm.on("t", PIN);
        token.generate_key().unwrap();
        let blob = token.wrap(CONTEXT, &secret()).unwrap();
        assert!(token.unwrap(CONTEXT, &blob).unwrap().ct_eq(&secret()));
        assert!(matches!(token.unwrap(b"another slot", &blob), Err(WayError::Wrong)));
        for at in 0..blob.len() {
            let mut altered = blob.clone();
            altered[at] ^= 1;
            assert!(token.unwrap(CONTEXT, &altered).is_err(), "byte {at}");
            assert!(token.unwrap(CONTEXT, &blob[..at]).is_err(), "{at} bytes");
        }
        assert!(token.unwrap(CONTEXT, &[&blob[..], &[0]].concat()).is_err());

        let again = token.wrap(CONTEXT, &secret()).unwrap();
        assert_ne!(blob[1..13], again[1..13], "nonces");
    });
}

#[test]
#[ignore = "needs SoftHSM"]
fn threads_and_other_users_share_the_login() {
    with_softhsm("threads_and_other_users_share_the_login", |hsm| {
        let session = logged_in("t");
        let shared = hsm.on("t", PIN);
        shared.generate_key().unwrap();
        drop(session);
        let blob = shared.wrap(CONTEXT, &secret()).unwrap();
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    let own = hsm.on("t", PIN);
                    for handle in [&shared, &own].into_iter().cycle().take(40) {
                        assert!(handle.unwrap(CONTEXT, &blob).unwrap().ct_eq(&secret()));
                    }
                });
            }
        });
    });
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_token_without_aes_gcm_is_refused() {
    with_softhsm("a_token_without_aes_gcm_is_refused", |hsm| {
        hsm.configure("slots.mechanisms = CKM_AES_KEY_GEN");
        let token = hsm.on("t", PIN);
        token.generate_key().unwrap();
        let refused = token.wrap(CONTEXT, &secret());
        assert!(matches!(refused, Err(WayError::Refused(why)) if why.contains("CKM_AES_GCM")));
    });
}

#[test]
#[ignore = "needs SoftHSM"]
fn tokens_and_keys_must_be_the_ones_that_are_meant() {
    with_softhsm("tokens_and_keys_must_be_the_ones_that_are_meant", |hsm| {
        hsm.init_token("twin");
        hsm.init_token("twin");
        let no_key = hsm.on("t", PIN).wrap(CONTEXT, &secret());
        assert!(matches!(no_key, Err(WayError::Refused(why)) if why.contains("generate_key")));
        assert!(matches!(hsm.on("none", PIN).generate_key(), Err(WayError::Gone(_))));
        let twin = hsm.on("twin", PIN).generate_key();
        assert!(matches!(twin, Err(WayError::Refused(why)) if why.contains("several")));
    });
}

#[test]
fn a_missing_module_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let provider = Pkcs11Provider::new("/no/module.so", "t", SecretBytes::from(&b"1234"[..]), "k")
        .recording_refusal_in(dir.path().join("refused"));
    assert!(matches!(provider.generate_key(), Err(WayError::Gone(_))));
    assert!(!provider.is_stale(&[]));
    assert!(!format!("{provider:?}").contains("1234"));
}

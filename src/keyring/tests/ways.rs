//! Everything that opens a key file, in every position of a list, with everything that can go wrong with it.
#![expect(clippy::unwrap_in_result, reason = "a test says that it failed by panicking")]

use std::sync::{Mutex, mpsc};
use std::time::Duration;

use super::passphrases::{cheap, phrase};
use super::*;
use crate::key::{Protection, RecoveryKey};

/// Under Miri, even a prompt answer can take seconds.
const PATIENCE: Duration = Duration::from_millis(if cfg!(miri) { 60_000 } else { 300 });

/// The behavior of a provider.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Does {
    Answers,
    /// Its own key is another one by now.
    Ages,
    IsGone,
    Refuses,
    Hangs,
    Lies,
    Changed,
    Panics,
}

/// Keeps secrets in memory, as a token does.
struct Token {
    does: Mutex<Does>,
    secrets: Mutex<Vec<(Vec<u8>, SecretKey)>>,
}

impl Token {
    fn new() -> Arc<Self> {
        Arc::new(Self { does: Mutex::new(Does::Answers), secrets: Mutex::default() })
    }

    fn does(&self, what: Does) {
        *self.does.lock().unwrap() = what;
    }
}

impl Provider for Token {
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        // What was wrong with it is over for what it enrolls now.
        self.does(Does::Answers);
        let mut secrets = self.secrets.lock().unwrap();
        secrets.push((context.to_vec(), secret.duplicate()));
        Ok(vec![u8::try_from(secrets.len()).unwrap()])
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        let does = *self.does.lock().unwrap();
        let secrets = self.secrets.lock().unwrap();
        let (bound, secret) = &secrets[usize::from(blob[0]) - 1];
        let (bound, secret) = (bound.clone(), secret.duplicate());
        drop(secrets);
        assert_eq!(bound, context);
        match does {
            Does::Answers | Does::Ages => Ok(secret),
            Does::IsGone => Err(WayError::Gone("no route".to_owned())),
            Does::Refuses => Err(WayError::Refused("wrong PIN".to_owned())),
            Does::Changed => Err(WayError::Changed("PCR 7".to_owned())),
            Does::Lies => Ok(SecretKey::init(|bytes| bytes.fill(1))),
            Does::Panics => panic!("as instructed"),
            Does::Hangs => {
                std::thread::sleep(20 * PATIENCE);
                Err(WayError::Gone("too late".to_owned()))
            }
        }
    }

    fn is_stale(&self, _: &[u8]) -> bool {
        *self.does.lock().unwrap() == Does::Ages
    }
}

fn recovery(byte: u8) -> RecoveryKey {
    RecoveryKey::from_key(SecretKey::init(|bytes| bytes.fill(byte)))
}

fn file(disk: &SimFs) -> LockedKeyring {
    match Keyring::open(place(disk), &me(), LockPolicy::Locked).unwrap() {
        Opened::Locked(locked) => locked,
        Opened::Unlocked(_) => panic!("not locked"),
    }
}

fn add(keyring: &Keyring, name: &str, token: &Arc<Token>) -> Result<(), WayError> {
    let provider: Arc<dyn Provider> = Arc::<Token>::clone(token);
    keyring.add_provider(name, &provider, PATIENCE)
}

fn way(name: &str, token: &Arc<Token>) -> Way {
    Way::provider(name, Arc::<Token>::clone(token)).within(PATIENCE)
}

/// A way that fails, and how it is reported.
type Failing = (&'static str, fn(&Arc<Token>) -> Way, fn(&WayError) -> bool);

const FAILING: [Failing; 14] = [
    ("no slot", |token| way("other", token), |e| matches!(e, WayError::NoSlot)),
    ("a provider that is gone", |t| told(t, Does::IsGone), |e| matches!(e, WayError::Gone(_))),
    ("one that refuses", |t| told(t, Does::Refuses), |e| matches!(e, WayError::Refused(_))),
    ("one that hangs", |t| told(t, Does::Hangs), |e| matches!(e, WayError::TimedOut)),
    ("one that lies", |t| told(t, Does::Lies), |e| matches!(e, WayError::Wrong)),
    ("another measurement", |t| told(t, Does::Changed), |e| matches!(e, WayError::Changed(_))),
    ("one that panics", |t| told(t, Does::Panics), |e| matches!(e, WayError::Gone(_))),
    ("a wrong unlock key", |_| Way::key(key(9)), |e| matches!(e, WayError::Wrong)),
    ("a wrong recovery key", |_| Way::key(recovery(9)), |e| matches!(e, WayError::Wrong)),
    ("a wrong passphrase", |_| Way::key(phrase("another")), |e| matches!(e, WayError::Wrong)),
    (
        "a key that is not there",
        |_| Way::ask(|| Err::<UnlockKey, _>(WayError::Gone("no such file".to_owned()))),
        |e| matches!(e, WayError::Gone(_)),
    ),
    (
        "an operator who refuses",
        |_| Way::ask(|| Err::<Passphrase, _>(WayError::Refused("not now".to_owned()))),
        |e| matches!(e, WayError::Refused(_)),
    ),
    (
        "a prompt that nobody answers",
        |_| {
            let ask = || {
                std::thread::sleep(20 * PATIENCE);
                Ok(key(1))
            };
            Way::ask(ask).within(PATIENCE)
        },
        |e| matches!(e, WayError::TimedOut),
    ),
    (
        "a prompt that panics",
        |_| Way::ask(|| -> Result<RecoveryKey, WayError> { panic!("as instructed") }),
        |e| matches!(e, WayError::Gone(_)),
    ),
];

fn told(token: &Arc<Token>, does: Does) -> Way {
    token.does(does);
    way("token", token)
}

/// Returns a file with a slot of each kind, an entry, and the providers `token` and `spare`.
fn furnished() -> (SimFs, Keyring, Entry, [Arc<Token>; 2]) {
    let (disk, keyring) = locked();
    let entry = sealed(&keyring, 1);
    let record = keyring.lock_record().with_recovery(&recovery(5).card()).unwrap();
    let _ = keyring.reconcile(&record).unwrap();
    keyring.add_recovery(&recovery(6).card()).unwrap();
    keyring.add_passphrase(&phrase("correct horse"), cheap()).unwrap();
    let tokens = [Token::new(), Token::new()];
    add(&keyring, "token", &tokens[0]).unwrap();
    add(&keyring, "spare", &tokens[1]).unwrap();
    (disk, keyring, entry, tokens)
}

#[test]
fn the_first_way_that_works_opens_the_file_wherever_it_is_in_the_list() {
    let (disk, keyring, entry, [token, spare]) = furnished();
    let ids =
        |keyring: &Keyring| -> Vec<_> { keyring.status().deks.iter().map(|dek| dek.id).collect() };
    let deks = ids(&keyring);
    drop(keyring);
    let right: [fn(&Arc<Token>) -> Way; 5] = [
        |_| Way::key(key(1)),
        |_| Way::key(recovery(5)),
        |_| Way::ask(|| Ok(recovery(6))),
        |_| Way::key(phrase("correct horse")),
        |spare| way("spare", spare),
    ];
    for (at, (what, fails, expected)) in FAILING.iter().enumerate() {
        // Each kind that works with each that fails, before it and after it, is too much for the costs of passphrases.
        let works = right[at % right.len()];
        for order in [Order::InTurn, Order::AtOnce] {
            token.does(Does::Answers);
            let ways = vec![fails(&token), way("none", &token), works(&spare)];
            let unlocked = file(&disk).unlock_any(ways, order).unwrap();
            let failed = unlocked.tried[0].opened.as_ref();
            let failed = failed.map(|opened| opened.as_ref().unwrap_err());
            // Of those that are asked at the same time, the others need not have answered.
            assert!(failed.map_or(order == Order::AtOnce, expected), "{what}: {failed:?}");
            assert!(matches!(unlocked.tried[2].opened, Some(Ok(()))), "{what}");
            // Whatever was enrolled again, no DEK is another one.
            assert_eq!(ids(&unlocked.keyring), deks, "{what}");
            entry.open(&unlocked.keyring).unwrap();

            // What is behind the one that works is not asked.
            drop(unlocked);
            let ways = vec![works(&spare), Way::ask(|| -> Result<UnlockKey, _> { panic!() })];
            let unlocked = file(&disk).unlock_any(ways, Order::InTurn).unwrap();
            assert!(unlocked.tried[1].opened.is_none());
        }
    }
}

/// A provider that hangs until the test sends to it.
struct Held(Mutex<Option<mpsc::Receiver<()>>>);

impl Provider for Held {
    fn wrap(&self, _: &[u8], _: &SecretKey) -> Result<Vec<u8>, WayError> {
        Err(WayError::Gone("it only hangs".to_owned()))
    }

    fn unwrap(&self, _: &[u8], _: &[u8]) -> Result<SecretKey, WayError> {
        let held = self.0.lock().unwrap().take().unwrap();
        // The limit only ends a test that fails.
        let _ = held.recv_timeout(200 * PATIENCE);
        Err(WayError::Gone("too late".to_owned()))
    }
}

#[test]
fn a_provider_that_hangs_is_left_behind() {
    let disk = furnished().0;
    for order in [Order::InTurn, Order::AtOnce] {
        let (release, held) = mpsc::channel();
        let hangs = Way::provider("token", Arc::new(Held(Mutex::new(Some(held))))).within(PATIENCE);
        file(&disk).unlock_any(vec![hangs, Way::key(key(1))], order).unwrap();
        release.send(()).expect("the provider still hangs");
    }
}

#[test]
fn without_a_way_that_works_the_file_comes_back_with_every_reason() {
    let (disk, keyring, _, [token, spare]) = furnished();
    drop(keyring);
    let ways = || FAILING.map(|(_, way, _)| way);
    for order in [Order::InTurn, Order::AtOnce] {
        for (fails, (what, _, expected)) in ways().iter().zip(FAILING) {
            let failed = file(&disk).unlock_any(vec![fails(&token)], order).unwrap_err();
            assert!(
                matches!(&failed.tried[0].opened, Some(Err(error)) if expected(error)),
                "{what}"
            );
            let text = failed.to_string();
            assert!(text.contains("still locked") && text.len() < 400, "{text}");
            failed.locked.unlock(&key(1)).unwrap();
        }
    }
    token.does(Does::Answers);
    let none = file(&disk).unlock_any(Vec::new(), Order::InTurn).unwrap_err();
    none.locked.unlock_any(vec![way("spare", &spare)], Order::AtOnce).unwrap();
}

#[test]
fn a_provider_that_is_out_of_date_is_enrolled_again() {
    for does in [Does::Ages, Does::Changed] {
        let (disk, keyring, entry, [token, _]) = furnished();
        let slots = keyring.status().slots;
        drop(keyring);
        token.does(does);
        let ways = vec![way("token", &token), Way::key(key(1))];
        let unlocked = file(&disk).unlock_any(ways, Order::InTurn).unwrap();
        assert!(matches!(unlocked.tried[0].enrolled, Some(Ok(()))), "{does:?}");
        assert_eq!(unlocked.keyring.status().slots.len(), slots.len());
        drop(unlocked);
        let unlocked = file(&disk).unlock_any(vec![way("token", &token)], Order::InTurn).unwrap();
        assert!(unlocked.tried[0].enrolled.is_none(), "{does:?}: once");
        entry.open(&unlocked.keyring).unwrap();
    }
}

/// One that lies may be an impostor, and another provider may have the slot.
#[test]
fn a_provider_keeps_its_slot_if_another_secret_came_or_another_way_opened_it() {
    let (disk, keyring, _, [token, spare]) = furnished();
    drop(keyring);
    token.does(Does::Lies);
    let ways = vec![way("token", &token), Way::key(key(1))];
    let unlocked = file(&disk).unlock_any(ways, Order::InTurn).unwrap();
    assert!(unlocked.tried[0].enrolled.is_none());
    drop(unlocked);
    // A replica that was rebuilt, and one that was not.
    let replica = Token::new();
    replica.secrets.lock().unwrap().extend([(Vec::new(), SecretKey::init(|_| ()))]);
    replica.does(Does::Changed);
    let ways = vec![way("spare", &replica), way("spare", &spare)];
    let unlocked = file(&disk).unlock_any(ways, Order::InTurn).unwrap();
    assert!(unlocked.tried.iter().all(|tried| tried.enrolled.is_none()));
}

#[test]
fn a_provider_that_cannot_open_what_it_wrapped_is_not_enrolled() {
    struct OneWay;
    impl Provider for OneWay {
        fn wrap(&self, _: &[u8], _: &SecretKey) -> Result<Vec<u8>, WayError> {
            Ok(vec![1])
        }
        fn unwrap(&self, _: &[u8], _: &[u8]) -> Result<SecretKey, WayError> {
            Err(WayError::Refused("no permission to decrypt".to_owned()))
        }
    }
    let (_disk, keyring) = locked();
    let one_way: Arc<dyn Provider> = Arc::new(OneWay);
    let refused = keyring.add_provider("kms", &one_way, PATIENCE);
    assert!(matches!(refused, Err(WayError::Refused(_))));
    assert_eq!(keyring.status().slots.len(), 1);
}

/// After a leak, others know the auth of every slot. A provider's is replaced when it next opens.
#[test]
fn an_exposed_slot_of_a_provider_is_replaced() {
    let (disk, keyring, _, [token, spare]) = furnished();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    let exposed = keyring.status().exposed();
    for what in ["token", "spare"].map(|name| Exposed::Provider(name.to_owned())) {
        assert!(exposed.contains(&what));
    }
    assert!(exposed.contains(&Exposed::RecoveryKey));
    drop(keyring);
    let unlocked = file(&disk).unlock_any(vec![way("token", &token)], Order::InTurn).unwrap();
    assert!(matches!(unlocked.tried[0].enrolled, Some(Ok(()))));
    let left = unlocked.keyring.status().exposed();
    assert!(!left.contains(&Exposed::Provider("token".to_owned())));
    assert!(left.contains(&Exposed::Provider("spare".to_owned())));

    // All others, by what `ended_by` names.
    let keyring = unlocked.keyring;
    let twice = add(&keyring, "spare", &spare);
    assert!(matches!(twice, Err(WayError::File(Error::Misuse(Misuse::State(_))))));
    keyring.remove_slots(|slot| slot.provider.as_deref() == Some("spare")).unwrap();
    add(&keyring, "spare", &spare).unwrap();
    let record = keyring.lock_record().with_key(&key(2)).unwrap();
    let _ = keyring.reconcile(&record.with_recovery(&recovery(7).card()).unwrap()).unwrap();
    let gone = [SlotKind::OwnRecoveryKey, SlotKind::Passphrase];
    keyring.remove_slots(|slot| gone.contains(&slot.kind)).unwrap();
    // Last, because the exposed keys have opened the file until now.
    for (name, provider) in [("token", &token), ("spare", &spare)] {
        assert!(keyring.status().exposed().contains(&Exposed::Provider(name.to_owned())));
        let provider: Arc<dyn Provider> = Arc::clone(provider) as _;
        keyring.renew_provider(name, &provider, Duration::MAX).unwrap();
    }
    keyring.attach("tls", b"another key").unwrap();
    round(&keyring, &mut []);
    assert_eq!(keyring.status().exposed(), []);
    assert_eq!(keyring.status().protection, Protection::Locked);
}

#[test]
fn no_slot_goes_before_one_that_stays_was_tried() {
    let (disk, keyring, _, [token, spare]) = furnished();
    drop(keyring);
    let unlocked = file(&disk).unlock_any(vec![way("token", &token)], Order::InTurn).unwrap();
    let keyring = unlocked.keyring;
    let remove = |name: &str| keyring.remove_slots(|slot| slot.provider.as_deref() == Some(name));
    let epoch = keyring.status().epoch;
    let refused = remove("token");
    assert!(matches!(refused, Err(Error::Misuse(Misuse::State(_)))), "{refused:?}");
    spare.does(Does::IsGone);
    assert!(matches!(keyring.drill(way("spare", &spare)), Err(WayError::Gone(_))));
    remove("token").unwrap_err();
    // A drill changes nothing.
    let before = bytes(&disk);
    assert!(matches!(keyring.drill(Way::key(key(2))), Err(WayError::Wrong)));
    keyring.drill(Way::key(recovery(5))).unwrap();
    assert!(bytes(&disk) == before && keyring.status().epoch == epoch);
    remove("token").unwrap();
    assert!(matches!(keyring.drill(way("token", &token)), Err(WayError::NoSlot)));
}

#[test]
fn a_recovery_key_follows_the_lock_record() {
    let (disk, keyring) = locked();
    let with = |keyring: &Keyring, byte| {
        let [record, other] = [byte, byte + 10]
            .map(|byte| keyring.lock_record().with_recovery(&recovery(byte).card()).unwrap());
        let _ = keyring.reconcile(&record).unwrap();
        assert_eq!(keyring.reconcile(&record).unwrap(), Reconciled::Unchanged);
        let conflict = keyring.reconcile(&other);
        assert!(matches!(conflict, Err(Error::Misuse(Misuse::ConflictingLockRecord { .. }))));
        record
    };
    let dek = keyring.status().deks[0].id;
    let record = with(&keyring, 5);
    assert_eq!(keyring.status().deks[0].id, dek, "a way that is added changes no DEK");
    assert!(keyring.lock_record().is_recovered_with(&recovery(5)));
    // A new unlock key leaves it.
    let _ = keyring.reconcile(&record.with_key(&key(2)).unwrap()).unwrap();
    drop(keyring);
    let keyring = file(&disk).unlock(&recovery(5)).unwrap();
    let dek = keyring.status().deks[0].id;
    with(&keyring, 6);
    assert_ne!(
        keyring.status().deks[0].id,
        dek,
        "one that goes opens nothing that is sealed later"
    );
    drop(keyring);
    assert!(matches!(file(&disk).unlock(&recovery(5)).unwrap_err().error, Error::WrongKey));
    let keyring = file(&disk).unlock(&recovery(6)).unwrap();
    let without = keyring.lock_record().without_recovery().unwrap();
    let _ = keyring.reconcile(&without).unwrap();
    assert_eq!(keyring.status().slots.len(), 1);
}

#[test]
fn a_file_has_room_for_so_many_and_takes_no_blob_that_is_too_large() {
    struct Large(Mutex<Option<SecretKey>>);
    impl Provider for Large {
        fn wrap(&self, _: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
            *self.0.lock().unwrap() = Some(secret.duplicate());
            Ok(vec![0; 4097])
        }
        fn unwrap(&self, _: &[u8], _: &[u8]) -> Result<SecretKey, WayError> {
            Ok(self.0.lock().unwrap().take().unwrap())
        }
    }
    let (disk, keyring, _, [token, _]) = furnished();
    let large: Arc<dyn Provider> = Arc::new(Large(Mutex::default()));
    let misuse = |refused: Result<(), WayError>| match refused {
        Err(WayError::File(Error::Misuse(misuse))) => misuse,
        other => panic!("{other:?}"),
    };
    let refused = keyring.add_provider("large", &large, PATIENCE);
    assert!(matches!(misuse(refused), Misuse::TooLarge { limit: 4096, .. }));
    assert!(matches!(misuse(add(&keyring, "a b", &token)), Misuse::Name("provider")));
    add(&keyring, "three", &token).unwrap();
    add(&keyring, "four", &token).unwrap();
    assert!(matches!(misuse(add(&keyring, "five", &token)), Misuse::TooLarge { limit: 4, .. }));
    let second = keyring.add_recovery(&recovery(8).card());
    assert!(matches!(second, Err(Error::Misuse(Misuse::TooLarge { limit: 1, .. }))));
    // All of it in one file, beside a pending unlock key.
    for n in 2..5 {
        keyring.add_passphrase(&phrase(&format!("number {n} of them")), cheap()).unwrap();
    }
    let pending = keyring.lock_record().with_pending(&key(3)).unwrap();
    let _ = keyring.reconcile(&pending).unwrap();
    assert_eq!(keyring.status().slots.len(), 12);
    drop(keyring);
    file(&disk).unlock(&key(3)).unwrap();

    let clear = SimFs::new();
    let keyring = create(&clear, Protector::none());
    assert!(matches!(misuse(add(&keyring, "token", &token)), Misuse::State(_)));
    assert!(keyring.add_recovery(&recovery(8).card()).is_err());
}

#[test]
fn a_provider_is_asked_to_renew_only_a_slot_that_exists() {
    let (_disk, keyring) = locked();
    let token = Token::new();
    add(&keyring, "token", &token).unwrap();
    let provider: Arc<dyn Provider> = Arc::<Token>::clone(&token);
    for (name, wrapped) in [("other", 1), ("token", 2)] {
        keyring.renew_provider(name, &provider, PATIENCE).unwrap();
        assert_eq!(token.secrets.lock().unwrap().len(), wrapped, "{name}");
    }
}

#[test]
fn a_provider_that_is_renewed_while_it_is_chosen_is_still_removed() {
    let (_disk, keyring, _, [token, _]) = furnished();
    let token: Arc<dyn Provider> = token;
    let is_token = |slot: &SlotStatus| slot.provider.as_deref() == Some("token");
    let renew = || keyring.renew_provider("token", &token, Duration::MAX).is_ok();
    keyring.remove_slots(|slot| is_token(slot) && renew()).unwrap();
    assert!(!keyring.status().slots.iter().any(is_token));
}

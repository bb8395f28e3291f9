//! The recovery key, from the day on which it is made to the day on which it is needed.

use std::fs;

use super::{Data, PAYLOAD, err, write};
use crate::support::run;

/// Runs a command that needs no store.
fn recovery(words: &[&str], input: &[u8]) -> (i32, String) {
    let args = [&["recovery"], words].concat();
    let done = run(&args, input);
    (done.status.code().unwrap(), err(&done))
}

fn ok(words: &[&str]) {
    let (code, said) = recovery(words, b"");
    assert_eq!((code, &*said), (0, ""), "{words:?}");
}

#[test]
fn shares_of_a_recovery_key_open_a_store_whose_unlock_key_is_lost() {
    let mut data = Data::locked();
    data.ok_with(&["secret", "create", "db_password", "-"], PAYLOAD);
    let at = |name: &str| data.dir.path().join(name).to_str().unwrap().to_owned();
    let [key, card, pages, again, backup] =
        ["recovery", "card", "pages", "again", "backup"].map(at);

    // Offline.
    ok(&["new", "--to", &key]);
    ok(&["card", "--recovery-key-file", &key, "--to", &card]);
    let split = ["split", "--recovery-key-file", &key, "--threshold", "2", "--shares", "3"];
    ok(&[&split[..], &["--to", &pages]].concat());
    let original = fs::read_to_string(&key).unwrap();
    fs::remove_file(&key).unwrap();

    // On the store, which learns the card alone.
    let (code, said) = data.fails(&["recovery", "enroll", &format!("{pages}/share-1.txt")], "");
    assert!(code == 1 && said.contains("`recovery card`"), "{said}");
    data.ok(&["recovery", "enroll", &card]);
    assert!(!data.ok(&["status"]).contains("exposed"));
    data.ok(&["backup", &backup]);

    // The pages are typed, or scanned.
    let page = |number: u8| format!("{pages}/share-{number}.txt");
    let text = fs::read_to_string(page(3)).unwrap();
    assert!(text.contains("share 3 of 3") && text.lines().all(|line| line.len() < 80), "{text}");
    write(page(3).as_ref(), text.to_lowercase().replace('\n', "\r\n").as_bytes());
    ok(&["combine", &page(3), &page(1), "--to", &again]);
    assert_eq!(fs::read_to_string(&again).unwrap(), original);

    let unlock_key = data.key.replace(original.clone());
    assert!(data.ok(&["secret", "ls"]).contains("db_password"));
    let (code, said) = data.fails(&["recovery", "drop"], "");
    assert!(
        code == 1 && said.contains("unlock-key rotate"),
        "the lost key would be the only one: {said}"
    );
    let new = data.dir.path().join("new").to_str().unwrap().to_owned();
    let rotated = data.run(&["unlock-key", "rotate", "--leaked", "--to", &new], "");
    assert!(rotated.status.success() && err(&rotated).contains("removed the recovery key"));
    assert_eq!(data.fails(&["secret", "ls"], "").0, 3);
    data.key = Some(fs::read_to_string(&new).unwrap());
    assert!(!data.ok(&["status"]).contains("versions of secrets under a payload key that leaked"));
    let verify = ["restore", "--verify", &backup, "--unlock-key-file", &again];
    let restored = run(&verify, b"");
    assert!(String::from_utf8_lossy(&restored.stdout).contains("the recovery key"));
    data.key = unlock_key;
    assert_eq!(data.fails(&["secret", "ls"], "").0, 3, "the lost key opens nothing any more");
    data.key = Some(fs::read_to_string(&new).unwrap());
    // While a new key is due, that counts as a repetition.
    data.ok(&["recovery", "drop"]);
    data.ok(&["recovery", "decline"]);
    assert_eq!(data.fails(&["recovery", "drop"], "").0, 1);
    data.key = Some(original);
    assert_eq!(data.fails(&["secret", "ls"], "").0, 3);
}

#[test]
fn each_mistake_with_a_share_has_an_answer_of_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let [key, one, other] = ["key", "one", "other"].map(at);
    ok(&["new", "--to", &key]);
    for pages in [&one, &other] {
        let split = ["split", "--recovery-key-file", &key, "--threshold", "3", "--shares", "3"];
        ok(&[&split[..], &["--to", pages]].concat());
    }
    let share = |pages: &str, number: u8| format!("{pages}/share-{number}.txt");
    let combine = |shares: &[&str]| {
        let (code, said) = recovery(&[&["combine", "--to", "-"], shares].concat(), b"");
        assert_eq!(code, 3, "{said}");
        said
    };
    let [first, second, third] = [1, 2, 3].map(|number| share(&one, number));
    assert!(combine(&[&first, &second]).contains("3 shares are needed, 2 were given"));
    assert!(combine(&[&first, &second, &first]).contains("twice"));
    assert!(combine(&[&first, &second, &share(&other, 3)]).contains("from different sets"));
    let text = fs::read_to_string(&third).unwrap();
    let digits = text.find("NSSHARE-1-").unwrap() + 10;
    let wrong = if text.as_bytes()[digits] == b'7' { "8" } else { "7" };
    write(third.as_ref(), [&text[..digits], wrong, &text[digits + 1..]].concat().as_bytes());
    let said = combine(&[&first, &second, &third]);
    assert!(said.contains("share-3.txt") && said.contains("checksum"), "{said}");
    assert!(combine(&[&key]).contains("wrong prefix"));

    // A share is no argument, and its text is not repeated.
    let text = text[digits - 10..].lines().next().unwrap();
    let (code, said) = recovery(&["combine", "--to", "-", text], b"");
    assert!(code == 2 && !said.contains("NSSHARE"), "{said}");
    let split = ["split", "--recovery-key-file", &key, "--threshold", "4", "--shares", "3"];
    assert_ne!(recovery(&[&split[..], &["--to", &one]].concat(), b"").0, 0);
}

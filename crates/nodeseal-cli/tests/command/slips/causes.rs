//! A refusal names its true cause, so it differs from the refusal for a cause that is not there.

use nodeseal::{Error, cluster::Backup};

use super::*;

impl Place {
    /// Returns the refusal of `line` with `word` in place of `@`, and then `@` in place of `word`.
    fn refusal(&self, line: &str, word: &str) -> String {
        let output = self.run(&line.replace('@', word));
        assert_ne!(code(&output), 0, "{line}: {word}");
        text(&output.stderr).replace(word, "@")
    }
}

#[test]
fn an_intact_backup_in_another_form_is_not_to_be_repaired() {
    let place = Place::open();
    place.ok("backup good");
    place.shell("xz -k good; tar -cf good.tar good; head -c 40 good >cut; : >void; mkfifo fifo");
    let advice = |file| Backup::open(place.path(file)).unwrap_err().advice();
    for file in ["good.xz", "good.tar", "void"] {
        assert_ne!(advice(file), advice("cut"), "{file}");
        assert_eq!(place.code(&format!("restore {file} --verify")), 4);
    }
    let of_a_device = Error::Stream(std::io::Error::other("failed")).advice();
    assert_ne!(advice("fifo"), of_a_device);
    assert_ne!(advice(&"long".repeat(80)), of_a_device);
    assert_ne!(Error::Stream(rustix::io::Errno::MFILE.into()).advice(), of_a_device);
}

#[test]
fn a_compressed_manifest_is_not_to_be_repaired() {
    let compressed = nodeseal::swarm::Manifest::from_saved(b"\x1f\x8b\x08\x08").unwrap_err();
    assert_ne!(compressed.advice(), Error::Unauthentic.advice());
}

#[test]
fn a_backup_of_another_programs_store_is_not_to_be_repaired() {
    let place = Place::open();
    let (me, keys) = (nodeseal::Identity::new("prod", "m1").unwrap(), place.path("keys"));
    let keyring = nodeseal::Keyring::create(keys, &me, nodeseal::Protector::none(), &[]).unwrap();
    let options = nodeseal::store::Options::new("raft");
    let store = nodeseal::Store::create(place.path("raft"), &keyring, options).unwrap();
    store.backup(place.path("theirs")).unwrap();
    place.ok("backup good");
    place.shell("sed 's/^index /undex /' good >broken");
    let line = "restore @ --data-dir new";
    assert_ne!(place.refusal(line, "theirs"), place.refusal(line, "broken"));
}

#[test]
fn an_object_that_is_named_in_another_way_is_not_called_absent() {
    let place = Place::open();
    place.write("payload", b"one");
    let secret = place.ok("secret create db_password payload");
    place.ok("service create web");
    let task = place.ok("task run web --node w1");
    for (line, word) in [
        ("service create other --secret @", &*secret),
        ("service create other --secret source=@,target=db", &secret[..8]),
        ("service update web --secret-add @", "DB_PASSWORD"),
        ("task stop @", "web"),
        ("task refresh @", "web"),
    ] {
        assert_ne!(place.refusal(line, word), place.refusal(line, "absent"), "{line}");
    }
    for line in ["task stop @", "task refresh @"] {
        assert_ne!(place.refusal(line, &task[..8]), place.refusal(line, &secret), "{line}");
    }
}

#[test]
fn a_test_of_all_methods_does_not_blame_a_name() {
    let place = Place::locked();
    let [all, one] = ["", "absent"].map(|name| place.run(&format!("unlock-method test {name}")));
    assert_eq!((code(&all), code(&one)), (1, 1));
    assert_ne!(all.stderr, one.stderr);
}

#[test]
fn a_managers_secret_is_found_by_its_id() {
    let place = Place::open();
    let _manager = place.manager();
    let state = "--state-dir swarm --unlock-key-file swarm.key";
    let listed = place.json(&format!("swarm secrets --json {state}"));
    let [by_name, by_id] = ["name", "id"].map(|field| listed[0][field].as_str().unwrap());
    let reveal = |word| place.ok(&format!("swarm secret {word} --reveal {state}"));
    assert_eq!(reveal(by_id), reveal(by_name));
}

#[test]
fn a_path_that_is_wrong_in_another_way_has_another_refusal() {
    let place = Place::open();
    place.ok("backup good");
    place.shell("mkdir void");
    assert_ne!(
        place.refusal("restore @ --verify", "absent/x"),
        place.refusal("restore @ --verify", "void/x")
    );
    assert!(!place.refusal("secret ls --data-dir @", "good").contains("@/"));
    let verify = "store verify --keys data/keys --name cluster --dir @";
    assert_ne!(place.refusal(verify, "void"), place.refusal(verify, "absent"));
}

#[test]
fn a_rollback_that_changes_no_secret_says_so() {
    let place = Place::open();
    place.write("payload", b"one");
    for line in
        ["secret create db payload", "service create web", "service update web --secret-add db"]
    {
        place.ok(line);
    }
    assert_eq!(place.messages("service update web --rollback"), 0);
    for line in ["service update web --secret-add db", "service update web"] {
        place.ok(line);
    }
    assert_eq!(place.messages("service update web --rollback"), 1);
}

#[test]
fn a_directory_that_is_there_is_not_called_missing() {
    let place = Place::open();
    let _manager = place.manager();
    let store = "--dir data/log --keys data/keys --name cluster";
    let lines = [
        "status".to_owned(),
        "secret rm a".to_owned(),
        "backup saved --salvage".to_owned(),
        format!("store inspect {store}"),
        format!("store verify {store}"),
        format!("store repair {store} --dry-run"),
        "swarm rotate-dek --state-dir swarm --unlock-key-file swarm.key".to_owned(),
    ];
    let dirs = ["data/log", "swarm/raft/wal-v3-encrypted"];
    let said = |line: &String| {
        let output = place.run(line);
        assert_ne!(code(&output), 0, "{line}");
        let said = text(&output.stdout) + &text(&output.stderr);
        assert!(
            dirs.iter().all(|dir| !said.contains(&Error::Missing(dir.into()).to_string())),
            "{said}"
        );
        said
    };
    place.shell("rm data/log/*.wal swarm/raft/wal-v3-encrypted/*");
    let emptied = lines.each_ref().map(said);
    place.write("data/log/store.restoring", b"");
    assert_ne!(said(&lines[0]), emptied[0]);
}

#[test]
fn a_lost_directory_has_one_refusal_for_readers_and_writers() {
    let place = Place::open();
    place.shell("rm -r data/log");
    assert_eq!(place.refusal("secret rm @", "absent"), place.refusal("secret ls", "absent"));
}

#[test]
fn a_kind_of_key_that_the_store_lacks_is_named() {
    let place = Place::locked();
    place.write("phrase", b"a long phrase");
    place.ok("recovery new --to recovery");
    for (option, kind) in
        [("--passphrase-file phrase", "passphrase"), ("--unlock-key-file recovery", "recovery key")]
    {
        let output = place.run(&format!("secret ls {option}"));
        assert!(
            code(&output) == 3 && text(&output.stderr).contains(&format!("no {kind}")),
            "{output:?}"
        );
    }
}

#[test]
fn a_missing_audit_file_is_not_taken_for_a_failed_write() {
    let place = Place::locked();
    place.write("payload", b"a long phrase");
    place.ok("secret create db payload --unlock-key-file key");
    place.ok("unlock-method add passphrase --unlock-key-file key <payload");
    fs::remove_file(place.path("data/audit.log")).unwrap();
    // A failed attempt waits to be recorded.
    place.ok("recovery new --to recovery");
    assert_eq!(place.code("secret ls --unlock-key-file recovery"), 3);
    for line in ["secret update db --label-add a=b", "unlock-method rm passphrase", "secret rm db"]
    {
        let output = place.run(&format!("{line} --unlock-key-file key"));
        assert!(code(&output) == 0 && !text(&output.stderr).contains("write failed"), "{output:?}");
    }
}

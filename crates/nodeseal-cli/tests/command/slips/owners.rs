//! Root keeps out of a user's store, and an id that a namespace does not map is no obstacle.

use nodeseal_testkit::tmpfs::files;

use super::*;

#[test]
#[ignore = "needs root"]
fn roots_refused_delivery_creates_nothing_and_names_a_way_that_works() {
    nodeseal_testkit::needs::root();
    let place = Place::locked();
    place.write("payload", b"payload");
    for line in
        ["secret create db payload", "service create web --secret db", "task run web --node w1"]
    {
        place.ok(&format!("{line} --unlock-key-file key"));
    }
    let binary = env!("CARGO_BIN_EXE_nodeseal");
    place.shell(&format!("cp '{binary}' .; chown -R 1234:4321 ."));
    let before = files(&place.path("data"));
    let deliver = "deliver --data-dir data --unlock-key-file key --node w1 --dir out";
    let refused = place.run(deliver);
    assert!(code(&refused) == 1 && !place.path("out").exists());
    assert!(files(&place.path("data")) == before);

    let said = text(&refused.stderr);
    let way = said.split('`').find(|quoted| quoted.starts_with("setpriv")).unwrap();
    let run = format!("{way} ./nodeseal");
    let store = "--data-dir data --unlock-key-file key";
    place.shell(&format!(
        "unshare -m sh -ec '{run} {deliver} >ready; read task dir <ready; cmp payload $dir/db
         {run} secret rotate db ready --refresh {store}; {run} {deliver}; cmp ready $dir/db
         {run} task stop $task {store}; {run} {deliver}; test ! -e $dir' >/dev/null
         test -z \"$(find data ! -user 1234)\""
    ));
}

#[test]
#[ignore = "needs root"]
fn a_store_works_in_a_directory_whose_owner_is_not_mapped() {
    nodeseal_testkit::needs::root();
    for owner in ["0:4321", "1234:4321"] {
        let place = Place::open();
        place.shell(&format!("rm -r data; mkdir data; chown {owner} data; chmod 777 data"));
        for line in
            ["init --no-lock", "node add w1", "lock --to key", "node rm w1 --unlock-key-file key"]
        {
            let done = place.under("unshare --map-root-user", line);
            assert_eq!(code(&done), 0, "{owner}: {line}: {}", text(&done.stderr));
        }
    }
}

#[test]
#[ignore = "needs root"]
fn a_store_works_if_the_process_group_is_outside_the_namespace() {
    nodeseal_testkit::needs::root();
    let done = Place::open().under("unshare --pid --fork", "secret ls");
    assert_eq!(code(&done), 0, "{}", text(&done.stderr));
}

impl Place {
    /// Runs the command as `user` of the group 4321. Like a hardened systemd unit, it dies of any `chown`.
    fn hardened(&self, user: u32, line: &str) -> Option<i32> {
        let binary = env!("CARGO_BIN_EXE_nodeseal");
        let wrapper = format!(
            "3<{binary} strace -f -qq -o /dev/null -e trace=/chown -e inject=/chown:signal=KILL \
             setpriv --reuid {user} --regid {user} --groups 4321 sh -c 'exec /proc/self/fd/3 \"$@\"'"
        );
        self.under(&wrapper, line).status.code()
    }
}

#[test]
#[ignore = "needs root"]
fn a_hardened_node_works_on_a_shared_volume_after_its_user_changed() {
    nodeseal_testkit::needs::root();
    let place = Place::locked();
    place.write("wrong", nodeseal::UnlockKey::generate().unwrap().to_text().as_bytes());
    for user in [1234, 1235] {
        // As the kubelet does for `fsGroup`.
        place.shell("chgrp -R 4321 .; chmod -R g+rwX .; find . -type d -exec chmod g+s {} +");
        assert_eq!(place.hardened(user, "status --unlock-key-file wrong"), Some(3));
        let lines = format!(
            "secret create s{user} wrong;service create s{user} --secret source=s{user},uid={user},gid=4321;\
             task run s{user} --node w{user};backup nightly;audit verify;unlock-key rotate --leaked --to new"
        );
        for line in lines.split(';') {
            assert_eq!(
                place.hardened(user, &format!("{line} --unlock-key-file key")),
                Some(0),
                "{user}: {line}"
            );
        }
        place.shell("mv new key; test $(stat -c %g:%a data/keys/node.keys) = 4321:660");
    }
    // The owner could not write a file that another user kept.
    place.shell("chmod -R g+rwX .; chmod 640 data/keys/node.keys");
    assert_eq!(place.hardened(1234, "node add w9 --unlock-key-file key"), Some(1));
    assert_eq!(place.hardened(1235, "node add w9 --unlock-key-file key"), Some(0));
}

#[test]
#[ignore = "needs root"]
fn a_hardened_node_works_in_roots_directory() {
    nodeseal_testkit::needs::root();
    let place = Place::open();
    place.shell("rm -r data; mkdir data; echo payload >db; chgrp 4321 . data; chmod 770 . data; chmod 644 db");
    let deliver = "deliver --node w1 --dir out --in-place --allow-disk";
    let create = "service create web --secret source=db,uid=1234,gid=1234";
    let for_root = "service update web --secret-add source=db,target=roots --refresh";
    for line in [
        "init --no-lock",
        "secret create db db",
        create,
        "task run web --node w1",
        deliver,
        "backup saved",
        for_root,
    ] {
        assert_eq!(place.hardened(1234, line), Some(0), "{line}");
    }
    assert_eq!(place.hardened(1234, deliver), Some(1));
}

#[test]
#[ignore = "needs root"]
fn roots_backup_goes_to_the_stores_owner_and_to_nobody_else() {
    nodeseal_testkit::needs::root();
    let place = Place::open();
    place.shell("mkdir own; chown -R 1234:1234 .; mkdir roots others shared; chmod 1777 shared");
    place.shell("touch shared/planted; chown 1235 others shared/planted; chmod 666 shared/planted");
    assert_eq!(place.hardened(1234, "backup shared/nightly"), Some(0));
    for path in ["own/nightly", "shared/nightly"] {
        place.ok(&format!("backup {path}"));
        assert_eq!(place.hardened(1234, &format!("backup {path}")), Some(0), "{path}");
    }
    for path in ["roots/nightly", "others/nightly", "shared/planted"] {
        place.ok(&format!("backup {path}"));
        place.shell(&format!("test $(stat -c %u:%a {path}) = 0:600"));
    }
}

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
    place.shell(&format!("cp {binary} .; chown -R 1234:4321 ."));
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
        for line in ["init", "node add w1", "lock --to key", "node rm w1 --unlock-key-file key"] {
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

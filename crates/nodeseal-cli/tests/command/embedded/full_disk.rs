//! Withdrawals on a file system that is really full.

use super::reports::with_task;
use super::*;

/// Runs `script` in a mount namespace of its own, on a copy of the store with `free_kib` of free space, and returns its
/// output. `$N` is the command. Removing `/mnt/fill` frees space.
fn on_full_disk(data: &Data, free_kib: u32, script: &str) -> Output {
    nodeseal_testkit::needs::program("unshare");
    let script = format!(
        "mount -t tmpfs -o size=8m tmpfs /mnt || exit 77
         cp -r data /mnt
         head -c 9M /dev/zero > /mnt/fill 2> /dev/null
         truncate -s -{free_kib}K /mnt/fill
         {script}"
    );
    let mut command = std::process::Command::new("unshare");
    command.args(["--mount", "--map-root-user", "sh", "-c", &script]).current_dir(data.dir.path());
    command.env("N", env!("CARGO_BIN_EXE_nodeseal")).env("NODESEAL_DATA_DIR", "/mnt/data");
    let output = command.output().unwrap();
    let refused = output.status.code() == Some(77) || err(&output).starts_with("unshare:");
    assert!(!refused, "this test needs a user namespace that may mount: {}", err(&output));
    assert!(output.status.success(), "{free_kib} KiB: {}", err(&output));
    output
}

#[test]
#[ignore = "needs a user namespace"]
fn a_leaked_unlock_key_stops_working() {
    const SCRIPT: &str = "rm -f new
        $N unlock-key rotate --leaked --to new --unlock-key-file key
        $N secret ls --unlock-key-file key; [ $? = 3 ] || exit 1
        rm /mnt/fill
        export NODESEAL_UNLOCK_KEY_FILE=new
        $N unlock-key confirm --new-key-file new && $N status";
    let data = Data::locked();
    data.ok_with(&["secret", "create", "password", "-"], PAYLOAD);
    for free_kib in [0, 4, 16, 32, 128, 272] {
        let output = on_full_disk(&data, free_kib, SCRIPT);
        assert!(!err(&output).contains("may still open"), "{free_kib} KiB: {}", err(&output));
        assert!(!out(&output).contains("exposed   "), "{free_kib} KiB: {}", out(&output));
    }
}

/// Other commands have used up what the log had preallocated, and another writer has taken the rest.
#[test]
#[ignore = "needs a user namespace"]
fn a_leak_is_dealt_with_when_nothing_else_fits() {
    const SCRIPT: &str = "export NODESEAL_UNLOCK_KEY_FILE=key
        for size in 100000 20000 4000 500; do
            while n=$((n + 1)); head -c $size /dev/zero | $N secret create s$n -; do :; done
            head -c 9M /dev/zero >> /mnt/fill
        done
        $N unlock-key rotate --to pending && exit 1
        $N unlock-key rotate --leaked --to new
        $N secret ls; [ $? = 3 ] || exit 1
        rm /mnt/fill
        export NODESEAL_UNLOCK_KEY_FILE=new
        $N node add w2 && $N status && $N audit verify";
    for has_method in [false, true] {
        let data = Data::locked();
        data.ok_with(&["secret", "create", "password", "-"], PAYLOAD);
        if has_method {
            data.ok_with(&["unlock-method", "add", "passphrase"], "a long phrase");
        }
        let output = on_full_disk(&data, 0, SCRIPT);
        assert!(!out(&output).contains("exposed   "), "{}", out(&output));
        assert!(
            !out(&output).lines().any(|it| it.starts_with("method") && it.contains("passphrase"))
        );
    }
}

/// Their events fill several blocks, and another writer takes all space that becomes free.
#[test]
#[ignore = "needs a user namespace"]
fn revocations_succeed_one_after_the_other() {
    let data = with_task(&["one"]);
    (0..20).for_each(|_| drop(data.ok(&["task", "run", "web", "--node", "w1"])));
    let stop = "for task in $($N task ls -q); do
            $N task stop $task || exit
            head -c 9M /dev/zero >> /mnt/fill 2> /dev/null
        done
        $N service rm web && $N secret rm one && $N audit verify";
    for free_kib in [0, 4] {
        on_full_disk(&data, free_kib, stop);
    }
}

#[test]
#[ignore = "needs a user namespace"]
fn failed_unlocks_do_not_hold_up_a_revocation() {
    let mut data = Data::locked();
    data.ok_with(&["secret", "create", "password", "-"], PAYLOAD);
    let key = data.key.replace(nodeseal::UnlockKey::generate().unwrap().to_text().to_string());
    (0..50).for_each(|_| drop(data.fails(&["secret", "ls"], "")));
    data.key = key;
    data.key_file();
    let script = "export NODESEAL_UNLOCK_KEY_FILE=key
        $N secret rm password || exit
        $N unlock-key rotate --leaked --to new
        NODESEAL_UNLOCK_KEY_FILE=new $N audit verify || exit
        $N secret ls; [ $? = 3 ]";
    on_full_disk(&data, 4, script);
}

#[test]
#[ignore = "needs root"]
fn a_withdrawal_from_a_full_directory_is_not_undone_by_an_older_copy() {
    nodeseal_testkit::needs::root();
    let script = "rm /mnt/fill
        deliver() { $N deliver --node w1 --in-place --dir /mnt/w1 --data-dir $1; }
        deliver data && cp -r data old || exit
        $N service update web --secret-rm one --refresh --data-dir data || exit
        head -c 9M /dev/zero > /mnt/fill 2> /dev/null
        deliver data || exit
        rm /mnt/fill
        ! deliver old && ! cat /mnt/w1/*/one";
    on_full_disk(&with_task(&["one"]), 0, script);
}

/// Without space to re-seal the log, the lock stays on although the log says that it is off.
#[test]
#[ignore = "needs a user namespace"]
fn a_removal_that_leaves_the_store_locked_says_so_and_can_be_repeated() {
    const SCRIPT: &str = "$N remove-lock --unlock-key-file key && exit
        $N secret ls 2> /dev/null; [ $? = 3 ] || exit 0
        echo locked
        rm /mnt/fill
        $N remove-lock --unlock-key-file key && $N secret ls";
    let data = Data::locked();
    data.ok_with(&["secret", "create", "password", "-"], PAYLOAD);
    let mut locked = 0;
    for free_kib in [0, 4, 16, 1024] {
        let output = on_full_disk(&data, free_kib, SCRIPT);
        let is_locked = out(&output).starts_with("locked");
        assert_eq!(err(&output).contains("still locked"), is_locked, "{free_kib} KiB: {output:?}");
        assert_eq!(out(&output).contains("password"), is_locked, "{free_kib} KiB: {output:?}");
        locked += usize::from(is_locked);
    }
    assert!(locked > 0, "every removal had enough space");
}

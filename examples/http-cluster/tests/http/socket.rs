//! The socket for orders: clients that leave or stall, long paths, and other users.

use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;

use super::*;

const SERVICE: u32 = 4242;

/// Returns the report of an order that has failed.
#[track_caller]
fn failure(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn operated_orders_that_were_canceled_on_a_frozen_node_do_not_run_when_it_continues() {
    let mut machine = Machine::new(8);
    machine.join(2, 1, "first");
    machine.done("new-key second");
    machine.follow_reports(1, "second");
    machine.signal(1, "STOP");
    for line in ["leak second", "remove 2"] {
        let mut order = machine.command(&format!("--dir n1 {line}")).spawn().unwrap();
        std::thread::sleep(Duration::from_secs(1));
        assert!(order.try_wait().unwrap().is_none());
        order.kill().and_then(|()| order.wait()).unwrap();
    }
    machine.signal(1, "CONT");
    assert!(machine.follow_reports(1, "second").is_empty());
    machine.done("--dir n1 backup saved");
    assert_eq!(machine.status(1)["nodes"].as_array().unwrap().len(), 2);
    machine.kill(1);
    machine.start(1, "first");
}

#[test]
fn operated_beside_clients_that_stall_a_node_stays_small_and_takes_orders_again() {
    let machine = Machine::new(9);
    let threads =
        || fs::read_dir(format!("/proc/{}/task", machine.running[&1].id())).unwrap().count();
    let before = threads();
    let stalled = Vec::from_iter((0..300).map(|_| {
        let mut client = UnixStream::connect(machine.dir.path().join("n1/operator.sock")).unwrap();
        // The node may have refused it already.
        let _ = client.write_all(&(1_u32 << 20).to_le_bytes());
        client
    }));
    assert!(threads() < before + 50);
    until(|| machine.run("--dir n1 status").status.success());
    for mut client in stalled {
        let mut reply = Vec::new();
        let _ = client.read_to_end(&mut reply);
        assert!(
            serde_json::from_slice::<Value>(&reply[4..]).unwrap()["outcome"]["Err"].is_object()
        );
    }
}

#[test]
fn operated_by_a_path_that_is_too_long_for_a_socket_the_error_says_so() {
    let machine = Machine::new(10);
    let deep = machine.dir.path().join("d".repeat(120));
    fs::create_dir(&deep).unwrap();
    symlink("../n1", deep.join("n1")).unwrap();
    assert!(
        failure(&mut machine.command(&format!("--dir {}/n1 status", deep.display())))
            .contains("too long")
    );
    for dir in [Path::new("n1"), &deep.join("n1")] {
        let mut status = machine.command(&format!("--dir {} status", dir.display()));
        assert!(status.current_dir(&deep).output().unwrap().status.success());
    }
}

fn assert_belongs_to_the_service(dir: &Path) {
    for path in dir.read_dir().unwrap().map(|it| it.unwrap().path()) {
        // A running node renames its files.
        let Ok(found) = path.metadata() else { continue };
        assert!(found.uid() == SERVICE || !found.is_file() && !found.is_dir(), "{path:?}");
        if found.is_dir() {
            assert_belongs_to_the_service(&path);
        }
    }
}

#[test]
#[ignore = "needs root"]
fn a_node_that_root_has_created_and_run_belongs_to_the_owner_of_its_directory_who_alone_gives_orders()
 {
    let mut machine = Machine::new(11);
    let root = machine.dir.path().to_owned();
    // Other users may not reach the build's directory.
    fs::copy(env!("CARGO_BIN_EXE_http-cluster"), root.join("program")).unwrap();
    fs::set_permissions(&root, fs::Permissions::from_mode(0o755)).unwrap();
    let by = |user, line: &str| {
        let mut command = Command::new(root.join("program"));
        command.args(line.split(' ')).current_dir(&root).uid(user).gid(user);
        command
    };
    for dir in ["n2", "n3", "service"].map(|it| root.join(it)) {
        fs::create_dir(&dir).and_then(|()| chown(dir, Some(SERVICE), Some(SERVICE))).unwrap();
    }
    // This node's directory does not exist yet.
    symlink("service/nodes/n4", root.join("n4")).unwrap();
    for line in ["--dir n1 backup saved", "new-key second"] {
        machine.done(line);
    }
    machine.done(&format!("--dir n3 found 3 {} first", machine.address(3)));
    machine.done(&format!(
        "--dir service/nodes/n4 restore 4 {} saved first second",
        machine.address(4)
    ));
    machine.join(2, 1, "first");
    machine.done("--dir n2 rotate second");
    assert!(failure(&mut by(SERVICE, "--dir n2 status")).contains("denied"));
    machine.kill(2);

    for (id, key) in [(2, "first"), (3, "first"), (4, "second")] {
        assert_belongs_to_the_service(&root.join(format!("n{id}")));
        let mut run = by(SERVICE, &format!("--dir n{id} run {id} {}", machine.address(id)));
        machine.running.insert(id, run.stdin(File::open(root.join(key)).unwrap()).spawn().unwrap());
        until(|| by(SERVICE, &format!("--dir n{id} status")).output().unwrap().status.success());
    }
    machine.done("--dir n3 status");
    fs::set_permissions(root.join("n3/operator.sock"), fs::Permissions::from_mode(0o777)).unwrap();
    assert!(failure(&mut by(SERVICE + 1, "--dir n3 invite 9")).contains("denied"));
}

//! The documented ways to bind a task's files into a container, each of them run.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::chown;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nodeseal::delivery::{Deliveries, Delivery, DeliveryOptions};
use nodeseal_testkit::namespace::{As, isolated};
use oci_spec::runtime::{Mount, Spec};
use serde_json::{Value, json};

use crate::namespaces::{Host, Namespace};
use crate::support::{assign, me, on_disk, task_id, with_task};

/// The container's script: it reads a secret, waits for the next version, and says how it is mounted.
const SCRIPT: &str = "cat /run/secrets/d/a; echo; \
    until grep -q two /run/secrets/d/a; do :; done; grep ' /run/secrets ' /proc/self/mountinfo";
/// The system files that a container needs to run a shell.
const SYSTEM: [&str; 4] = ["/usr", "/bin", "/lib", "/lib64"];

/// Runs `container` with a delivery, which is updated once the container has read the first version.
/// Gives the options with which the container sees it.
fn deliver_to(container: impl FnOnce(&Delivery) -> Child) -> String {
    let disk = on_disk();
    let dir = disk.path().join("secrets");
    let mut assigned = with_task(&[("d/a", 0, 0, 0o444, b"one")]);
    let deliveries = Deliveries::open(&dir, &me(), DeliveryOptions::new()).unwrap();
    let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
    let mut child = container(&delivery);
    let mut out = BufReader::new(child.stdout.take().unwrap());
    let (mut first, mut rest) = (String::new(), String::new());
    out.read_line(&mut first).unwrap();
    assign(&mut assigned, "t1", 2, &[("d/a", 0, 0, 0o444, b"two")]);
    delivery.update(&assigned.task(&task_id("t1")).unwrap()).unwrap();
    out.read_to_string(&mut rest).unwrap();
    assert!(child.wait().unwrap().success());
    assert_eq!(first, "one\n");
    delivery.release().unwrap();
    rest.split(' ').nth(5).unwrap_or_default().to_owned()
}

fn bind(path: &str) -> Mount {
    let mut mount = Mount::default();
    mount.set_destination(path.into()).set_typ(Some("bind".to_owned()));
    mount.set_source(Some(path.into()));
    mount.set_options(Some(vec!["rbind".to_owned(), "ro".to_owned()]));
    mount
}

/// A bundle that runs `script` in a shell.
fn bundle(dir: &Path, script: &str, secrets: Option<Mount>) {
    fs::create_dir_all(dir.join("rootfs")).unwrap();
    let mut spec = Spec::default();
    let mut process = spec.process().clone().unwrap();
    let args = ["/bin/sh", "-c", script].map(str::to_owned).to_vec();
    process.set_args(Some(args)).set_terminal(Some(false));
    let mut mounts = spec.mounts().clone().unwrap();
    mounts.extend(SYSTEM.map(bind).into_iter().chain(secrets));
    let mut root = spec.root().clone().unwrap();
    root.set_readonly(Some(false));
    spec.set_process(Some(process)).set_mounts(Some(mounts)).set_root(Some(root));
    spec.save(dir.join("config.json")).unwrap();
}

/// crun takes no mixture of both kinds of control groups.
fn unify_control_groups() {
    let _ = Command::new("umount").args(["-lR", "/sys/fs/cgroup"]).status();
    let _ = Command::new("mount").args(["-t", "cgroup2", "none", "/sys/fs/cgroup"]).status();
}

/// Runs `script` with each runtime in `namespace`, and returns the outputs. runc binds the files as under Docker,
/// without `ro`. With `remap`, the container has a user namespace whose ids begin there, and runs as user 1000.
fn outputs(namespace: &Namespace, files: &Path, remap: Option<u32>, script: &str) -> [String; 2] {
    ["runc", "crun"].map(|runtime| {
        nodeseal_testkit::needs::program(runtime);
        let dir = tempfile::tempdir().unwrap();
        let mut secrets = bind("/run/secrets");
        // crun clears every flag that the entry omits.
        let flags = if runtime == "crun" { "bind,ro,nosuid,nodev,noexec" } else { "rbind" };
        let flags = flags.split(',').map(str::to_owned).collect();
        secrets.set_source(Some(files.into())).set_options(Some(flags));
        bundle(dir.path(), script, Some(secrets));
        if let Some(first) = remap {
            let path = dir.path().join("config.json");
            let mut spec: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
            let map = json!([{"containerID": 0, "hostID": first, "size": 65536}]);
            spec["linux"]["uidMappings"] = map.clone();
            spec["linux"]["gidMappings"] = map;
            spec["linux"]["namespaces"].as_array_mut().unwrap().push(json!({"type": "user"}));
            spec["process"]["user"] = json!({"uid": 1000, "gid": 1000});
            serde_json::to_writer(fs::File::create(path).unwrap(), &spec).unwrap();
            chown(dir.path().join("rootfs"), remap, remap).unwrap();
        }
        let mut command = namespace.command(runtime);
        command.arg("--root").arg(dir.path().join("state")).args(["run", "-b"]).arg(dir.path());
        let output = command.arg(format!("nodeseal-{}", std::process::id())).output().unwrap();
        assert!(output.status.success(), "{runtime}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    })
}

#[test]
#[ignore = "needs root, runc and crun"]
fn a_runtime_in_another_namespace_binds_the_files_read_only() {
    isolated("runtimes::a_runtime_in_another_namespace_binds_the_files_read_only", |who| {
        if who == As::User {
            return;
        }
        unify_control_groups();
        let host = Host::new();
        let runtime = Namespace::new("slave");
        let assigned = with_task(&[("a", 0, 0, 0o644, b"one")]);
        let deliveries = host.open(DeliveryOptions::new());
        let delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let script = "echo changed >/run/secrets/a; cat /run/secrets/a";
        assert_eq!(outputs(&runtime, delivery.path(), None, script), ["one"; 2]);
    });
}

#[test]
#[ignore = "needs root, runc and crun"]
fn a_remapped_user_reads_its_private_file() {
    isolated("runtimes::a_remapped_user_reads_its_private_file", |who| {
        if who == As::User {
            return;
        }
        unify_control_groups();
        let host = Host::new();
        let runtime = Namespace::new("slave");
        let assigned = with_task(&[("d/a", 1000, 1000, 0o400, b"one")]);
        let deliveries = host.open(DeliveryOptions::new().id_offset(100_000, 100_000));
        let delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        let script = "cat /run/secrets/d/a; stat -c ' %u:%g' /run/secrets/d/a";
        let seen = outputs(&runtime, delivery.path(), Some(100_000), script);
        assert_eq!(seen, ["one 1000:1000\n"; 2]);
    });
}

#[test]
#[ignore = "needs root, runc and crun"]
fn oci_runtimes_show_a_container_its_secrets() {
    isolated("runtimes::oci_runtimes_show_a_container_its_secrets", |who| {
        if who == As::User {
            return;
        }
        unify_control_groups();
        // youki 0.7, for example: it waits for ever now and then, with or without secrets.
        let another = std::env::var("NODESEAL_OCI_RUNTIME").ok();
        for runtime in ["runc", "crun"].into_iter().chain(another.as_deref()) {
            let dir = tempfile::tempdir().unwrap();
            let run = |name: &str| {
                let mut command = Command::new(runtime);
                command.arg("--root").arg(dir.path().join("state")).args(["run", "-b"]);
                command.arg(dir.path()).arg(format!("nodeseal-{}-{name}", std::process::id()));
                command
            };
            bundle(dir.path(), "exit 0", None);
            nodeseal_testkit::needs::program(runtime);
            assert!(
                run("probe").status().unwrap().success(),
                "this test needs a machine where {runtime} runs containers"
            );
            let seen = deliver_to(|delivery| {
                bundle(dir.path(), SCRIPT, Some(delivery.oci_mount("/run/secrets")));
                run("task").stdout(Stdio::piped()).spawn().unwrap()
            });
            for flag in ["ro", "nosuid", "nodev", "noexec"] {
                assert!(seen.split(',').any(|set| set == flag), "{runtime}: {seen}");
            }
        }
    });
}

#[test]
#[ignore = "needs root and dockerd"]
fn docker_shows_a_container_its_secrets() {
    isolated("runtimes::docker_shows_a_container_its_secrets", |who| {
        if who == As::User {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let socket = format!("unix://{}/socket", dir.path().display());
        let at = |name: &str| dir.path().join(name);
        let mut daemon = Command::new("dockerd");
        daemon.arg("--data-root").arg(at("data")).arg("--exec-root").arg(at("exec"));
        daemon.arg("--pidfile").arg(at("pid")).args(["-H", &socket, "--bridge=none"]);
        daemon.args(["--iptables=false", "--ip6tables=false", "--storage-driver=vfs"]);
        nodeseal_testkit::needs::program("dockerd");
        let mut daemon = daemon.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let docker = || {
            let mut command = Command::new("docker");
            command.args(["-H", &socket]);
            command
        };
        let begun = Instant::now();
        let answers = || docker().arg("version").output().is_ok_and(|out| out.status.success());
        while !answers() && begun.elapsed() < Duration::from_secs(60) {
            std::thread::sleep(Duration::from_millis(50));
        }
        fs::create_dir(at("empty")).unwrap();
        let mut tar = Command::new("tar");
        tar.arg("-C").arg(at("empty")).arg("-cf").arg(at("tar")).arg(".");
        assert!(tar.status().unwrap().success());
        let imported = docker().arg("import").arg(at("tar")).arg("empty").output().unwrap();
        let run = |more: &[String], script: &str| {
            let mut command = docker();
            command.args(["run", "--rm", "--network=none"]);
            command.args(SYSTEM.map(|path| format!("--volume={path}:{path}:ro")));
            command.args(more).args(["empty", "/bin/sh", "-c", script]);
            command
        };
        let runs = imported.status.success() && run(&[], "exit 0").status().unwrap().success();
        if runs {
            let seen = deliver_to(|delivery| {
                let source = delivery.path().display();
                let mount = format!("type=bind,source={source},target=/run/secrets");
                let mut command = run(&["--mount".to_owned(), mount], SCRIPT);
                command.stdout(Stdio::piped()).spawn().unwrap()
            });
            for flag in ["nosuid", "nodev", "noexec"] {
                assert!(seen.split(',').any(|set| set == flag), "{seen}");
            }
        }
        let _ = Command::new("kill").arg(daemon.id().to_string()).status();
        daemon.wait().unwrap();
        assert!(runs, "this test needs a machine where dockerd runs containers");
    });
}

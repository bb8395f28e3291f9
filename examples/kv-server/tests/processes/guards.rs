//! Callers who may not, frames that are malformed, and an operator's slips.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use nodeseal::cluster::Request as ClusterRequest;
use nodeseal::{LockRecord, UnlockKey};
use nodeseal_openraft10::ClusterCommand;

use crate::caller::{Caller, HELLO, Request, is_closed};
use crate::cluster::{Cluster, http, in_binary};

fn lock_version(cluster: &Cluster) -> String {
    let metrics = http(&cluster.probes(1), "/metrics").unwrap().1;
    metrics
        .lines()
        .find(|line| line.starts_with("nodeseal_lock_record_version"))
        .unwrap()
        .to_owned()
}

#[test]
fn a_caller_without_a_certificate_of_the_ca_is_refused() {
    let cluster = Cluster::of(1);
    for line in ["new-ca other", "issue client-web foreign --ca other"] {
        cluster.run(line).unwrap();
    }
    let foreign_node = cluster.run_with("found 2@localhost:1 key.0 --ca other", b"").stdout;
    let (_, foreign_node): (u64, Vec<u8>) =
        postcard::from_bytes(&in_binary(&foreign_node)).unwrap();
    for own in [None, Some(&cluster.read("foreign")[..]), Some(&foreign_node)] {
        let mut caller =
            Caller::connect(&cluster.address(1), 1, &cluster.read("web"), own).unwrap();
        assert!(is_closed(caller.exchange(HELLO)));
    }
    cluster.as_peer(1, 1).exchange(HELLO).unwrap();
    cluster.verify();
}

#[test]
fn an_identity_has_nothing_else_of_the_cas_file_however_that_was_saved() {
    let cluster = Cluster::of(1);
    let ca = String::from_utf8(cluster.read("ca")).unwrap();
    let (key, certificate) = ca.split_at(ca.find("-----BEGIN CERT").unwrap());
    let saved = format!("\u{feff}{certificate}a note\n{key}").replace('\n', "\r\n");
    let wide = Vec::from_iter(saved.encode_utf16().flat_map(u16::to_le_bytes));
    for (n, file) in [saved.as_bytes(), &wide].into_iter().enumerate() {
        cluster.write("saved", file);
        cluster.run(&format!("issue operator-bob bob{n} --ca saved")).unwrap();
        let issued = String::from_utf8(cluster.read(&format!("bob{n}"))).unwrap();
        assert!(issued.ends_with(certificate) && issued.matches("BEGIN").count() == 3);
        cluster.write("bob", format!("\u{feff}{issued}").as_bytes());
        cluster.run("status --identity bob").unwrap();
    }
}

#[test]
fn an_identity_from_a_pipe_works_and_remembers_what_is_revoked() {
    let cluster = Cluster::of(1);
    let piped = |line: &str| {
        cluster
            .run_with(&format!("{line} --identity /dev/stdin"), &cluster.read("alice"))
            .status
            .success()
    };
    // Each of these calls the leader more than once, or uses the identity before that.
    assert!(["invite 2", "remove 2", "revoke client-web"].map(piped) == [true; 3]);
    let lists = std::fs::read_dir(cluster.path("."))
        .unwrap()
        .map(|it| it.unwrap().file_name().into_string().unwrap());
    let list = Vec::from_iter(lists.filter(|name| name.starts_with(".kv-server-")));
    assert!(
        String::from_utf8(cluster.read(&list[0]))
            .unwrap()
            .contains(&format!("node-2 {}", u64::MAX))
    );
}

#[test]
fn an_identity_works_from_a_directory_that_takes_no_file() {
    let cluster = Cluster::of(1);
    let file = std::fs::File::open(cluster.path("alice")).unwrap();
    // Not even root can write there.
    let path =
        format!("/proc/{}/fd/{}", std::process::id(), std::os::fd::AsRawFd::as_raw_fd(&file));
    cluster.run(&format!("revoke client-web --identity {path}")).unwrap();
}

#[test]
fn no_key_is_stored_as_a_value_or_in_a_nodes_directory() {
    let cluster = Cluster::of(1);
    cluster.run("issue client-bob bob").unwrap();
    let mut put = cluster.command("put mine --identity /dev/stdin");
    let put = put.stdin(std::fs::File::open(cluster.path("bob")).unwrap()).output().unwrap();
    assert!(!put.status.success() && cluster.run("get mine --identity bob").is_none());
    assert!(cluster.run("new-key machines/1/raft/key").is_none());
    assert!(!cluster.path("machines/1/raft/key").exists());
}

#[test]
fn a_thiefs_recovery_key_goes_with_the_leak() {
    let mut cluster = Cluster::of(1);
    let key = UnlockKey::from_saved(&cluster.read("key.0")).unwrap();
    let stolen = nodeseal::RecoveryKey::generate().unwrap();
    let record = LockRecord::locked(0, &key).with_recovery(&stolen.card()).unwrap();
    let command = ClusterCommand::new("thief", ClusterRequest::set_lock(record)).unwrap();
    assert!(cluster.as_peer(1, 1).forward(command.encoded()));
    let has = |cluster: &Cluster, count: u8| {
        let line = format!("nodeseal_recovery_keys{{scope=\"cluster\"}} {count}");
        http(&cluster.probes(1), "/metrics").unwrap().1.contains(&line)
    };
    crate::until(|| has(&cluster, 1));
    let key = cluster.new_key();
    cluster.repeat(&format!("leak {key}"));
    assert!(cluster.do_duties(|_, _| ()).contains(&"decline-recovery".to_owned()));
    crate::until(|| has(&cluster, 0));
    cluster.verify();
}

#[test]
fn neither_a_client_nor_an_operator_can_send_a_key_command() {
    let mut cluster = Cluster::of(1);
    let (before, key) = (lock_version(&cluster), UnlockKey::generate().unwrap());
    let request = ClusterRequest::set_lock(LockRecord::locked(1, &key));
    let command = ClusterCommand::new("thief", request).unwrap();
    // The third variant is `Keys` of the log's commands.
    let forward = cluster.as_peer(1, 1).forwarding(command.encoded());
    let frames = [postcard::to_stdvec(&(2_u8, command)).unwrap(), vec![2, 3, 1, 2, 3], forward];
    for (name, frame) in
        ["web", "alice"].iter().flat_map(|name| frames.iter().map(move |it| (name, it)))
    {
        let own = cluster.read(name);
        // The frame may read as a harmless request of this role.
        let _ = Caller::connect(&cluster.address(1), 1, &own, Some(&own)).unwrap().exchange(frame);
    }
    let leak = postcard::to_stdvec(&(4_u8, key.to_text().as_bytes())).unwrap();
    assert!(is_closed(cluster.client.connect(1).unwrap().exchange(&leak)));
    // The same caller with a node's certificate is told that the command is bad, and stops nothing either.
    assert!(!cluster.as_peer(1, 1).forward(&[1, 2, 3]));
    assert_eq!(cluster.do_duties(|_, _| ()), [""; 0]);
    assert_eq!(lock_version(&cluster), before);

    cluster.kill(1);
    cluster.start(1);
    cluster.verify();
}

#[test]
fn a_malformed_frame_ends_only_its_connection() {
    let cluster = Cluster::of(1);
    let mut other = cluster.client.connect(1).unwrap();
    for own in [cluster.read("web"), cluster.read("alice"), cluster.identities[&1].clone()] {
        let connect = || Caller::connect(&cluster.address(1), 1, &own, Some(&own)).unwrap();
        for frame in [&[][..], &[200], &[0xff; 40], &[2, 9, 1], &[2, 0, 0], &[1; 100_000]] {
            // A node is told that its call has failed.
            let (reply, is_node) = (connect().exchange(frame), own == cluster.identities[&1]);
            let is_refused = if is_node { reply.unwrap()[9] == 0 } else { is_closed(reply) };
            assert!(is_refused, "{:?}", frame.first());
            assert_eq!(other.ask(&Request::Peek("absent")).unwrap(), Some(None));
        }
        let mut caller = connect();
        caller.0.write_all(&u32::MAX.to_le_bytes()).unwrap();
        assert!(is_closed(caller.0.read_exact(&mut [0])));
    }
    for address in [cluster.address(1), cluster.probes(1)] {
        let mut tcp = TcpStream::connect(address).unwrap();
        let _ = tcp.write_all(&[0xfe; 20_000]).and_then(|()| tcp.read_to_end(&mut Vec::new()));
    }
    cluster.verify();
}

#[test]
fn strangers_and_idle_clients_starve_neither_the_log_nor_a_peer() {
    let mut cluster = Cluster::of(2);
    cluster.descriptors = Some(256);
    for id in [1, 2] {
        cluster.kill(id);
        cluster.start(id);
    }
    let (leader, is_done) = (cluster.leader(), AtomicBool::new(false));
    let memory = |cluster: &Cluster| {
        let status =
            std::fs::read_to_string(format!("/proc/{}/statm", cluster.running[&leader].id()));
        status.unwrap().split(' ').nth(1).unwrap().parse::<u64>().unwrap() << 12
    };
    let (before, mut idle) = (memory(&cluster), Vec::new());
    for _ in 0..120 {
        let mut client = cluster.client.connect(leader).unwrap();
        let _ = client.0.write_all(&(4_u32 << 20).to_le_bytes());
        idle.push(client);
    }
    assert!(memory(&cluster) < before + (100 << 20));
    // The clients have no seat left, but the others do.
    cluster.run("status").unwrap();
    assert_eq!(cluster.client.connect(leader).unwrap().ask(&Request::Peek("")).unwrap(), None);
    drop(idle);

    let ports = [cluster.address(leader), cluster.probes(leader)];
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut idle = VecDeque::new();
            for port in ports.iter().cycle().take_while(|_| !is_done.load(SeqCst)) {
                idle.extend(TcpStream::connect(port));
                if idle.len() > 600 {
                    idle.pop_front();
                    std::thread::sleep(Duration::from_millis(5));
                }
            }
        });
        let _done = SetOnDrop(&is_done);
        // The peer connects again, and the log begins a new segment.
        cluster.kill(3 - leader);
        cluster.start(3 - leader);
        cluster.fill("large", 300, 60_000);
        crate::until(|| http(&ports[1], "/ready").is_ok_and(|it| it.0 == 200));
    });
    let log = String::from_utf8(cluster.read(&format!("machines/{leader}.log"))).unwrap();
    assert!(!log.contains("alert"), "{log}");
    cluster.verify();
}

struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

#[test]
fn a_value_comes_back_as_it_was_stored_or_is_refused() {
    let cluster = Cluster::of(1);
    let put = |name: &str, value: &[u8]| {
        cluster.run_with(&format!("put {name} --identity web"), value).status.success()
    };
    for value in ["", "\u{feff}é\r\n\0\u{1b}", &"x".repeat(64 << 10)] {
        assert!(put("ключ", value.as_bytes()));
        assert_eq!(cluster.run("get ключ --identity web").unwrap(), value);
    }
    for value in [&b"\xff"[..], &[b'x'; (64 << 10) + 1], &vec![b'x'; 2 << 20]] {
        assert!(!put("refused", value) && cluster.run("get refused --identity web").is_none());
    }
    assert!(!put(&"x".repeat(257), b""));
    cluster.verify();
}

#[test]
fn a_revoked_client_is_refused_until_it_has_a_new_certificate() {
    let cluster = Cluster::of(2);
    cluster.run("issue client-batch old").unwrap();
    let is_refused = |file| {
        let own = cluster.read(file);
        let connect = |id| Caller::connect(&cluster.address(id), id, &own, Some(&own)).unwrap();
        [1, 2].map(|id| is_closed(connect(id).ask(&Request::Peek(""))))
    };
    assert_eq!(is_refused("old"), [false; 2]);
    cluster.repeat("revoke client-batch");
    cluster.run("issue client-batch new").unwrap();
    assert_eq!(["old", "new"].map(is_refused), [[true; 2], [false; 2]]);
    cluster.verify();
}

#[test]
fn an_operators_slips_are_refused_and_change_nothing() {
    let mut cluster = Cluster::of(3);
    cluster.run("new-ca other").unwrap();
    let files = ["ca", "key.0", "web"].map(|name| cluster.read(name));
    let found = cluster.run_with(&format!("found {} key.0", cluster.front(1)), b"").stdout;
    for (input, part) in [(&found[..], "exists"), (&found[..100], "input"), (b"", "input")] {
        cluster.assert_fails("create machines/1", input, part);
    }
    for (line, part) in [
        ("new-ca ca", "exists"),
        ("new-key key.0", "exists"),
        ("issue client-web web", "exists"),
        ("issue node-9 file", "invite"),
        ("issue root file", "name"),
        ("issue client-a file --ca web", "new-ca"),
        ("invite 2", " id"),
        ("invite 4 --ca other", "--ca"),
        ("renew 1 --ca other", "--ca"),
        ("remove 7", " id"),
        ("revoke node-2", "renew"),
        ("revoke client-wbe", "name"),
        ("revoke operator-alice", "operator"),
        ("leak key.0", "in use"),
        ("leak ca", "ca:"),
        ("status --identity web", "--identity"),
        ("get a", "--identity"),
        ("backup ca", "backup"),
        ("backup absent/file", "directory"),
        (&format!("add {}", cluster.front(7)), "does not answer"),
        (&format!("add {}", cluster.front(3).replace("3@", "2@")), "address"),
    ] {
        cluster.assert_fails(line, b"", part);
    }
    assert_eq!(["ca", "key.0", "web"].map(|name| cluster.read(name)), files);

    let [_, up, down] = cluster.by_role();
    cluster.kill(down);
    assert!(cluster.run("status").is_none());
    cluster.assert_fails(&format!("remove {up}"), b"", "majority");
    cluster.await_writes();
    cluster.start(down);
    assert_eq!(cluster.repeat("status").matches('@').count(), 9);
    assert_eq!(cluster.do_duties(|_, _| ()), [""; 0]);
    cluster.verify();
}

#[test]
fn no_node_joins_a_founder_whose_address_is_wrong_until_that_is_moved() {
    let mut cluster = Cluster::of(1);
    cluster.kill(1);
    let found = cluster.run_with(&format!("found 5@{}:1 key.0", cluster.host), b"").stdout;
    assert!(cluster.run_with("create machines/5", &found).status.success());
    *cluster.client.members.lock().unwrap() = vec![5];
    cluster.start(5);
    cluster.invite(6);
    cluster.assert_fails(&format!("add {}", cluster.front(6)), b"", "move node 5");
    cluster.assert_fails(&format!("move 7@{}", cluster.address(5)), b"", " id");
    cluster.repeat(&format!("move 5@{}", cluster.address(5)));
    cluster.add(6);
    // The founder now follows, or leads again. Either way, the other node must reach it.
    cluster.kill(5);
    cluster.start(5);
    assert_eq!(cluster.do_duties(|_, _| ()), [""; 0]);
    cluster.await_writes();
}

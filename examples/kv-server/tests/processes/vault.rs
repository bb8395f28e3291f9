//! Nodes that unlock through a mock of Vault. The provider's own tests run the real one.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;
use std::thread;

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::until;

/// Starts the mock, and returns the options for it.
fn mock(cluster: &Cluster) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let mut encrypted: Vec<Value> = Vec::new();
        for tcp in listener.incoming() {
            let (mut tcp, mut head) = (BufReader::new(tcp.unwrap()), String::new());
            while tcp.read_line(&mut head).is_ok_and(|len| len > 2) {}
            let len = head.lines().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
            let asked: Value =
                serde_json::from_reader(tcp.by_ref().take(len.unwrap_or(0))).unwrap_or_default();
            let answer = match head.split(' ').nth(1).unwrap_or_default() {
                "/v1/auth/nodeseal/login" if asked["secret_id"] == "s" => {
                    Some(json!({"auth": {"client_token": "t"}}))
                }
                "/v1/transit/keys/nodeseal" => Some(json!({"data": {"latest_version": 1}})),
                "/v1/transit/encrypt/nodeseal" => {
                    let mut data = asked;
                    data["ciphertext"] = format!("vault:v1:{}", encrypted.len()).into();
                    encrypted.push(data.clone());
                    Some(json!({"data": data}))
                }
                _ => {
                    let matches = |it: &&Value| {
                        ["ciphertext", "associated_data"].iter().all(|name| it[name] == asked[name])
                    };
                    encrypted.iter().find(matches).map(|data| json!({"data": data}))
                }
            };
            let (status, body) = answer.map_or((400, String::new()), |it| (200, it.to_string()));
            let reply = format!(
                "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            drop(tcp.get_mut().write_all(reply.as_bytes()));
        }
    });
    cluster.write("secret-id", b"s");
    format!(" --vault http://{address} --role-id r --secret-id-file secret-id")
}

/// Kills all nodes, and starts them without a key.
fn reboot(cluster: &mut Cluster) {
    cluster.members().into_iter().for_each(|id| cluster.kill(id));
    for id in cluster.members() {
        cluster.spawn(id, Stdio::null());
        until(|| TcpStream::connect(cluster.address(id)).is_ok());
    }
    cluster.await_writes();
}

#[test]
fn nodes_restart_without_a_key_until_they_are_unenrolled_also_after_a_leak() {
    let mut cluster = Cluster::of(1);
    assert_eq!(cluster.run("enroll"), None);
    let options = mock(&cluster);
    cluster.kill(1);
    cluster.options = format!("{options} --with-key");
    cluster.start(1);
    cluster.repeat("enroll");
    cluster.options = options;
    cluster.invite(2);
    cluster.add(2);
    reboot(&mut cluster);

    let key = cluster.new_key();
    cluster.repeat(&format!("leak {key}"));
    assert!(cluster.do_duties(|_, _| ()).contains(&"enroll".to_owned()));
    reboot(&mut cluster);
    cluster.repeat("check");

    cluster.repeat(&format!("unenroll key.{}", cluster.key));
    cluster.kill(2);
    cluster.spawn(2, Stdio::null());
    assert_eq!(cluster.running.get_mut(&2).unwrap().wait().unwrap().code(), Some(1));
    cluster.options.clear();
    cluster.start(2);
    cluster.verify();
}

#[test]
fn a_node_that_vault_has_refused_at_its_creation_starts_with_the_key_and_is_enrolled() {
    let mut cluster = Cluster::of(1);
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.path("machines/1")).unwrap();
    let options = mock(&cluster);
    cluster.write("secret-id", b"another");
    let invitation = cluster.run_with(&format!("found {} key.0", cluster.front(1)), b"").stdout;
    cluster.assert_fails(&format!("create machines/1{options}"), &invitation, "--with-key");
    cluster.write("secret-id", b"s");
    cluster.options = format!("{options} --with-key");
    cluster.start(1);
    until(|| cluster.repeat("duties").contains("`enroll`"));
    cluster.repeat("enroll");
    cluster.options = options;
    reboot(&mut cluster);
}

#[test]
fn a_restored_node_restarts_without_a_key() {
    let mut cluster = Cluster::of(1);
    cluster.repeat("backup machines/backup");
    cluster.kill(1);
    cluster.options = mock(&cluster);
    let key = cluster.new_key();
    cluster.create(4, &format!("restore {} machines/backup key.0 {key}", cluster.front(4)));
    cluster.client.acknowledged.lock().unwrap().clear();
    *cluster.client.members.lock().unwrap() = vec![4];
    cluster.start(4);
    reboot(&mut cluster);
    cluster.verify();
}

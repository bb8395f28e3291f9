//! Throwaway PostgreSQL and etcd servers on loopback. Each ends, and its files go, when it is dropped.

#![expect(
    clippy::unwrap_used,
    clippy::missing_panics_doc,
    reason = "a test says that it failed by panicking"
)]

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

mod etcd;
mod postgres;
mod proxy;

pub use etcd::EtcdCluster;
pub use postgres::PostgresServer;
pub use proxy::Proxy;

/// Returns a port below those of outgoing connections, one of which could take it while its server is down.
fn free_port() -> u16 {
    static COUNT: Mutex<u32> = Mutex::new(0);
    let mut count = COUNT.lock().unwrap();
    loop {
        *count += 1;
        let port = u16::try_from(20_000 + (std::process::id() * 100 + *count) % 10_000).unwrap();
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

fn missing<T>(command: &Command, error: &std::io::Error) -> T {
    panic!("cannot run {:?}, which `.ci/full servers` installs: {error}", command.get_program())
}

/// Returns the output, or else the complaint.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap_or_else(|error| missing(command, &error));
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn spawn(command: &mut Command, log: &Path) -> Child {
    let log = File::options().create(true).append(true).open(log).unwrap();
    command.stdout(log.try_clone().unwrap()).stderr(log);
    command.spawn().unwrap_or_else(|error| missing(command, &error))
}

fn wait_until(log: &Path, mut ready: impl FnMut() -> Result<String, String>) {
    let began = Instant::now();
    while let Err(why) = ready() {
        assert!(began.elapsed().as_secs() < 120, "{why}\n{}", fs::read_to_string(log).unwrap());
        thread::sleep(Duration::from_millis(100));
    }
}

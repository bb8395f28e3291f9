//! Nodes of the last release beside today's, on `Network`. `.ci/released-cluster` builds this with both.
//!
//! `node.rs` starts a node of either release, and `story.rs` runs once for each kind of state machine.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

type Answer = Arc<dyn Fn(Vec<u8>) -> Pin<Box<dyn Future<Output = Vec<u8>> + Send>> + Send + Sync>;

/// The nodes that run, by their addresses.
#[derive(Clone, Default)]
pub struct Listeners(Arc<Mutex<BTreeMap<String, Answer>>>);

impl Listeners {
    async fn call(&self, address: &str, request: &[u8]) -> io::Result<Vec<u8>> {
        let answer = self.0.lock().unwrap().get(address).cloned();
        Ok(answer.ok_or(io::ErrorKind::ConnectionRefused)?(request.to_vec()).await)
    }
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let wait = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), wait).await.expect(what);
}

macro_rules! cluster_of {
    ($name:ident, $kind:ident) => {
        mod $name {
            pub mod old {
                use {released as nodeseal, released_adapter as adapter};
                $kind!();
                include!("node.rs");
            }
            pub mod new {
                use nodeseal_openraft10 as adapter;
                $kind!();
                include!("node.rs");
            }
            include!("story.rs");
        }
    };
}

macro_rules! secrets {
    () => {
        openraft::declare_raft_types!(
            pub Types: D = adapter::ClusterCommand, R = adapter::ClusterOutcome, AsyncRuntime = openraft_rt_tokio::TokioRuntime
        );
        pub type Manager = adapter::Manager<Types, Network<Listeners>>;

        async fn open(id: u64, network: Network<Listeners>, dir: &NodeDir, keyring: Keyring) -> io::Result<Manager> {
            Manager::open(id, adapter::config().into(), network, dir, keyring).await
        }
    };
}

macro_rules! counter {
    () => {
        #[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
        pub enum Command {
            Count,
            Keys(adapter::ClusterCommand),
        }

        impl From<adapter::ClusterCommand> for Command {
            fn from(command: adapter::ClusterCommand) -> Self {
                Self::Keys(command)
            }
        }

        impl std::fmt::Display for Command {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Debug::fmt(self, f)
            }
        }

        pub struct Counter(u64);

        impl adapter::Application for Counter {
            type Command = Command;
            type Reply = u64;
            type Snapshot = u64;

            fn cluster_command(command: &Command) -> Option<&adapter::ClusterCommand> {
                if let Command::Keys(command) = command { Some(command) } else { None }
            }

            fn applied(&mut self) -> io::Result<Option<u64>> {
                Ok(None)
            }

            fn apply(&mut self, commands: Vec<(u64, Command)>, _: u64) -> io::Result<Vec<u64>> {
                let before = self.0;
                self.0 += commands.len() as u64;
                Ok((before + 1..=self.0).collect())
            }

            fn snapshot(&mut self) -> io::Result<u64> {
                Ok(self.0)
            }

            fn save(count: u64, to: &mut dyn io::Write) -> io::Result<()> {
                write!(to, "{count}")
            }

            fn load(&mut self, from: &mut dyn io::Read, _: u64) -> io::Result<()> {
                self.0 = io::read_to_string(from)?.parse().map_err(io::Error::other)?;
                Ok(())
            }
        }

        openraft::declare_raft_types!(
            pub Types: D = Command, R = adapter::Reply<u64>, AsyncRuntime = openraft_rt_tokio::TokioRuntime
        );
        pub type Manager = adapter::Manager<Types, Network<Listeners>, adapter::WithKeys<Types, Counter>>;

        async fn open(id: u64, network: Network<Listeners>, dir: &NodeDir, keyring: Keyring) -> io::Result<Manager> {
            Manager::open_with(id, adapter::config().into(), network, dir, keyring, Counter(0)).await
        }
    };
}

cluster_of!(ours, secrets);
cluster_of!(own, counter);

#[tokio::main]
async fn main() {
    let submit =
        async |node: &own::new::Manager| _ = node.submit(own::new::Command::Count).await.unwrap();
    tokio::join!(ours::upgrade_and_roll_back(async |_| {}), own::upgrade_and_roll_back(submit));
    println!("an upgrade, a rollback and another upgrade, under every leader");
    tokio::join!(ours::change_the_members(), own::change_the_members());
    println!("members of both releases are added, moved and removed, by nodes of both");
    tokio::join!(ours::declare_leaks(), own::declare_leaks());
    println!(
        "a leak removes the recovery key on nodes of both releases, also one that the release has left"
    );
}

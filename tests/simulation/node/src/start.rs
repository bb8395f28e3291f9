//! The ways in which a node begins: a founding, a start, a rejoin and a restore.

use std::io;
use std::sync::Arc;

use nodeseal::keyring::Way;
use nodeseal::store::VerifiedBackup;
use nodeseal::{Keyring, NodeDir, Store, UnlockKey};
use nodeseal_openraft10::{CreateError, Network, Rejoin, Transport, config, restore_with};
use openraft::{BasicNode, SnapshotPolicy};

use crate::application::{App, Types};
use crate::manager::{Product, Running};
use crate::{Database, Id, Manager, Task};

/// Sends a request to an address, and returns the reply.
pub type Call = Box<dyn Fn(String, Vec<u8>) -> Task<io::Result<Vec<u8>>> + Send + Sync>;
/// Returns a node's reply to a request.
pub type Answer = Arc<dyn Fn(Vec<u8>) -> Task<Vec<u8>> + Send + Sync>;

pub(crate) struct Calls(Call);

impl Transport<Types> for Calls {
    type Connection = String;

    async fn connect(&self, _: &Id, node: &BasicNode) -> io::Result<String> {
        Ok(node.addr.clone())
    }

    async fn call(&self, to: &mut String, request: &[u8]) -> io::Result<Vec<u8>> {
        (self.0)(to.clone(), request.to_vec()).await
    }
}

/// Makes `dir` the first node of a new cluster.
pub fn found(
    dir: &NodeDir,
    (id, address): (Id, &str),
    key: &UnlockKey,
    attachments: &[(&str, &[u8])],
) -> Result<Store, CreateError> {
    nodeseal_openraft10::found::<Types>(dir, id, BasicNode::new(address), key, attachments)
}

/// Unlocks with `way`, or else with the directory's providers.
pub fn unlock(dir: NodeDir, way: Option<Way>) -> Task<Result<Keyring, String>> {
    Box::pin(async move {
        nodeseal_openraft10::unlock(&dir, way).await.map_err(|error| error.to_string())
    })
}

/// Starts a node with `config()`. Only `snapshot_every`, a count of entries, changes that.
pub fn open(
    id: Id,
    snapshot_every: Option<u64>,
    call: Call,
    dir: NodeDir,
    keyring: Keyring,
    database: Arc<dyn Database>,
) -> Task<io::Result<Arc<dyn Manager>>> {
    let mut config = config();
    if let Some(entries) = snapshot_every {
        config.snapshot_policy = SnapshotPolicy::LogsSinceLast(entries);
    }
    Box::pin(async move {
        let network = Network::new(Calls(call));
        let opened = Product::open_with(id, config.into(), network, &dir, keyring, App(database));
        Ok(Arc::new(Running(opened.await?)) as Arc<dyn Manager>)
    })
}

/// Returns the server for a store with an accepted loss, and a task that ends once it has rejoined.
pub fn rejoin(id: Id, store: Store) -> io::Result<(Answer, Task<()>)> {
    let rejoin = Arc::new(Rejoin::<Types>::new(id, store)?);
    let server = Arc::clone(&rejoin);
    let answer: Answer = Arc::new(move |request| {
        let server = Arc::clone(&server);
        Box::pin(async move { server.answer(&request).await })
    });
    Ok((answer, Box::pin(async move { rejoin.done().await })))
}

/// Makes `dir` the only node of a new cluster, under a new unlock key.
pub fn restore(
    backup: VerifiedBackup,
    new_key: &UnlockKey,
    (id, address): (Id, &str),
    dir: &NodeDir,
    database: &dyn Fn(&Keyring) -> Arc<dyn Database>,
) -> Result<(), nodeseal::Error> {
    let create = |protector| {
        let store = dir.create(protector, &[])?;
        let database = database(store.keyring());
        Ok((store, App(database)))
    };
    restore_with::<Types, _>(backup, Some(new_key), id, BasicNode::new(address), create).map(drop)
}

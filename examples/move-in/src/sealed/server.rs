//! A running node. Old nodes and clients get the answers that they know.

use std::io;
use std::path::Path;

use nodeseal::keyring::Way;
use nodeseal_openraft10::{
    ClusterCommand, ClusterOutcome, Forward, Transfer, WithKeys, check_leader, unlock,
    write_as_leader,
};
use openraft::storage::Snapshot;
use openraft::{BasicNode, ChangeMembers};
use serde_json::{from_slice, to_vec};

use super::{Command, Types, moving};
use crate::cluster::identity;
use crate::old::Rows;
use crate::wire::{Carried, Network, serve_raft};
use crate::{Result, config};

pub type Manager = nodeseal_openraft10::Manager<Types, Network, WithKeys<Types, Rows>>;

impl Carried for Types {
    type SnapshotData = Transfer;

    async fn bytes_of(snapshot: Transfer) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        snapshot.load(|from| io::copy(from, &mut bytes).map(move |_| bytes)).await
    }
}

impl Forward<Types> for Network {
    async fn forward(
        &self,
        leader: u64,
        _: BasicNode,
        command: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
        match self.call(leader, "keys", command).await {
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(None),
            reply => reply,
        }
    }
}

/// `all_moved` is the operator's setting that no member runs the old program any more.
pub async fn start(
    id: u64,
    dir: &Path,
    key: Option<Way>,
    all_moved: bool,
    network: &Network,
) -> Result<Manager> {
    let (me, config, rows) = (identity(id)?, config()?, Rows::default());
    let node = moving::node_dir(dir, &me).migrating(!all_moved);
    let keyring = unlock(&node, key).await?;
    moving::import(dir, &keyring).await?;
    let manager =
        Manager::open_with(id, config, network.clone(), &node, keyring, rows.clone()).await?;
    let served = manager.clone();
    network.listen(id, move |path, body| serve(served.clone(), rows.clone(), path, body));
    Ok(manager)
}

async fn serve(manager: Manager, rows: Rows, path: &str, body: Vec<u8>) -> Result<Vec<u8>> {
    let raft = manager.raft();
    Ok(match path {
        "put" => to_vec(&manager.write(Command::Put(from_slice(&body)?)).await??)?,
        "rows" => to_vec(&*rows.lock())?,
        "append" => {
            check_leader(raft, &from_slice(&body)?).await?;
            serve_raft(raft, path, &body).await?
        }
        "snapshot" => {
            let (vote, meta, bytes): (_, _, Vec<u8>) = from_slice(&body)?;
            let mut snapshot = manager.snapshots().begin().await?;
            snapshot.receive(0, &bytes).await?;
            snapshot.finish(bytes.len() as u64).await?;
            to_vec(&raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await?)?
        }
        "keys" => to_vec(&write_as_leader(raft, from_slice(&body)?).await?)?,
        "add" => {
            let (id, node) = from_slice(&body)?;
            raft.add_learner(id, node, true).await?;
            let voter = ChangeMembers::AddVoterIds([id].into());
            to_vec(&raft.change_membership(voter, false).await.map(drop)?)?
        }
        "stop" => to_vec(&manager.stop().await?)?,
        _ => serve_raft(raft, path, &body).await?,
    })
}

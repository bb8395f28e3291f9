//! A running node.

use std::collections::BTreeMap;
use std::path::Path;

use openraft::storage::Snapshot;
use openraft::{BasicNode, ChangeMembers, Raft};
use serde_json::{from_slice, to_vec};

use super::disk::Disk;
use super::machine::Machine;
use super::{Command, LOG, Rows, Types};
use crate::wire::{Carried, Network, serve_raft};
use crate::{Result, config};

impl Carried for Types {
    type SnapshotData = Vec<u8>;

    async fn bytes_of(snapshot: Vec<u8>) -> std::io::Result<Vec<u8>> {
        Ok(snapshot)
    }
}

pub async fn start(id: u64, dir: &Path, network: &Network) -> Result {
    let (disk, rows) = (Disk::open(&dir.join(LOG))?, Rows::default());
    let machine = Machine { disk: disk.clone(), rows: rows.clone(), applied: Default::default() };
    let raft = Raft::new(id, config()?, network.clone(), disk, machine).await?;
    network.listen(id, move |path, body| serve(raft.clone(), rows.clone(), path, body));
    Ok(())
}

async fn serve(
    raft: Raft<Types, Machine>,
    rows: Rows,
    path: &str,
    body: Vec<u8>,
) -> Result<Vec<u8>> {
    Ok(match path {
        "put" => to_vec(&raft.client_write(Command::Put(from_slice(&body)?)).await?.data)?,
        "rows" => to_vec(&*rows.lock())?,
        "snapshot" => {
            let (vote, meta, snapshot) = from_slice(&body)?;
            to_vec(&raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await?)?
        }
        "initialize" => {
            to_vec(&raft.initialize(from_slice::<BTreeMap<u64, BasicNode>>(&body)?).await?)?
        }
        "add" => {
            let (id, node) = from_slice(&body)?;
            raft.add_learner(id, node, true).await?;
            let voter = ChangeMembers::AddVoterIds([id].into());
            to_vec(&raft.change_membership(voter, false).await.map(drop)?)?
        }
        "stop" => to_vec(&raft.shutdown().await?)?,
        _ => serve_raft(&raft, path, &body).await?,
    })
}

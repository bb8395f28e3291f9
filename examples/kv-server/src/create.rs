//! Making a node, once in its life.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use nodeseal::keyring::Way;
use nodeseal::store::StoreBackup;
use nodeseal::{LockRecord, Protector};
use nodeseal_openraft10::restore_with;
use openraft::BasicNode;
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::files::{self, Secret};
use crate::node::{self, ATTACHMENT, Node};
use crate::revoked::{ALL_NODES, Cutoffs};
use crate::rows::{Rows, Types};
use crate::tls::Credentials;

/// All that a new node needs from the operator. It travels through a pipe, so that no file holds its TLS key.
#[derive(Serialize, Deserialize)]
pub(crate) struct Invitation {
    pub(crate) id: u64,
    pub(crate) identity: Secret,
    pub(crate) origin: Origin,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Origin {
    Found { address: String, key: Secret },
    Join { lock_record: Secret, cutoffs: Cutoffs },
    Restore { address: String, backup: PathBuf, backup_key: Secret, new_key: Secret },
}

pub(crate) async fn create(path: &Path) -> Result {
    let invitation = postcard::from_bytes(files::read_stdin()?.expose());
    let Invitation { id, identity, origin } =
        invitation.or(Err("the input is not the output of `found`, `invite` or `restore`"))?;
    let (dir, own) = (node::describe(path, id)?, Credentials::new(identity.0.expose())?.holder);
    let attachments = [(ATTACHMENT, identity.0.expose())];
    // A node does not start without the cutoff for all nodes, so that comes last.
    let finish = |cutoffs: Cutoffs| node::revoked(path)?.add(&cutoffs);
    // The nodes of an earlier cluster may have certificates of the same CA.
    let earlier_nodes = Cutoffs::from([(ALL_NODES.to_owned(), own.issued)]);
    match origin {
        Origin::Found { address, key } => {
            let key = key.to_key()?;
            dir.create(Protector::unlock_key(&key), &attachments)?;
            finish(earlier_nodes)?;
            // Here, so that no operator can initialize a joiner by mistake.
            let Node { manager, .. } = Node::start(path, id, dir, Way::key(key)).await?;
            manager.raft().initialize(BTreeMap::from([(id, BasicNode::new(address))])).await?;
            manager.maintain().await?;
            Ok(manager.stop().await?)
        }
        Origin::Join { lock_record, cutoffs } => {
            let record = LockRecord::decode(lock_record.0.expose())?;
            dir.create(Protector::lock_record(&record), &attachments)?;
            finish(cutoffs)
        }
        Origin::Restore { address, backup, backup_key, new_key } => {
            let backup = StoreBackup::open(backup)?.unlock(&backup_key.to_key()?);
            let backup = backup
                .map_err(|error| format!("the backup does not open with its key file: {error}"))?;
            let create = |protector| {
                let store = dir.create(protector, &attachments)?;
                Ok((store, Rows::new(node::revoked(path).map_err(io::Error::other)?)))
            };
            let address = BasicNode::new(address);
            restore_with::<Types, _>(backup, Some(&new_key.to_key()?), id, address, create)?;
            if node::revoked(path)?.cutoffs().contains_key(&own.name) {
                return Err("the backup's cluster has used this id: remove the directory, and choose a new id".into());
            }
            finish(earlier_nodes)
        }
    }
}

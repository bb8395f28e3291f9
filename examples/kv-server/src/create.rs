//! Making a node, once in its life.

use std::io;
use std::path::{Path, PathBuf};

use nodeseal::keyring::WayError;
use nodeseal::store::StoreBackup;
use nodeseal::{RecoveryKey, Store};
use nodeseal_openraft10::{CreateError, found, join, restore_with};
use openraft::BasicNode;
use serde::{Deserialize, Serialize};

use crate::files::{self, Secret};
use crate::node::{self, ATTACHMENT};
use crate::revoked::{ALL_NODES, Cutoffs};
use crate::rows::{Rows, Types};
use crate::tls::Credentials;
use crate::vault::{ENROLL, PROVIDER, Vault};
use crate::{Error, Result};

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
    Join { invitation: Secret, cutoffs: Cutoffs },
    Restore { address: String, backup: PathBuf, backup_key: Secret, new_key: Secret },
}

pub(crate) fn create(path: &Path, vault: &Vault) -> Result {
    let invitation = postcard::from_bytes(files::read_stdin()?.expose());
    let Invitation { id, identity, origin } =
        invitation.or(Err("the input is not the output of `found`, `invite` or `restore`"))?;
    let (dir, own) =
        (vault.add_to(node::describe(path, id)?), Credentials::new(identity.0.expose())?.holder);
    let attachments = [(ATTACHMENT, identity.0.expose())];
    // A node does not start without the cutoff for all nodes, so that comes last.
    let finish = |made: Result<Store, CreateError>, cutoffs: Cutoffs| match made {
        Ok(_) => node::revoked(path)?.add(&cutoffs),
        Err(CreateError::NotEnrolled { error, .. }) => {
            node::revoked(path)?.add(&cutoffs)?;
            Err(not_enrolled(error))
        }
        Err(error) => Err(error.into()),
    };
    // The nodes of an earlier cluster may have certificates of the same CA.
    let earlier_nodes = Cutoffs::from([(ALL_NODES.to_owned(), own.issued)]);
    match origin {
        Origin::Found { address, key } => finish(
            found::<Types>(&dir, id, BasicNode::new(address), &key.to_key()?, &attachments),
            earlier_nodes,
        ),
        Origin::Join { invitation, cutoffs } => {
            let invitation = nodeseal_openraft10::Invitation::read(invitation.0.expose())?;
            finish(join(&dir, invitation, &attachments), cutoffs)
        }
        Origin::Restore { address, backup, backup_key, new_key } => {
            let backup = match RecoveryKey::from_saved(backup_key.0.expose()) {
                Ok(key) => StoreBackup::open(backup)?.unlock(&key),
                Err(_) => StoreBackup::open(backup)?.unlock(&backup_key.to_key()?),
            };
            let backup = backup
                .map_err(|error| format!("the backup does not open with its key file: {error}"))?;
            let create = |protector| {
                let store = dir.create(protector, &attachments)?;
                Ok((store, Rows::new(node::revoked(path).map_err(io::Error::other)?)))
            };
            let address = BasicNode::new(address);
            let (store, _) =
                restore_with::<Types, _>(backup, Some(&new_key.to_key()?), id, address, create)?;
            if node::revoked(path)?.cutoffs().contains_key(&own.name) {
                return Err("the backup's cluster has used this id: remove the directory, and choose a new id".into());
            }
            node::revoked(path)?.add(&earlier_nodes)?;
            // `found` and `join` do this by themselves.
            if vault.is_set() {
                dir.enroll(store.keyring(), PROVIDER).map_err(not_enrolled)?;
            }
            Ok(())
        }
    }
}

fn not_enrolled(error: WayError) -> Error {
    format!("the node is made, but Vault does not unlock it: {error}\n{ENROLL}").into()
}

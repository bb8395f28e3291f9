//! Making a node, once in its life.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use nodeseal::Store;
use nodeseal::console::{encode_invitation, find_invitation, print_secret};
use nodeseal::hazmat::sha256;
use nodeseal::keyring::WayError;
use nodeseal::secret::SecretBytes;
use nodeseal::store::StoreBackup;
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

const NAME: &str = "kv-server-invitation";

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

impl Invitation {
    /// Prints one line of text, which ends in a checksum.
    pub(crate) fn print(&self) -> Result {
        if io::stdout().is_terminal() {
            return Err("the output holds keys: pipe it into `kv-server create`".into());
        }
        let mut bytes = postcard::to_io(self, SecretBytes::new())?;
        bytes.extend_from_slice(&sha256(bytes.expose()));
        Ok(print_secret(encode_invitation(NAME, bytes.expose()).expose())?)
    }

    fn read() -> Result<Self> {
        if io::stdin().is_terminal() {
            return Err(
                "the input holds keys: pipe it in from `found`, `invite` or `restore`".into()
            );
        }
        let input = files::read_stdin()?;
        let found = find_invitation(NAME, input.expose(), |bytes| {
            let (fields, sum) = bytes.split_last_chunk()?;
            postcard::from_bytes(fields).ok().filter(|_| sha256(fields) == *sum)
        });
        // Version 0.3.0 printed the fields in binary.
        let found = found.or_else(|error| postcard::from_bytes(input.expose()).or(Err(error)));
        Ok(found.map_err(|error| {
            format!("the input is not the output of `found`, `invite` or `restore`: {error}")
        })?)
    }
}

pub(crate) fn create(path: &Path, vault: &Vault) -> Result {
    let Invitation { id, identity, origin } = Invitation::read()?;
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
            let backup = StoreBackup::open(backup)?
                .unlock_saved(backup_key.0.expose())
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

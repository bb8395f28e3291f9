//! Making a node, once in its life.

use core::fmt;

use nodeseal::cluster::Cluster;
use nodeseal::keyring::WayError;
use nodeseal::{Error, LockRecord, Misuse, NodeDir, Protector, Store, UnlockKey};
use nodeseal_raft::address;
use nodeseal_raft::node_record::NodeRecord;

use crate::{Invitation, Types};

/// Creates the first node of a new cluster, and enrolls its providers. Its first start initializes the cluster.
///
/// `node` must be an address at which later nodes reach this one, so not `0.0.0.0`. The operator must have saved `key`.
/// `attachments` and the result are those of [`NodeDir::create`]: drop the store before you start the node. A provider that
/// [depends on the boot](nodeseal::keyring::Provider::depends_on_boot) is left to [`NodeDir::enroll`].
///
/// The call blocks. If it is interrupted, remove the directory and repeat it.
///
/// # Errors
///
/// Returns a [`CreateError`].
///
/// # Examples
///
/// ```
/// # use nodeseal::{NodeDir, UnlockKey};
/// # use nodeseal_openraft10::{CreateError, Types, found};
/// # use openraft::BasicNode;
/// # fn create<C: Types<NodeId = u64, Node = BasicNode>>(dir: NodeDir, key: UnlockKey) -> Result<(), CreateError> {
/// found::<C>(&dir, 1, BasicNode::new("10.0.0.1:7000"), &key, &[])?;
/// # Ok(()) }
/// ```
pub fn found<C: Types>(
    dir: &NodeDir,
    id: C::NodeId,
    node: C::Node,
    key: &UnlockKey,
    attachments: &[(&str, &[u8])],
) -> Result<Store, CreateError> {
    let text = id.to_string();
    if !Cluster::can_record(&text) {
        let why = "a raft id's text must have at most 128 bytes, and no control character";
        return Err(Error::from(Misuse::OutOfBounds(why)).into());
    }
    let founds = Some(address::encode(id, node).map_err(Error::Stream)?);
    let record =
        NodeRecord { id: Some(text), clusters: vec![Cluster::new_id()?], founds, has_begun: false };
    create(dir, Protector::unlock_key(key), attachments, &record)
}

/// Creates a node that only the inviting cluster can add, and enrolls its providers. Start it under the
/// [invitation's id](Invitation::id), and then call `Manager::add` on any member. All else is as for [`found`].
///
/// # Errors
///
/// Returns a [`CreateError`].
///
/// # Examples
///
/// ```
/// # use nodeseal_openraft10::{Invitation, join};
/// # fn create(dir: nodeseal::NodeDir, tls_key: &[u8]) -> Result<(), Box<dyn std::error::Error>> {
/// join(&dir, Invitation::read(std::io::stdin())?, &[("tls-key", tls_key)])?;
/// # Ok(()) }
/// ```
pub fn join(
    dir: &NodeDir,
    invitation: Invitation,
    attachments: &[(&str, &[u8])],
) -> Result<Store, CreateError> {
    let Invitation { id, clusters, lock_record } = invitation;
    let protector = Protector::lock_record(&LockRecord::decode(lock_record.expose())?);
    create(
        dir,
        protector,
        attachments,
        &NodeRecord { id: Some(id), clusters, ..NodeRecord::default() },
    )
}

fn create(
    dir: &NodeDir,
    protector: Protector,
    attachments: &[(&str, &[u8])],
    record: &NodeRecord,
) -> Result<Store, CreateError> {
    let store = dir.create(protector, attachments)?;
    record.save(&store)?;
    enroll_all(dir, &store)?;
    Ok(store)
}

pub(crate) fn enroll_all(dir: &NodeDir, store: &Store) -> Result<(), CreateError> {
    let enrolled = dir.enroll_all(store.keyring());
    enrolled.map_err(|(provider, error)| CreateError::NotEnrolled { provider, error })
}

/// An error from [`found`] or [`join`], which have examples.
#[derive(Debug)]
#[non_exhaustive]
pub enum CreateError {
    /// No node was made. [`Error::Exists`] means that the directory has one already, and [`Error::Misuse`] that an argument is
    /// wrong. Neither changes anything. After any other error, remove the directory and repeat the call.
    Failed(Error),
    /// The node is made, but this provider and the later ones do not unlock it yet. Start the node with the unlock key, and
    /// call [`NodeDir::enroll`].
    #[non_exhaustive]
    NotEnrolled {
        /// The provider's name.
        provider: String,
        /// Its answer.
        error: WayError,
    },
}

impl fmt::Display for CreateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(error) => error.fmt(f),
            Self::NotEnrolled { provider, error } => write!(
                f,
                "the node is made, but the provider {provider} is not enrolled, so start the node with the \
                 unlock key, and enroll its providers: {error}"
            ),
        }
    }
}

impl core::error::Error for CreateError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::Failed(error) => error.source(),
            Self::NotEnrolled { error, .. } => error.source(),
        }
    }
}

impl From<Error> for CreateError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

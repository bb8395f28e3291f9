//! A node's directory, and the start that every node has: a founder, a joiner and a restored one.

use std::path::Path;
use std::time::Duration;

use nodeseal::keyring::{Way, WayError};
use nodeseal::{Identity, NodeDir};
use nodeseal_openraft10::{Network, SubmitError, config, unlock};
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use crate::authority::node_name;
use crate::peers::Manager;
use crate::revoked::{ALL_NODES, Cutoffs, Revoked, merge};
use crate::rows::{Command, Rows};
use crate::tls::{Credentials, Tls};
use crate::vault::ENROLL;
use crate::{Result, files, log};

/// One attachment holds the TLS key and its certificate, so that no crash can separate them.
pub(crate) const ATTACHMENT: &str = "tls";
/// The limit for a write or a read. The library's own is too long for a client.
const DEADLINE: Duration = Duration::from_secs(10);

pub(crate) fn describe(path: &Path, id: u64) -> Result<NodeDir> {
    let me = Identity::new("kv", &node_name(id))?;
    Ok(NodeDir::new(path, me, |alert| log::line(format!("alert: {alert}"))))
}

pub(crate) fn revoked(path: &Path) -> Result<Revoked> {
    Revoked::open([path.join("revoked")])
}

pub(crate) async fn in_time<T>(call: impl Future<Output = T>) -> Result<T> {
    let why = "no majority has answered in ten seconds, so the outcome is unknown";
    Ok(timeout(DEADLINE, call).await.or(Err(why))?)
}

#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) id: u64,
    pub(crate) dir: NodeDir,
    pub(crate) manager: Manager,
    pub(crate) rows: Rows,
    pub(crate) tls: Tls,
}

impl Node {
    /// The TLS key is in the key file, so the node unlocks before it builds its network.
    pub(crate) async fn start(id: u64, dir: NodeDir, key: Option<Way>) -> Result<Self> {
        let (path, has_key) = (dir.path(), key.is_some());
        let keyring = unlock(&dir, key).await.map_err(|error| match error {
            WayError::Wrong if has_key => {
                "wrong key: a node that was down needs the unlock key of its last run".to_owned()
            }
            WayError::File(error) => error.to_string(),
            error if !has_key => {
                format!("{error}: {ENROLL}")
            }
            error => error.to_string(),
        })?;
        let identity = keyring.attachment(ATTACHMENT).ok_or("the key file has no TLS key")?;
        let revoked = revoked(path)?;
        if !revoked.cutoffs().contains_key(ALL_NODES) {
            let why = "it is missing or incomplete: if `create` was interrupted, remove the directory and repeat \
 that; otherwise copy this file from another node";
            return Err(files::at(&path.join("revoked"), why).into());
        }
        let tls = Tls::new(Credentials::new(identity.expose())?, revoked.clone());
        let (network, rows) = (Network::new(tls.clone()), Rows::new(revoked));
        let manager = Manager::open_with(id, config().into(), network, &dir, keyring, rows.clone());
        let manager = manager.await?;
        Ok(Self { id, dir, manager, rows, tls })
    }

    /// Writes a command. Returns `None` if nothing was written, so that another node may try.
    pub(crate) async fn submit(&self, command: Command) -> Result<Option<()>> {
        match self.manager.clone().with_deadline(DEADLINE).submit(command).await {
            Ok(()) | Err(SubmitError::NoReply { .. }) => Ok(Some(())),
            Err(SubmitError::NotWritten(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Ends the pending action that follows `nodeseal audit restart`. It concerns workers, and this program has none.
    pub(crate) async fn keep_incarnation(&self) {
        loop {
            if self.manager.view().needs_next_incarnation()
                && let Ok(request) = self.manager.view().next_incarnation()
                && self.manager.propose(&node_name(self.id), request).await.is_ok()
            {
                log::line(
                    "an audit file was restarted or a log was repaired: if entries were lost, repeat their revocations",
                );
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Replicates the revocations that only this node knows, whenever it leads. The leader meets each new certificate, so
    /// the old one is revoked even if the operator's command was interrupted.
    pub(crate) async fn keep_sharing_revocations(&self) {
        loop {
            // A crash can come between the attachment's replacement and the revocation. A removed node is refused.
            let _ = self.tls.revoked.admit(&self.tls.credentials().holder);
            // This saves what a full disk has kept out of the file.
            let _ = block_in_place(|| self.tls.revoked.add(&Cutoffs::new()));
            let (own, mut shared) = (self.tls.revoked.cutoffs(), self.rows.lock().cutoffs.clone());
            if merge(&mut shared, &own) {
                let _ = in_time(self.manager.write(Command::Revoke(own))).await;
            }
            sleep(Duration::from_millis(200)).await;
        }
    }
}

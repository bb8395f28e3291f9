//! The reason why a node cannot catch up, in words for its operator.

use core::pin::pin;
use core::sync::atomic::{AtomicBool, Ordering};
use std::io;

use futures_util::future::{Either, select};

use super::{Consensus, Manager, ManagerError, PAUSE, REBUILDING, Written};
use crate::machine::ClusterCommand;

const REJOIN: &str = "stop it, remove it from the raft group and from the cluster's nodes, and let it join again \
     with an empty directory, a new raft id and a new anchor";

impl<E: Consensus> Manager<E> {
    /// Like [`Manager::sync`], but its error says what it has seen.
    pub(super) async fn sync_or_explain(&self) -> Result<(), ManagerError> {
        let is_committed = AtomicBool::new(false);
        // Boxed, as in `Manager::write`.
        let sync = Box::pin(async {
            loop {
                self.check_membership()?;
                if let Written::Applied(it) = self.engine.write(ClusterCommand::default()).await? {
                    is_committed.store(true, Ordering::Relaxed);
                    return self.engine.applied(it.index).await;
                }
                self.engine.sleep(PAUSE).await;
            }
        });
        let lost = async {
            while !self.engine.has_lost_entries() {
                self.engine.sleep(PAUSE).await;
            }
        };
        let given_up = (pin!(lost), pin!(self.engine.sleep(self.deadline)));
        match select(sync, select(given_up.0, given_up.1)).await {
            Either::Left((synced, _)) => Ok(synced?),
            Either::Right(_) => {
                Err(io::Error::other(self.why_behind(is_committed.load(Ordering::Relaxed))).into())
            }
        }
    }

    /// `is_committed` is `true` if a leader has committed this node's command.
    fn why_behind(&self, is_committed: bool) -> String {
        let me = self.engine.members().map(|(me, _)| me);
        let known = self.engine.leader();
        let leader =
            known.as_ref().map_or("the leader".to_owned(), |id| format!("the leader {id}"));
        if self.engine.has_lost_entries() {
            format!(
                "this node has lost entries that it had confirmed, as happens if its directory is an older \
                 copy, and {leader} does not send them again; it must not vote, so {REJOIN}"
            )
        } else if self.replica.is_rebuilding() {
            REBUILDING.to_owned()
        } else if known.is_some() && known == me {
            "this node leads, but commits nothing: start a majority of the nodes, and check the network and \
             this node's disk"
                .to_owned()
        } else if is_committed {
            format!(
                "{leader} answers, but this node has not applied its entries: wait if it is far behind, and \
                 check that it is a member and that the leader can reach it; if it has a new address, record that \
                 with the order `move`; if one entry is too large for a \
                 hand-written network, raise the heartbeat interval; if its directory is an older copy, {REJOIN}"
            )
        } else if known.is_some() {
            format!(
                "{leader} is known, but does not answer this node: check its address in the membership and \
                 the network, and that it and a majority of the nodes are running"
            )
        } else {
            "no leader answers: start a majority of the nodes, and check that the cluster was initialized, \
             and that this node is a member"
                .to_owned()
        }
    }
}

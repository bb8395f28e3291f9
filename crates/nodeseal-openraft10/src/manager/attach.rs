//! The order that replaces one of the program's attachments, on the node that takes it.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use nodeseal::Error;
use nodeseal_raft::manager::ManagerError;
use openraft::storage::RaftStateMachine;

use super::{ClusterTypes, Forward, Manager};
use crate::order::{Action, Failure, Secret};

const AFTERWARD: &str = "let the node load the new secret, by a restart unless its program does that by itself; then revoke \
     the old one wherever it is trusted, and close its connections";

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Returns what is left to the operator. It needs no majority, because the old secret may be what cuts the node off.
    pub(super) async fn attach(
        &self,
        by: &str,
        (name, bytes): (&str, &Secret),
        has_begun: &AtomicBool,
    ) -> Result<Action, Failure> {
        let dir = self.peers.dir.clone();
        let dir = dir.ok_or_else(|| Failure::Refused("the node has no `NodeDir`".to_owned()))?;
        let new = (name.to_owned(), bytes.clone());
        let checked =
            self.run(move |it| dir.check_replacement(it.keyring(), &new.0, new.1.expose()));
        checked.await.map_err(ManagerError::from)?.map_err(Failure::Refused)?;
        has_begun.store(true, SeqCst);
        self.record_order(by, format!("attach {name}")).await?;
        let new = (name.to_owned(), bytes.clone());
        match self
            .run(move |it| it.keyring().attach(&new.0, new.1.expose()))
            .await
            .map_err(ManagerError::from)?
        {
            Ok(()) => Ok(Action::new(AFTERWARD, None)),
            Err(error @ Error::Misuse(_)) => Err(Failure::Refused(error.to_string())),
            Err(error) => Err(Failure::Unfinished(error.to_string())),
        }
    }
}

/// Returns the pending action for a declared attachment that a leak has exposed.
pub(super) fn replace_exposed(name: &str) -> Action {
    let text = format!(
        "the attachment {name} was exposed: before the last rotation of the unlock key, give this node a new one, and \
         {AFTERWARD}"
    );
    Action::new(text, Some(&format!("attach {name} FILE")))
}

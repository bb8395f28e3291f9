//! Carrying out an operator's order.

use std::io;
use std::path::{Path, PathBuf};

use nodeseal::UnlockKey;
use nodeseal::cluster::KeyIntent;
use nodeseal::id::NodeId;
use nodeseal::key::{RecoveryCard, SavedKey};
use nodeseal::secret::SecretBytes;
use nodeseal_raft::manager::ManagerError;
use nodeseal_raft::membership::Goal;
use openraft::storage::RaftStateMachine;

use super::change::Run;
use super::{ClusterTypes, Forward, Manager, Removal};
use crate::MemberRefusal;
use crate::order::{
    Action, Failure, Order, Report, SavedBackup, Secret, Success, check_text, parse_id, parse_node,
};
use crate::peer::Provision;

/// The most bytes of an operator's name, as for every requester.
const MAX_BY: usize = 255;
const UNCHECKED: &str = "the check for a second copy was skipped, because a node runs version 0.3: make sure that no \
     other process runs as this member, and erase its old directory";

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Carries out an operator's order, on any node. `by` names the operator for the audit files, in up to 255 bytes.
    ///
    /// **Whoever can send an order controls the cluster**, so pass only those of authenticated operators. No unlock key leaves
    /// this node. If you drop the future, repeating the order finishes it.
    ///
    /// `status` answers within six seconds, also without a majority. After any other order, the report waits up to ten seconds
    /// more, until the running nodes have followed it.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft10::{order::*, *};
    /// # async fn rotate<C, F, S>(manager: Manager<C, F, S>, new_key: nodeseal::UnlockKey) -> Result<(), Failure>
    /// # where C: ClusterTypes, F: Forward<C>, S: openraft::storage::RaftStateMachine<C> {
    /// let report = manager.operate("alice", Order::Rotate { new_key: (&new_key).into() }).await;
    /// println!("{report}");
    /// report.outcome?;
    /// # Ok(()) }
    /// ```
    pub async fn operate(&self, by: &str, order: Order) -> Report {
        let (mut report, mut results) = (Report::of(Ok(Success::Done)), Vec::new());
        // Boxed, or a caller's future would come close to the compiler's recursion limit.
        report.outcome =
            Box::pin(self.carry_out(by, &order, &mut report.advice, &mut results)).await;
        let is_own =
            |id: &str| parse_id(id).is_ok_and(|id: C::NodeId| id == *self.raft().node_id());
        match (&order, &report.outcome) {
            (_, Err(Failure::Invalid(_)) | Ok(Success::Invited(_))) => return report,
            // The others no longer answer this node.
            (Order::Remove { id, .. }, Ok(_)) if is_own(id) => return report,
            (_, Ok(Success::Done) | Err(Failure::Missing(_))) => {
                Box::pin(self.await_followers()).await
            }
            _ => {}
        }
        Box::pin(self.survey(&mut report)).await;
        for (id, result) in results {
            let node = report.nodes.iter_mut().find(|it| it.id == id);
            node.into_iter().for_each(|it| it.result = Some(result.clone()));
        }
        report
    }

    /// Like [`Manager::operate`], from an [order in JSON](Order::from_json) to a [report in JSON](Report::to_json). Use it for
    /// the orders that arrive at your server, because serde's own errors may quote a key.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft10::{order::*, *};
    /// # async fn status<C, F, S>(manager: Manager<C, F, S>) -> std::io::Result<()>
    /// # where C: ClusterTypes, F: Forward<C>, S: openraft::storage::RaftStateMachine<C> {
    /// let report = manager.operate_json("alice", br#""status""#).await;
    /// println!("{}", Report::from_json(report.expose())?);
    /// # Ok(()) }
    /// ```
    pub async fn operate_json(&self, by: &str, order: &[u8]) -> SecretBytes {
        let report = match Order::from_json(order) {
            Ok(order) => self.operate(by, order).await,
            Err(failure) => Report::of(Err(failure)),
        };
        // An empty report fails at its reader.
        report.to_json().unwrap_or_default()
    }

    /// `results` gets what an order for providers has done on each node.
    async fn carry_out(
        &self,
        by: &str,
        order: &Order,
        advice: &mut Vec<Action>,
        results: &mut Vec<(String, Result<String, String>)>,
    ) -> Result<Success, Failure> {
        order.check().and(check_text(by))?;
        if by.len() > MAX_BY {
            return Err(Failure::invalid("the operator's name has over 255 bytes"));
        }
        let is_for_members = matches!(
            order,
            Order::Invite { .. } | Order::Add { .. } | Order::Move { .. } | Order::Remove { .. }
        );
        if !is_for_members && !matches!(order, Order::Status | Order::BackupAlone { .. }) {
            self.begin_order().await?;
        }
        match order {
            Order::Status => return Ok(Success::Shown),
            Order::Invite { id } => return Ok(Success::Invited(self.invite(parse_id(id)?).await?)),
            Order::Add { id, address } => self.add(by, parse_id(id)?, parse_node(address)?).await?,
            Order::Move { id, address } => {
                let run = Run::new(by, parse_id(id)?, Some(parse_node(address)?));
                if self.reach_goal(Goal::Move, run).await?.is_unchecked {
                    advice.push(Action::new(UNCHECKED, None));
                }
            }
            Order::Remove { id, new_key, name, never_run } => {
                let (id, key) =
                    (parse_id(id)?, new_key.as_ref().map(Secret::unlock_key).transpose()?);
                let mut removal = key.as_ref().map_or_else(Removal::default, Removal::evict);
                if let Some(name) = name {
                    removal = removal.named(NodeId::new(name).map_err(Failure::invalid)?);
                }
                if *never_run {
                    removal = removal.never_run();
                }
                self.remove_with(by, id, removal, key.as_ref(), advice).await?;
            }
            Order::Rotate { new_key } => {
                self.apply(by, KeyIntent::rotate(&new_key.unlock_key()?)).await?
            }
            Order::Confirm { new_key } => {
                self.apply(by, KeyIntent::confirm(&new_key.unlock_key()?)).await?
            }
            Order::Withdraw { key } => {
                let intent = match SavedKey::find(key.expose()).map_err(Failure::invalid)? {
                    SavedKey::Unlock(key) | SavedKey::Both(key) => KeyIntent::withdraw(&key),
                    SavedKey::Recovery(key) => KeyIntent::withdraw(&key),
                };
                self.apply(by, intent).await?;
            }
            Order::Leak { new_key } => {
                let key = new_key.unlock_key()?;
                let is_repetition = self.has_key(&key);
                self.apply(by, KeyIntent::leak(&key)).await?;
                advice.extend(after_leak(is_repetition));
            }
            Order::EnrollRecovery { card, key } => {
                let card = RecoveryCard::from_saved(card.expose()).map_err(|error| {
                    Failure::invalid(format!("a recovery key's card was expected: {error}"))
                })?;
                self.apply(by, KeyIntent::enroll_recovery(&card, &key.unlock_key()?)).await?;
            }
            Order::DropRecovery { key } => {
                self.apply(by, KeyIntent::drop_recovery(&key.unlock_key()?)).await?
            }
            Order::DeclineRecovery => self.apply(by, KeyIntent::decline_recovery()).await?,
            Order::Enroll { provider } => {
                self.provide(by, Provision::Enroll(provider.clone()), None, advice, results)
                    .await?;
            }
            Order::Unenroll { provider, key } => {
                let (provision, key) = (Provision::Unenroll(provider.clone()), key.unlock_key()?);
                self.provide(by, provision, Some(&key), advice, results).await?;
            }
            Order::Check => self.provide(by, Provision::Check, None, advice, results).await?,
            Order::Backup { path } => {
                let info = self.backup(self.checked(path).await?).await?;
                let exposed =
                    "an exposed key opens this backup: back up again when no action is pending";
                advice.extend(info.exposed.then(|| Action::new(exposed, Some("backup PATH"))));
                advice.extend(other_files(&info.kept, &info.temporary));
                return Ok(self.saved(path, None, info.index));
            }
            Order::BackupAlone { path } => {
                let info = self.backup_alone(self.checked(path).await?).await?;
                advice.extend(other_files(&info.kept, &info.temporary));
                return Ok(self.saved(path, info.term, info.index));
            }
            Order::NextIncarnation => {
                let next = self.view().next_incarnation();
                self.propose(by, next.map_err(|error| ManagerError::from(io::Error::from(error)))?)
                    .await?;
            }
        }
        Ok(Success::Done)
    }

    /// Catches up, so that an order fails at once on a node that was removed, and a timeout names its cause.
    async fn begin_order(&self) -> Result<(), Failure> {
        self.barrier().await.map_err(|error| match error {
            ManagerError::Failed(why) if why.kind() == io::ErrorKind::PermissionDenied => {
                Failure::Refused(MemberRefusal::Removed.to_string())
            }
            error => error.into(),
        })
    }

    async fn apply(&self, by: &str, intent: KeyIntent) -> Result<(), Failure> {
        let mut has_begun = false;
        match self.shared.change_keys_noting(by, &intent, &mut has_begun).await {
            // The survey finds the payloads that do not open, whichever node re-seals them.
            Ok(_) => Ok(()),
            Err(error) if has_begun => Err(Failure::from(error).after_a_step()),
            Err(error) => Err(error.into()),
        }
    }

    async fn remove_with(
        &self,
        by: &str,
        id: C::NodeId,
        removal: Removal<'_>,
        key: Option<&UnlockKey>,
        advice: &mut Vec<Action>,
    ) -> Result<(), Failure> {
        let Some(key) = key else {
            self.remove(by, id.clone(), removal).await?;
            let text = format!(
                "stop node {id}, and erase its disk; if somebody may still read that, declare a leak"
            );
            advice.push(Action::new(text, Some("leak NEW_KEY")));
            return Ok(());
        };
        self.begin_order().await?;
        let is_repetition = self.has_key(key);
        self.remove(by, id, removal).await?;
        advice.extend(after_leak(is_repetition));
        Ok(())
    }

    fn has_key(&self, key: &UnlockKey) -> bool {
        self.view().lock_record().is_some_and(|it| it.is_for(key))
    }

    /// Checks the path of a backup. The operator does not know the node's working directory.
    async fn checked<'a>(&self, path: &'a Path) -> Result<&'a Path, Failure> {
        let dir = path.parent().filter(|_| path.is_absolute() && path.to_str().is_some());
        let dir = dir
            .ok_or_else(|| Failure::invalid("the backup's path must be absolute, and UTF-8"))?
            .to_owned();
        if !self.run(move |_| dir.is_dir()).await.map_err(ManagerError::from)? {
            return Err(Failure::invalid(
                "the backup's directory does not exist on this node's machine",
            ));
        }
        Ok(path)
    }

    fn saved(&self, path: &Path, term: Option<u64>, index: u64) -> Success {
        let node = self.raft().node_id().to_string();
        Success::Saved(SavedBackup { node, path: path.to_owned(), term, index })
    }
}

/// Returns the advice for a leak that has succeeded. With a key that was in use before, it was a repetition.
fn after_leak(is_repetition: bool) -> impl Iterator<Item = Action> {
    let nothing_new = "this order has repeated the last leak, and has declared nothing new: for a further leak, make \
                       another new key";
    let next = "keep the old unlock key, for the nodes that are down and for earlier backups; when no action is \
                pending, change the secrets that an attacker could read, and make a new backup";
    is_repetition
        .then_some(nothing_new)
        .into_iter()
        .chain([next])
        .map(|text| Action::new(text, None))
}

fn other_files(kept: &[PathBuf], temporary: &[PathBuf]) -> Vec<Action> {
    let kept = kept.iter().map(|it| {
        (it, "is an earlier backup that may hold something else: delete it if you do not need it")
    });
    let temporary = temporary
        .iter()
        .map(|it| (it, "is left from another backup: delete it when no backup runs"));
    kept.chain(temporary)
        .map(|(path, what)| Action::new(format!("{} {what}", path.display()), None))
        .collect()
}

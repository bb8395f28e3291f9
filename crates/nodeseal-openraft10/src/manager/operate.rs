//! Carrying out an operator's order.

use std::io;
use std::path::{Path, PathBuf};

use nodeseal::UnlockKey;
use nodeseal::cluster::{KeyIntent, KeyRefusal};
use nodeseal::id::NodeId;
use nodeseal::key::{RecoveryCard, SavedKey};
use nodeseal::secret::SecretBytes;
use nodeseal_raft::manager::ManagerError;
use openraft::storage::RaftStateMachine;

use super::{ClusterTypes, Forward, Manager, Removal};
use crate::MemberError;
use crate::order::{
    Action, Failure, Order, Report, SavedBackup, Secret, Success, check_text, parse_id, parse_node,
};
use crate::peer::Provision;

/// The most bytes of an operator's name, as for every requester.
const MAX_BY: usize = 255;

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
        match order {
            Order::Status => return Ok(Success::Shown),
            Order::Invite { id } => return Ok(Success::Invited(self.invite(parse_id(id)?).await?)),
            Order::Add { id, address } => self.add(by, parse_id(id)?, parse_node(address)?).await?,
            Order::Move { id, address } => {
                self.move_to(parse_id(id)?, parse_node(address)?).await?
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
                advice.extend(self.repetition(&key).await?);
                let declared = self.apply(by, KeyIntent::leak(&key)).await;
                self.finish_leak(by, &key, declared, advice).await?;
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
                let info =
                    self.backup(self.checked(path).await?).await.map_err(with_order_names)?;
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
                self.barrier().await?;
                let next = self.view().next_incarnation();
                self.propose(by, next.map_err(|error| ManagerError::from(io::Error::from(error)))?)
                    .await?;
            }
        }
        Ok(Success::Done)
    }

    async fn apply(&self, by: &str, intent: KeyIntent) -> Result<(), ManagerError> {
        // The survey finds the payloads that do not open, whichever node re-seals them.
        Box::pin(self.change_keys(by, &intent)).await.map(drop)
    }

    async fn remove_with(
        &self,
        by: &str,
        id: C::NodeId,
        removal: Removal<'_>,
        key: Option<&UnlockKey>,
        advice: &mut Vec<Action>,
    ) -> Result<(), Failure> {
        if let Some(key) = key {
            advice.extend(self.repetition(key).await?);
        }
        let removed = Box::pin(self.remove(by, id.clone(), removal)).await.map(drop);
        let Some(key) = key else {
            removed?;
            let text = format!(
                "stop node {id}, and erase its disk; if somebody may still read that, declare a leak"
            );
            advice.push(Action::new(text, Some("leak NEW_KEY")));
            return Ok(());
        };
        let declared = match removed {
            // An eviction deletes the node's record last, so one that is left shows that this is no repetition.
            Err(MemberError::Unfinished(error)) if !self.has_record(&id) => Err(error),
            removed => Ok(removed?),
        };
        self.finish_leak(by, key, declared, advice).await
    }

    /// Returns the advice for a leak whose key is in use already. That order succeeds if it is a repetition.
    async fn repetition(&self, key: &UnlockKey) -> Result<Option<Action>, ManagerError> {
        self.barrier().await?;
        let text = "this key was in use before this order, so no further leak is declared; for that, make another new key";
        let is_in_use = self.view().lock_record().is_some_and(|it| it.is_for(key));
        Ok(is_in_use.then(|| Action::new(text, None)))
    }

    /// Removes the recovery key, which still opens the nodes after the leak that was `declared` with `key`.
    async fn finish_leak(
        &self,
        by: &str,
        key: &UnlockKey,
        declared: Result<(), ManagerError>,
        advice: &mut Vec<Action>,
    ) -> Result<(), Failure> {
        let record = self.view().lock_record().cloned();
        // One record follows the leak's, and it has added no key: it has removed the recovery key.
        let is_repeated = record.as_ref().is_some_and(|it| {
            it.leaked() != 0
                && it.version() == it.leaked() + 1
                && it.is_for(key)
                && !it.has_pending()
                && !it.has_recovery()
        });
        match declared {
            Err(ManagerError::Keys(KeyRefusal::KeyInUse)) if is_repeated => {}
            declared => declared?,
        }
        self.apply(by, KeyIntent::drop_recovery(key)).await?;
        let text = "keep the old unlock key, for the nodes that are down and for earlier backups; when no action is \
                    pending, change the secrets that an attacker could read, and make a new backup";
        advice.push(Action::new(text, None));
        Ok(())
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

/// The errors of `backup` name a call, where the operator needs an order.
fn with_order_names(error: ManagerError) -> Failure {
    match error.into() {
        Failure::Unfinished(why) => {
            Failure::Unfinished(why.replace("`backup_alone`", "`backup-alone`"))
        }
        failure => failure,
    }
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

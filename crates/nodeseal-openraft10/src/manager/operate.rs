//! Carrying out an operator's order.

use std::future::poll_fn;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::Poll;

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
    Action, Failure, Order, Report, Secret, Success, check_text, parse_id, parse_node,
};
use crate::peer::Provision;

/// The most bytes of an operator's name, as for every requester.
const MAX_BY: usize = 255;
const UNCHECKED: &str = "the check for a second copy was skipped, because a node runs version 0.3: make sure that no \
     other process runs as this member, and erase its old directory";

/// One order's operator, and what the order has done so far.
pub(super) struct Course<'a> {
    pub(super) by: &'a str,
    /// The order has sent a change, so it is no longer dropped or refused.
    pub(super) has_begun: &'a AtomicBool,
    pub(super) advice: Vec<Action>,
    /// What an order for providers has done on each node.
    pub(super) results: Vec<(String, Result<String, String>)>,
}

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Carries out an operator's order, on any node. `by` names the operator for the audit files, in up to 255 bytes.
    ///
    /// **Whoever can send an order controls the cluster**, so pass only those of authenticated operators. No unlock key leaves
    /// this node. If you drop the future, repeating the order finishes it. [`Manager::operate_while`] ends an order only where
    /// that is safe.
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
        self.operate_while(by, order, || true).await
    }

    /// Like [`Manager::operate`], for an operator who may leave, as by closing a connection.
    ///
    /// Once `is_awaited` returns `false`, the order is dropped, unless it has sent its first change. So an order that has hung
    /// without a majority, or on a frozen node, does not run long after it was canceled. After that change, the order runs to its
    /// end or its deadline, so that no eviction is left without its leak. **So await this future to its end.**
    ///
    /// `is_awaited` is called each time before the order continues. It must not block.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft10::{order::*, *};
    /// # async fn serve<C, F, S>(manager: Manager<C, F, S>, order: Order, is_open: fn() -> bool) -> Report
    /// # where C: ClusterTypes, F: Forward<C>, S: openraft::storage::RaftStateMachine<C> {
    /// manager.operate_while("alice", order, || is_open()).await // `is_open` looks at the operator's connection
    /// # }
    /// ```
    pub async fn operate_while(
        &self,
        by: &str,
        order: Order,
        is_awaited: impl Fn() -> bool,
    ) -> Report {
        let has_begun = &AtomicBool::new(false);
        let mut course = Course { by, has_begun, advice: Vec::new(), results: Vec::new() };
        // Boxed, or a caller's future would come close to the compiler's recursion limit.
        let mut work = Box::pin(self.carry_out(&order, &mut course));
        // An order sends nothing between two polls, so no change follows a departure that this could have seen.
        let outcome = poll_fn(|context| match has_begun.load(SeqCst) || is_awaited() {
            true => work.as_mut().poll(context),
            false => Poll::Ready(Err(Failure::Refused("the operator has left".to_owned()))),
        });
        let mut report = Report::of(outcome.await);
        drop(work);
        report.advice = course.advice;
        let is_own =
            |id: &str| parse_id(id).is_ok_and(|id: C::NodeId| id == *self.raft().node_id());
        match (&order, &report.outcome) {
            _ if !is_awaited() => return report,
            (_, Err(Failure::Invalid(_)) | Ok(Success::Invited(_))) => return report,
            // The others no longer answer this node.
            (Order::Remove { id, .. }, Ok(_)) if is_own(id) => return report,
            (_, Ok(Success::Done) | Err(Failure::Missing(_))) => {
                Box::pin(self.await_followers()).await
            }
            _ => {}
        }
        Box::pin(self.survey(&mut report)).await;
        for (id, result) in course.results {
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

    async fn carry_out(&self, order: &Order, course: &mut Course<'_>) -> Result<Success, Failure> {
        let (by, has_begun) = (course.by, course.has_begun);
        order.check().and(check_text(by))?;
        if by.len() > MAX_BY {
            return Err(Failure::invalid("the operator's name has over 255 bytes"));
        }
        let is_for_members = matches!(
            order,
            Order::Invite { .. } | Order::Add { .. } | Order::Move { .. } | Order::Remove { .. }
        );
        let is_local =
            matches!(order, Order::Status | Order::BackupAlone { .. } | Order::Attach { .. });
        if !is_for_members && !is_local {
            self.begin_order().await?;
        }
        match order {
            Order::Status => return Ok(Success::Shown),
            Order::Invite { id } => {
                return Ok(Success::Invited(self.invite_for(by, parse_id(id)?).await?));
            }
            Order::Add { id, address } => {
                let run = Run::new(by, parse_id(id)?, Some(parse_node(address)?), has_begun);
                self.reach_goal(Goal::Add, run).await?;
            }
            Order::Move { id, address } => {
                let run = Run::new(by, parse_id(id)?, Some(parse_node(address)?), has_begun);
                if self.reach_goal(Goal::Move, run).await?.is_unchecked {
                    course.advice.push(Action::new(UNCHECKED, None));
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
                self.remove_with(id, removal, key.as_ref(), course).await?;
            }
            Order::Rotate { new_key } => {
                self.apply(course, KeyIntent::rotate(&new_key.unlock_key()?)).await?
            }
            Order::Confirm { new_key } => {
                self.apply(course, KeyIntent::confirm(&new_key.unlock_key()?)).await?
            }
            Order::Withdraw { key } => {
                let intent = match SavedKey::find(key.expose()).map_err(Failure::invalid)? {
                    SavedKey::Unlock(key) => KeyIntent::withdraw(&key),
                    SavedKey::Both(key, _) if self.has_key(&key) => KeyIntent::withdraw(&key),
                    SavedKey::Recovery(key) | SavedKey::Both(_, key) => KeyIntent::withdraw(&key),
                };
                self.apply(course, intent).await?;
            }
            Order::Leak { new_key } => {
                let key = new_key.unlock_key()?;
                let is_repetition = self.has_key(&key);
                self.apply(course, KeyIntent::leak(&key)).await?;
                course.advice.extend(after_leak(is_repetition));
            }
            Order::EnrollRecovery { card, key } => {
                let card = RecoveryCard::from_saved(card.expose()).map_err(|error| {
                    Failure::invalid(format!("a recovery key's card was expected: {error}"))
                })?;
                self.apply(course, KeyIntent::enroll_recovery(&card, &key.unlock_key()?)).await?;
            }
            Order::DropRecovery { key } => {
                self.apply(course, KeyIntent::drop_recovery(&key.unlock_key()?)).await?
            }
            Order::DeclineRecovery => self.apply(course, KeyIntent::decline_recovery()).await?,
            Order::Enroll { provider } => {
                self.provide(Provision::Enroll(provider.clone()), None, course).await?;
            }
            Order::Unenroll { provider, key } => {
                let (provision, key) = (Provision::Unenroll(provider.clone()), key.unlock_key()?);
                self.provide(provision, Some(&key), course).await?;
            }
            Order::Check => self.provide(Provision::Check, None, course).await?,
            Order::Attach { name, file } => {
                course.advice.push(self.attach(by, (name, file), has_begun).await?)
            }
            Order::Backup { path } => return self.save_backup(path, course).await,
            Order::BackupAlone { path } => return self.save_backup_alone(path, course).await,
            Order::NextIncarnation => {
                let next = self.view().next_incarnation();
                let next = next.map_err(|error| ManagerError::from(io::Error::from(error)))?;
                has_begun.store(true, SeqCst);
                self.propose(by, next).await?;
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

    /// Names the operator in this node's audit file, before an order hands out secrets or access.
    pub(super) async fn record_order(&self, by: &str, order: String) -> Result<(), ManagerError> {
        let by = by.to_owned();
        let recorded = self.run(move |replica| replica.record_order(&by, &order)).await?;
        let failed = |error| {
            io::Error::other(format!("the audit file has not recorded this order: {error}"))
        };
        Ok(recorded.map_err(failed)?)
    }

    async fn apply(&self, course: &Course<'_>, intent: KeyIntent) -> Result<(), Failure> {
        match self.shared.change_keys_noting(course.by, &intent, course.has_begun).await {
            // The survey finds the payloads that do not open, whichever node re-seals them.
            Ok(_) => Ok(()),
            Err(error) if course.has_begun.load(SeqCst) => Err(Failure::from(error).after_a_step()),
            Err(error) => Err(error.into()),
        }
    }

    async fn remove_with(
        &self,
        id: C::NodeId,
        removal: Removal<'_>,
        key: Option<&UnlockKey>,
        Course { by, has_begun, advice, .. }: &mut Course<'_>,
    ) -> Result<(), Failure> {
        let Some(key) = key else {
            self.remove_noting(by, id.clone(), removal, has_begun).await?;
            let text = format!(
                "stop node {id}, and erase its disk; if somebody may still read that, declare a leak"
            );
            advice.push(Action::new(text, Some("leak NEW_KEY")));
            return Ok(());
        };
        self.begin_order().await?;
        let is_repetition = self.has_key(key);
        self.remove_noting(by, id, removal, has_begun).await?;
        advice.extend(after_leak(is_repetition));
        Ok(())
    }

    fn has_key(&self, key: &UnlockKey) -> bool {
        self.view().lock_record().is_some_and(|it| it.is_for(key))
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

//! The orders for providers, which each node carries out on its own key file.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use futures_util::future::join_all;
use nodeseal::UnlockKey;
use nodeseal::cluster::KeyRefusal;
use nodeseal_raft::manager::{Consensus, ManagerError};
use openraft::LogIdOptionExt;
use openraft::storage::RaftStateMachine;

use super::operate::Course;
use super::{ClusterTypes, Forward, Manager};
use crate::order::{Action, Failure};
use crate::peer::{Answer, Member, PeerRequest, Provided, ProviderOrder, Provision};

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Lets all members do `provision`, and puts what each has done into `results`. `key` must be the current unlock key.
    /// This node must have caught up, or it would miss a member, or take an old key.
    pub(super) async fn provide(
        &self,
        provision: Provision,
        key: Option<&UnlockKey>,
        Course { by, has_begun, advice, results }: &mut Course<'_>,
    ) -> Result<(), Failure> {
        self.client().map_err(|error| Failure::Refused(error.to_string()))?;
        let index = self.metrics().last_applied.index().unwrap_or(0);
        let view = self.view();
        let record = view.lock_record();
        if key.is_some_and(|key| !record.is_some_and(|it| it.is_for(key))) {
            let why = format!("{}: pass the cluster's current unlock key", KeyRefusal::WrongKey);
            return Err(Failure::Refused(why));
        }
        let lock_version = record.map_or(0, |it| it.version());
        let order = ProviderOrder { by: (*by).to_owned(), provision, index, lock_version };
        let members = self.all_members();
        has_begun.store(true, SeqCst);
        let done = join_all(members.iter().map(|to| self.provide_on(to.clone(), &order))).await;
        if let Provision::Unenroll(name) = &order.provision {
            // During a leak, an earlier attempt may have removed an exposed slot, and lost its report.
            let is_late =
                view.has_open_leak() || done.iter().any(|it| matches!(it, Ok(Provided::Exposed)));
            let text = if is_late {
                "if the provider has leaked, declare the leak again with another new key, because its slots have opened the \
                 keys of the last one"
            } else {
                "if the provider has leaked, declare a leak"
            };
            advice.push(Action::new(text, Some("leak NEW_KEY")));
            if done.iter().all(|it| matches!(it, Ok(Provided::Unknown))) {
                let why = format!(
                    "no node has a provider named {name}: it is misspelled, or was removed before"
                );
                return Err(Failure::Refused(why));
            }
        }
        for ((id, _), done) in members.into_iter().zip(done) {
            let done = done.map(|it| describe(&order.provision, it).to_owned());
            results.push((id.to_string(), done.map_err(|error| error.to_string())));
        }
        let missing =
            Vec::from_iter(results.iter().filter(|(_, it)| it.is_err()).map(|(id, _)| id.clone()));
        if missing.is_empty() { Ok(()) } else { Err(Failure::Missing(missing)) }
    }

    async fn provide_on(&self, to: Member<C>, order: &ProviderOrder) -> io::Result<Provided> {
        let done = async {
            if to.0 == *self.raft().node_id() {
                return self.provide_here(order.clone()).await;
            }
            // At most once, or a repeated request could bring back a slot that was removed since.
            let (request, is_sent) = (PeerRequest::Provide(order.clone()), AtomicBool::new(false));
            match self.send(to, &request, &[], Some(&is_sent)).await? {
                Answer::Provided(done) => Ok(done),
                other => Err(other.into_error().into()),
            }
        };
        let done = Box::pin(done);
        let in_time = self.shared.in_time(async { Ok::<_, ManagerError>(done.await) }).await;
        in_time.map_err(|_| {
            io::Error::new(io::ErrorKind::TimedOut, "the node has not finished in time")
        })?
    }

    pub(super) async fn provide_here(&self, order: ProviderOrder) -> io::Result<Provided> {
        let ProviderOrder { by, provision, index, lock_version } = order;
        let dir =
            self.peers.dir.clone().ok_or_else(|| io::Error::other("the node has no `NodeDir`"))?;
        self.shared.engine().applied(index).await?;
        if self.view().lock_record().map_or(0, |it| it.version()) != lock_version {
            return Err(io::Error::other("the cluster's keys have changed meanwhile"));
        }
        // A slot from before the latest leak would be exposed at once.
        if self.run(|it| it.keyring().lock_record().version()).await? < lock_version {
            Box::pin(self.maintain()).await.map_err(io::Error::other)?;
        }
        let slots = self.run(|it| it.keyring().status().slots).await?;
        match provision {
            Provision::Enroll(name) => {
                let unknown =
                    || io::Error::other("the node's program has no provider of this name");
                if dir.find_provider(&name).ok_or_else(unknown)?.depends_on_boot() {
                    let why = "this provider depends on the boot, so a slot from now could fail at the next one: let \
                               the node's program enroll it at its start";
                    return Err(io::Error::other(why));
                }
                let enrolled = self.run(move |replica| {
                    replica.note_enrollment(&by, &name)?;
                    dir.enroll(replica.keyring(), &name).map_err(io::Error::other)
                });
                enrolled.await?.map(|()| Provided::Done)
            }
            Provision::Unenroll(name) => {
                let found = match slots.iter().find(|it| it.provider.as_ref() == Some(&name)) {
                    Some(slot) if slot.exposed => Provided::Exposed,
                    Some(_) => Provided::Done,
                    None if dir.find_provider(&name).is_some() => Provided::NoSlot,
                    None => Provided::Unknown,
                };
                self.shared.replica().unenroll(by, name, lock_version).await.map(|()| found)
            }
            Provision::Check => {
                let has_slot = slots
                    .iter()
                    .filter_map(|it| it.provider.as_deref())
                    .any(|it| dir.find_provider(it).is_some());
                if !self.run(move |replica| dir.check(replica.keyring())).await? {
                    let why = "a provider has not passed, as the node's problems say: keep the provider's old key";
                    return Err(io::Error::other(why));
                }
                Ok(if has_slot { Provided::Done } else { Provided::NoSlot })
            }
        }
    }
}

const fn describe(provision: &Provision, done: Provided) -> &'static str {
    match (provision, done) {
        (Provision::Enroll(_), _) => "the provider is enrolled",
        (Provision::Unenroll(_), Provided::Done) => "the slot is removed",
        (Provision::Unenroll(_), Provided::Exposed) => "the slot is removed, but only after a leak",
        (Provision::Unenroll(_), _) => "the node has no slot for this provider",
        (Provision::Check, Provided::Done) => "its providers have passed",
        (Provision::Check, _) => "the node has no provider to test",
    }
}

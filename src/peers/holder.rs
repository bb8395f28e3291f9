//! The manager that stores other managers' shares and answers their requests.

use core::fmt;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::asking::PSK_ID;
use super::held::{Held, Refusal, Share};
use super::message::{Ask, Message, Reply};
use crate::audit::{Action, Event, Sink};
use crate::crypto::hpke::{Psk, Sender};
use crate::crypto::{TAG_LEN, xwing};
use crate::error::Result;
use crate::id::NodeId;
use crate::key::{Protection, psk};
use crate::keyring::{Keyring, PEER_SHARES, are_same};
use crate::secret::{GuardedBytes, SecretBytes};
use crate::time::Time;

/// The status of a requesting node, as the answering manager knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// The node is a manager: this one leads with a confirmed majority, or heard from the leader within an election
    /// timeout.
    Manager,
    /// The node was a manager when this one last heard from a leader. An operator has to [approve](Holder::approve) it.
    Unsure,
    /// The node is not a manager, and gets nothing.
    Stranger,
}

/// The answer to a message of another manager.
#[derive(Debug)]
#[non_exhaustive]
pub struct Answer {
    /// The message to send back.
    pub message: Vec<u8>,
    /// `true` if the node was given its share more than once since it last ran. Either it crashed soon after a start,
    /// or somebody started a copy of its disk: alert an operator.
    pub alarm: bool,
}

/// A result, or the reason why there is none, for the manager that asks.
type Answered<T> = Result<T, String>;

/// The shares that a manager holds for others. They are stored in its own key file, as an attachment, which is removed
/// as soon as it is exposed.
///
/// Each release of a share is reported to the audit sink and counted before it happens. The first three requests of a
/// generation need no operator.
///
/// # Examples
///
/// ```
/// use nodeseal::id::NodeId;
/// use nodeseal::peers::{Holder, Standing};
///
/// # fn standing_in_cluster(_: &NodeId) -> Standing { Standing::Stranger }
/// // In the server. `from` is `None` unless the connection authenticated a current manager.
/// fn serve(holder: &Holder, from: Option<&NodeId>, message: &[u8]) -> Vec<u8> {
///     let answer = holder.answer(from, message, standing_in_cluster);
///     if answer.alarm {
///         eprintln!("peer unlock needs an operator's attention");
///     }
///     answer.message
/// }
/// ```
pub struct Holder {
    keyring: Keyring,
    audit: Arc<dyn Sink>,
    approved: Mutex<BTreeSet<NodeId>>,
}

impl Holder {
    /// Creates a holder that keeps its shares in the given key file.
    #[must_use]
    pub fn new(keyring: &Keyring, audit: Arc<dyn Sink>) -> Self {
        Self { keyring: keyring.clone(), audit, approved: Mutex::default() }
    }

    /// Answers a message. `from` is the sender, if the connection authenticated it and it is known to be a current
    /// manager. A locked manager cannot authenticate that way, so its request carries its own authentication.
    /// `standing` is called for such a node and may take a moment. It is not called for a manager that tests its own
    /// shares.
    #[must_use]
    pub fn answer(
        &self,
        from: Option<&NodeId>,
        message: &[u8],
        standing: impl FnOnce(&NodeId) -> Standing,
    ) -> Answer {
        let answered = match (Message::decode(message), from) {
            (Ok(Message::Ask(ask)), _) => self.release(&ask, standing),
            (Ok(Message::Test(ask)), Some(from)) if *from == ask.question.node => self.test(&ask),
            (Ok(message), Some(from)) => self.take(from, &message).map(|reply| (reply, false)),
            (Ok(_), None) => Err("only a manager may give shares".to_owned()),
            (Err(error), _) => Err(error.to_string()),
        };
        let (reply, alarm) = answered.unwrap_or_else(|why| (Reply::Refused(why), false));
        Answer { message: reply.encode(), alarm }
    }

    /// Approves a node's next request, regardless of the number of earlier ones and even if no leader is known. First
    /// make sure that the node itself is restarting, and not a copy of its disk.
    pub fn approve(&self, node: &NodeId) {
        self.approved().insert(node.clone());
    }

    /// Forgets the shares of nodes that are no longer managers. Call it whenever the managers have changed.
    ///
    /// # Errors
    ///
    /// Fails like [`Keyring::attach`].
    pub fn tidy(&self, is_manager: impl Fn(&NodeId) -> bool) -> Result<()> {
        self.change(|held| {
            held.keep(&is_manager);
            Ok(())
        })
        .map(drop)
    }

    fn approved(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.approved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the shares in the key file, or returns the reason why `change` refuses. It is asked again if something
    /// else came in between, such as a leak that ended all of them.
    fn change<T>(&self, change: impl Fn(&mut Held) -> Answered<T>) -> Result<Answered<T>> {
        loop {
            let before = self.keyring.attachment(PEER_SHARES);
            before.as_deref().map(GuardedBytes::check).transpose()?;
            let held = before.as_ref().map(|bytes| Held::decode(bytes.expose()));
            let mut held = held.transpose()?.unwrap_or_default();
            let done = match change(&mut held) {
                Ok(done) => done,
                refused => return Ok(refused),
            };
            let after = (!held.is_empty()).then(|| held.encode());
            let (before, after) = (before.as_deref().map(GuardedBytes::expose), after.as_ref());
            let after = after.map(SecretBytes::expose);
            if are_same(before, after) {
                return Ok(Ok(done));
            }
            // Others' keys are not stored unencrypted.
            if !matches!(self.keyring.status().protection, Protection::Locked | Protection::Locking)
            {
                return Ok(Err("its key file is not locked".to_owned()));
            }
            if self.keyring.swap_attachment(PEER_SHARES, before, after)? {
                return Ok(Ok(done));
            }
        }
    }

    fn take(&self, from: &NodeId, message: &Message) -> Answered<Reply> {
        let taken = self.change(|held| match message {
            Message::Offer { file, current, generation, share, auth } => {
                let generations = (*current, *generation);
                let taken = held.offer(from, *file, generations, share, auth);
                taken.map(|()| Reply::Done(0)).map_err(why)
            }
            Message::Confirm { file, generation } => Ok(held.confirm(from, *file, *generation)),
            Message::Ask(_) | Message::Test(_) => Err(why(Refusal::NoShare)),
        });
        self.approved().remove(from);
        taken.unwrap_or_else(|error| Err(error.to_string()))
    }

    fn test(&self, ask: &Ask) -> Answered<(Reply, bool)> {
        let tested = self.change(|held| held.test(ask).map(Arc::clone).map_err(why));
        let share = tested.unwrap_or_else(|error| Err(error.to_string()))?;
        seal(ask, &share).map(|reply| (reply, false)).map_err(|error| error.to_string())
    }

    fn release(
        &self,
        ask: &Ask,
        standing: impl FnOnce(&NodeId) -> Standing,
    ) -> Answered<(Reply, bool)> {
        let node = &ask.question.node;
        // Before anything is done for a stranger.
        let checked = self.change(|held| held.check(ask).map(drop).map_err(why));
        checked.unwrap_or_else(|error| Err(error.to_string()))?;
        let is_current = match standing(node) {
            Standing::Manager => true,
            Standing::Unsure => false,
            Standing::Stranger => return Err(why(Refusal::NotManager)),
        };
        // Held until the approval is used up, so that it admits one question only.
        let mut approved = self.approved();
        let is_approved = approved.contains(node);
        let released = self.change(|held| {
            let release = held.release(ask, is_current, is_approved).map_err(why)?;
            if release.number != 0 {
                self.report(node, release.number).map_err(|error| error.to_string())?;
            }
            Ok(release)
        });
        let release = released.unwrap_or_else(|error| Err(error.to_string()))?;
        if release.number != 0 {
            approved.remove(node);
        }
        drop(approved);
        let reply = seal(ask, &release.share).map_err(|error| error.to_string())?;
        Ok((reply, release.number > 1))
    }

    fn report(&self, node: &NodeId, number: usize) -> Result<()> {
        let mut event = Event::new(Action::ShareGiven, Time::now());
        event.by = self.keyring.identity().node().to_owned();
        event.node = Some(node.clone());
        event.detail = (number > 1).then(|| {
            format!("answer {number} since the node last ran: it crashed, or its disk was copied")
        });
        self.audit.record(&event)
    }
}

fn seal(ask: &Ask, share: &Share) -> Result<Reply> {
    let psk = psk(&share.auth);
    let psk = Psk { key: &psk, id: PSK_ID };
    xwing::check(&ask.question.public)?;
    let (sent, mut sender) = Sender::new(&ask.question.public, psk, &ask.question.info())?;
    let mut sealed = SecretBytes::with_capacity(sent.len() + 32 + TAG_LEN);
    sealed.extend_from_slice(&*sent);
    sealed.extend_from_slice(share.share.expose());
    sealed.resize(sent.len() + 32 + TAG_LEN);
    sender.seal(&[], sealed.expose_mut().get_mut(sent.len()..).unwrap_or_default())?;
    Ok(Reply::Share(sealed))
}

fn why(refusal: Refusal) -> String {
    match refusal {
        Refusal::NotManager => "the node is not a manager of the cluster",
        Refusal::NoShare => "it has no share for this key file",
        Refusal::Older => {
            "the key file is older than the one that it has a share for: it was rolled back"
        }
        Refusal::Ask => "an operator has to approve it there",
    }
    .to_owned()
}

impl fmt::Debug for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Holder").field("node", self.keyring.identity()).finish_non_exhaustive()
    }
}

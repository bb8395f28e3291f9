//! A manager that gives its shares away, and asks for them after a restart.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use subtle::ConstantTimeEq;

use super::blob::{Blob, ShareHolder, confirm};
use super::message::{FileId, Message, Question, Reply};
use super::{Link, Peer};
use crate::crypto::hpke::{Psk, Receiver as Opener};
use crate::crypto::xwing::SHARE_LEN;
use crate::crypto::{random, shamir, verdict, xwing};
use crate::error::{Error, Result};
use crate::id::NodeId;
use crate::key::psk;
use crate::keyring::{Provider, WayError};
use crate::secret::{KEY_LEN, SecretBytes, SecretKey};

/// Names the pre-shared key.
pub(super) const PSK_ID: &[u8] = b"peer";

/// The other managers, as the provider of a slot.
pub(super) struct Asking {
    pub(super) node: NodeId,
    /// Opens the answers. Drawn for this process, so that nothing recorded opens later.
    pub(super) key: SecretKey,
    pub(super) link: Arc<dyn Link>,
    /// `None` while the key file is locked.
    pub(super) offers: Option<Offers>,
}

/// The parameters of a new slot.
pub(super) struct Offers {
    pub(super) file: FileId,
    /// The generation in the key file now, or 0.
    pub(super) current: u64,
    pub(super) generation: u64,
    pub(super) threshold: u8,
    pub(super) peers: Vec<Peer>,
    /// Time to wait for peers that do not answer. The others' shares count without them.
    pub(super) patience: Duration,
}

impl Provider for Asking {
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        let Some(offers) = &self.offers else {
            return Err(WayError::Refused(
                "new shares are created once the node is running".to_owned(),
            ));
        };
        let Offers { file, current, generation, threshold, ref peers, patience } = *offers;
        let count = u8::try_from(peers.len()).unwrap_or(u8::MAX);
        let shares = shamir::split(secret, threshold, count)?;
        let holders = peers.iter().zip(&shares).zip(1..).map(|((peer, share), number)| {
            ShareHolder { peer: peer.clone(), number, confirm: confirm(share) }
        });
        let (holders, r) = (holders.collect(), random::array()?);
        let mut blob = Blob { generation, threshold: threshold.into(), r, holders };
        let offers = peers.iter().zip(shares).map(|(peer, share)| {
            let auth = blob.auth(context, peer);
            (peer.clone(), Message::Offer { file, current, generation, share, auth }.encode())
        });
        let mut taken = vec![false; peers.len()];
        let mut failed = Failed::default();
        let until = Instant::now() + patience;
        let answers = ask_all(&self.link, offers);
        while let Ok((at, reply)) = answers.recv_timeout(left(until)) {
            match reply {
                Ok(Reply::Done(_)) => taken[at] = true,
                Ok(_) => failed.note(at, WayError::Wrong),
                Err(error) => failed.note(at, error),
            }
        }
        let mut taken = taken.into_iter();
        blob.holders.retain(|_| taken.next() == Some(true));
        let enough = blob.holders.len() >= usize::from(threshold);
        if enough { Ok(blob.encode()) } else { Err(failed.reason()) }
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        let blob = Blob::decode(blob)?;
        let public = *xwing::public(&self.key);
        let asked: Vec<_> = blob
            .holders
            .iter()
            .map(|holder| {
                let auth = blob.auth(context, &holder.peer);
                let (node, generation) = (self.node.clone(), blob.generation);
                let question = Question { node, generation, public };
                (question.info(), question.ask(&auth), auth)
            })
            .collect();
        let (mut opens, mut questions) = (Vec::new(), Vec::new());
        let message = if self.offers.is_some() { Message::Test } else { Message::Ask };
        for (holder, (info, ask, auth)) in blob.holders.iter().zip(asked) {
            opens.push((info, auth));
            questions.push((holder.peer.clone(), message(Arc::new(ask)).encode()));
        }
        let needed = usize::try_from(blob.threshold).unwrap_or(usize::MAX);
        let mut shares: Vec<(u8, SecretKey)> = Vec::new();
        let mut failed = Failed::default();
        for (at, reply) in ask_all(&self.link, questions.into_iter()) {
            let (holder, (info, auth)) = (&blob.holders[at], &opens[at]);
            match reply.and_then(|reply| open(reply, &self.key, auth, info, holder)) {
                Ok(share) => shares.push((u8::try_from(holder.number).unwrap_or_default(), share)),
                Err(error) => failed.note(at, error),
            }
            if shares.len() == needed {
                let shares: Vec<_> = shares.iter().map(|(at, share)| (*at, share)).collect();
                return Ok(shamir::combine(&shares));
            }
        }
        Err(failed.reason())
    }
}

/// Opens the share in an answer.
fn open(
    reply: Reply,
    key: &SecretKey,
    auth: &SecretKey,
    info: &[u8],
    holder: &ShareHolder,
) -> Result<SecretKey, WayError> {
    let Reply::Share(mut sealed) = reply else { return Err(WayError::Wrong) };
    let short = || Error::corrupted("the answer of a manager is too short");
    let (sent, sealed) =
        sealed.expose_mut().split_first_chunk_mut::<SHARE_LEN>().ok_or_else(short)?;
    let psk = psk(auth);
    let mut opener = Opener::new(key, sent, Psk { key: &psk, id: PSK_ID }, info)?;
    let opened: &[u8; KEY_LEN] = opener
        .open(&[], sealed)
        .ok()
        .and_then(|opened| (&*opened).try_into().ok())
        .ok_or(WayError::Wrong)?;
    let share = SecretKey::init(|share| share.copy_from_slice(opened));
    let right = verdict::public(confirm(&share).ct_eq(&holder.confirm).into());
    if right { Ok(share) } else { Err(WayError::Wrong) }
}

/// The reason to report if several managers failed: that of the first one which answered, or else of the first one.
#[derive(Default)]
struct Failed(Option<(bool, usize, WayError)>);

impl Failed {
    fn note(&mut self, at: usize, error: WayError) {
        let is_silent = !matches!(error, WayError::Refused(_) | WayError::Wrong);
        if self.0.as_ref().is_none_or(|(silent, first, _)| (is_silent, at) < (*silent, *first)) {
            self.0 = Some((is_silent, at, error));
        }
    }

    fn reason(self) -> WayError {
        let gone = || WayError::Gone("too few managers answered".to_owned());
        self.0.map_or_else(gone, |(.., error)| error)
    }
}

/// Sends each peer its message, all at the same time. Returns the answers as they come, with the numbers of the peers.
fn ask_all(
    link: &Arc<dyn Link>,
    messages: impl Iterator<Item = (Peer, SecretBytes)>,
) -> Receiver<(usize, Result<Reply, WayError>)> {
    let (answers, receiver) = mpsc::channel();
    for (at, (peer, message)) in messages.enumerate() {
        let (link, asker) = (Arc::clone(link), answers.clone());
        let ask = move || {
            let answer = link.ask(&peer, message.expose());
            let reply = answer.and_then(|answer| match Reply::decode(&answer)? {
                Reply::Refused(why) => Err(WayError::Refused(format!("{}: {why}", peer.node))),
                reply => Ok(reply),
            });
            // Nobody waits any more if others were faster.
            let _ = asker.send((at, reply));
        };
        let started = thread::Builder::new().name("nodeseal-peer".to_owned()).spawn(ask);
        if let Err(error) = started {
            let _ = answers.send((at, Err(WayError::Gone(error.to_string()))));
        }
    }
    receiver
}

/// Sends all of them a message, and returns the answers that came within this time.
pub(super) fn tell_all(
    link: &Arc<dyn Link>,
    peers: &[Peer],
    message: &Message,
    within: Duration,
) -> Vec<(Peer, Reply)> {
    let until = Instant::now() + within;
    let answers = ask_all(link, peers.iter().map(|peer| (peer.clone(), message.encode())));
    let mut all = Vec::new();
    while let Ok((at, reply)) = answers.recv_timeout(left(until)) {
        all.extend(reply.ok().map(|reply| (peers[at].clone(), reply)));
    }
    all
}

fn left(until: Instant) -> Duration {
    until.saturating_duration_since(Instant::now())
}

//! The real code under the search: holders on key files of their own, and the provider that splits and combines.
//!
//! A holder restarts after a power cut before every message. Each pair of a state and a message is run once.

use std::collections::BTreeSet;

use super::*;
use crate::fs::{Loss, SimFs};
use crate::keyring::{Location, PEER_SHARES};
use crate::peers::message::Question;
use crate::secret::SecretKey;

const NAMES: [&str; MOST] = ["b", "c", "d"];
const FILE_ID: FileId = [7; 16];
const CONTEXT: &[u8] = b"slot";
/// The documented number of starts that need no operator.
const UNATTENDED: usize = 3;

/// A holder's shares as its key file stores them, and what an observer of its messages knows.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Stored {
    holder: usize,
    shares: Option<Vec<u8>>,
    confirmed: u8,
    answered: BTreeSet<Start>,
}

/// A link that records the messages, and returns prepared replies.
struct Script {
    replies: BTreeMap<Peer, Vec<u8>>,
    sent: Mutex<BTreeMap<Peer, Vec<u8>>>,
}

impl Link for Script {
    fn ask(&self, peer: &Peer, message: &[u8]) -> Result<Vec<u8>, WayError> {
        self.sent.lock().unwrap().insert(peer.clone(), message.to_vec());
        self.replies.get(peer).cloned().ok_or_else(|| WayError::Gone("lost".to_owned()))
    }
}

/// The blob of a generation, and its offers.
struct Split {
    blob: Vec<u8>,
    offers: BTreeMap<Peer, Vec<u8>>,
}

#[derive(Default)]
pub(super) struct Holders {
    fault: Option<Fault>,
    splits: BTreeMap<u8, Split>,
    states: Table<Stored>,
    disks: Memo<u32, SimFs>,
    delivered: Memo<(u32, Sent), (u32, bool)>,
    /// The first share that each holder sealed for a start.
    replies: Memo<(usize, Start), Vec<u8>>,
    opened: Memo<(Start, Set), bool>,
}

impl Holders {
    pub(super) fn new(bounds: Bounds, fault: Option<Fault>) -> Self {
        let split = |generation: u8| {
            let peers: Vec<_> = NAMES[..bounds.holders].iter().map(|name| peer(name)).collect();
            let replies = peers.iter().map(|to| (to.clone(), Reply::Done(0).encode())).collect();
            let script = Arc::new(Script { replies, sent: Mutex::default() });
            let offers = Some(Offers {
                file: FILE_ID,
                current: 0,
                generation: generation.into(),
                threshold: bounds.threshold,
                peers,
                patience: PATIENCE,
            });
            let link = Arc::<Script>::clone(&script);
            let asking = Asking { node: id("a"), key: filled(0), link, offers };
            let blob = asking.wrap(CONTEXT, &filled(generation)).unwrap();
            let offers = script.sent.lock().unwrap().clone();
            (generation, Split { blob, offers })
        };
        Self { fault, splits: (1..=bounds.generations).map(split).collect(), ..Self::default() }
    }

    pub(super) fn first(&mut self, holder: usize) -> u32 {
        let disk = SimFs::new();
        let (at, me) = place(&disk, holder);
        Keyring::create(at, &me, Protector::unlock_key(&key()), &[]).unwrap();
        let state = self.states.id(Stored { holder, ..Stored::default() });
        self.disks.insert(state, disk);
        state
    }

    /// Returns a holder's next state, and `true` if it accepted the offer or returned its share.
    pub(super) fn deliver(&mut self, state: u32, sent: Sent) -> (u32, bool) {
        if let Some(known) = self.delivered.get(&(state, sent)) {
            return *known;
        }
        let mut stored = self.states[state].clone();
        let disk = self.disks[&state].after_power_cut(Loss::Dropped, 0);
        let (at, me) = place(&disk, stored.holder);
        let Ok(Opened::Locked(locked)) = Keyring::open(at, &me, LockPolicy::Locked) else {
            panic!("a holder does not start");
        };
        let keyring = locked.unlock(&key()).unwrap();
        let shares = || keyring.attachment(PEER_SHARES).map(|bytes| bytes.expose().to_vec());
        assert!(shares() == stored.shares, "a holder answered before its write was durable");

        let message = self.message(stored.holder, sent).encode();
        let accepted = if let Sent::Ask(start) = sent {
            self.ask(&keyring, &mut stored, start, message.expose())
        } else {
            let holder = Holder::new(&keyring, Arc::new(Events::default()));
            let answer = holder.answer(Some(&id("a")), message.expose(), |_| Standing::Manager);
            matches!(Reply::decode(&answer.message).unwrap(), Reply::Done(_))
        };
        if let Sent::Confirm(generation) = sent {
            stored.confirmed = stored.confirmed.max(generation);
            stored.answered.retain(|start| start.generation >= generation);
        }
        let disk = match (self.fault, sent) {
            (Some(Fault::AnswerForgotten), Sent::Ask(_))
            | (Some(Fault::ConfirmForgotten), Sent::Confirm(_)) => self.disks[&state].clone(),
            _ => {
                stored.shares = shares();
                disk
            }
        };
        let next = self.states.id(stored);
        self.disks.entry(next).or_insert(disk);
        *self.delivered.entry((state, sent)).or_insert((next, accepted))
    }

    /// Asks first in each way that must be refused, and then with an approval only if one is due.
    fn ask(
        &mut self,
        keyring: &Keyring,
        stored: &mut Stored,
        start: Start,
        message: &[u8],
    ) -> bool {
        let audit = Arc::new(Events::default());
        let holder = Holder::new(keyring, Arc::<Events>::clone(&audit));
        let ask = |standing| {
            let answer = holder.answer(None, message, |_| standing);
            matches!(Reply::decode(&answer.message).unwrap(), Reply::Share(_)).then_some(answer)
        };
        let is_new = !stored.answered.contains(&start);
        let earlier =
            stored.answered.iter().filter(|old| old.generation == start.generation).count();
        assert!(ask(Standing::Stranger).is_none(), "a removed node gets a share");
        assert!(!is_new || ask(Standing::Unsure).is_none(), "no approval is needed");
        if is_new && earlier >= UNATTENDED {
            assert!(ask(Standing::Manager).is_none(), "no approval is needed");
            holder.approve(&id("a"));
        }
        let Some(answer) = ask(Standing::Manager) else { return false };
        assert!(start.generation >= stored.confirmed, "an older disk gets a share");
        let counted = (audit.0.lock().unwrap().len(), answer.alarm);
        assert!(counted == (is_new.into(), is_new && earlier != 0), "{start:?} is miscounted");
        stored.answered.insert(start);
        self.replies.entry((stored.holder, start)).or_insert(answer.message);
        true
    }

    /// Returns `true` if the replies of these holders yield the slot's secret. An attacker replays those to another
    /// start in place of the rest.
    pub(super) fn opens(&mut self, start: Start, by: Set) -> bool {
        *self.opened.entry((start, by)).or_insert_with(|| {
            let earlier = Start { number: start.number - 1, ..start };
            let replies = (0..MOST).filter_map(|holder| {
                let to = if by[holder] { start } else { earlier };
                Some((peer(NAMES[holder]), self.replies.get(&(holder, to))?.clone()))
            });
            let link = Arc::new(Script { replies: replies.collect(), sent: Mutex::default() });
            let asking = Asking { node: id("a"), key: filled(start.number), link, offers: None };
            let secret = asking.unwrap(CONTEXT, &self.splits[&start.generation].blob);
            secret.is_ok_and(|secret| secret.ct_eq(&filled(start.generation)))
        })
    }

    fn message(&self, holder: usize, sent: Sent) -> Message {
        let to = peer(NAMES[holder]);
        match sent {
            Sent::Offer { current: slot, generation } => {
                let mut offer = Message::decode(&self.splits[&generation].offers[&to]).unwrap();
                if let Message::Offer { current, .. } = &mut offer {
                    *current = slot.into();
                }
                offer
            }
            Sent::Confirm(slot) => Message::Confirm { file: FILE_ID, generation: slot.into() },
            Sent::Ask(Start { generation, number }) => {
                let auth = Blob::decode(&self.splits[&generation].blob).unwrap().auth(CONTEXT, &to);
                let public = *crate::crypto::xwing::public(&filled(number));
                let question = Question { node: id("a"), generation: generation.into(), public };
                Message::Ask(Arc::new(question.ask(&auth)))
            }
        }
    }
}

fn filled(byte: u8) -> SecretKey {
    SecretKey::init(|bytes| bytes.fill(byte))
}

fn place(disk: &SimFs, holder: usize) -> (Location, Identity) {
    (Location::on(Arc::new(disk.clone()), "/keys"), Identity::new("prod", NAMES[holder]).unwrap())
}

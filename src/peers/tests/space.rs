//! Every state that a manager and its holders can reach, with the holders' own rules: messages are lost, late and
//! repeated, and the manager crashes between any two of its steps, any number of times.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};

use super::*;
use crate::peers::held::{Held, Refusal};
use crate::peers::message::{Ask, Question};
use crate::secret::SecretKey;

const HOLDERS: usize = 3;
const FILE: [u8; 16] = [7; 16];

/// A message that was sent. It comes at any time later, any number of times or never.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Sent {
    /// The generation in the key file, and the new one.
    Offer(u64, u64),
    Confirm(u64),
}

/// The activity of the restarting node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Doing {
    Nothing,
    /// It makes this generation, and these holders have taken a share.
    Offering(u64, BTreeSet<usize>),
    Locked,
}

#[derive(Clone)]
struct World {
    doing: Doing,
    /// The last epoch of its key file.
    epoch: u64,
    /// The generation in its key file, and those who hold its shares.
    slot: Option<(u64, BTreeSet<usize>)>,
    sent: BTreeSet<Sent>,
    holders: [Held; HOLDERS],
}

fn node() -> NodeId {
    id("a")
}

fn secret(generation: u64) -> SecretKey {
    SecretKey::init(|bytes| bytes[..8].copy_from_slice(&generation.to_le_bytes()))
}

/// Returns the question of a node, or of a thief, whose key file has this generation.
fn question(generation: u64) -> Ask {
    Question { node: node(), generation, public: [0; crate::crypto::xwing::PUBLIC_LEN] }
        .ask(&secret(generation))
}

type Name = (Doing, u64, Option<(u64, BTreeSet<usize>)>, BTreeSet<Sent>, Vec<Vec<u8>>);

impl World {
    fn name(&self) -> Name {
        let holders = self.holders.iter().map(|held| held.encode().into_vec()).collect();
        let Self { doing, epoch, slot, sent, .. } = self.clone();
        (doing, epoch, slot, sent, holders)
    }

    fn next(&self, epochs: u64) -> Vec<Self> {
        let mut all = Vec::new();
        let mut step = |change: &dyn Fn(&mut Self)| {
            let mut next = self.clone();
            change(&mut next);
            all.push(next);
        };
        for (to, sent) in (0..HOLDERS).flat_map(|to| self.sent.iter().map(move |sent| (to, *sent)))
        {
            step(&|next| {
                let held = &mut next.holders[to];
                match sent {
                    Sent::Offer(current, generation) => {
                        let (share, auth) = (secret(generation), secret(generation));
                        let taken = held.offer(&node(), FILE, (current, generation), &share, &auth);
                        if let (Ok(()), Doing::Offering(now, by)) = (taken, &mut next.doing)
                            && *now == generation
                        {
                            by.insert(to);
                        }
                    }
                    Sent::Confirm(generation) => drop(held.confirm(&node(), FILE, generation)),
                }
            });
        }
        match &self.doing {
            Doing::Nothing if self.epoch < epochs => step(&|next| {
                next.epoch += 1;
                next.doing = Doing::Offering(next.epoch, BTreeSet::new());
                let current = next.slot.as_ref().map_or(0, |(generation, _)| *generation);
                next.sent.insert(Sent::Offer(current, next.epoch));
            }),
            Doing::Offering(generation, by) if !by.is_empty() => {
                // The slot is written, and perhaps it crashes before it notifies anyone.
                for doing in [Doing::Nothing, Doing::Locked] {
                    step(&|next| {
                        next.slot = Some((*generation, by.clone()));
                        if doing == Doing::Nothing {
                            next.sent.insert(Sent::Confirm(*generation));
                        }
                        next.doing = doing.clone();
                    });
                }
            }
            Doing::Locked => {
                for holder in 0..HOLDERS {
                    step(&|next| {
                        let Some((generation, _)) = next.slot else { return };
                        if next.holders[holder].release(&question(generation), true, true).is_ok() {
                            next.doing = Doing::Nothing;
                        }
                    });
                }
            }
            _ => {}
        }
        step(&|next| next.doing = Doing::Locked);
        all
    }
}

/// A cache of what each holder state releases. There are few such states.
#[derive(Default)]
struct Known(BTreeMap<(Vec<u8>, u64), bool>);

impl Known {
    fn gives(&mut self, holder: &Held, generation: u64) -> bool {
        let name = (holder.encode().into_vec(), generation);
        *self.0.entry(name).or_insert_with(|| {
            // A thief with an older disk gets nothing, once the holder knows of a newer one.
            let mut later = holder.clone();
            later.confirm(&node(), FILE, generation + 1);
            let refused = later.release(&question(generation), true, true).err();
            assert!(matches!(refused, Some(Refusal::Older | Refusal::NoShare)));
            holder.clone().release(&question(generation), true, true).is_ok()
        })
    }

    /// Anyone who holds a share of the slot in the key file gives it back.
    fn check(&mut self, world: &World) {
        let Some((generation, by)) = &world.slot else { return };
        for holder in by {
            let gives = self.gives(&world.holders[*holder], *generation);
            assert!(gives, "locked out by {holder}: {:?}", world.name());
        }
    }
}

/// Returns the number of states.
fn search(epochs: u64) -> usize {
    let first = World {
        doing: Doing::Nothing,
        epoch: 0,
        slot: None,
        sent: BTreeSet::new(),
        holders: Default::default(),
    };
    let (mut seen, mut known) = (HashSet::from([first.name()]), Known::default());
    let mut left = VecDeque::from([first]);
    while let Some(world) = left.pop_front() {
        known.check(&world);
        for next in world.next(epochs) {
            if seen.insert(next.name()) {
                left.push_back(next);
            }
        }
    }
    seen.len()
}

#[test]
fn no_crash_and_no_lost_message_locks_a_manager_out() {
    let states = search(2);
    assert!(states > 10_000, "{states}");
    println!("{states} states");
}

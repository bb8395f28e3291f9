//! A breadth-first search that closes a state space, for the tests of the life cycle and of peer unlock.
//!
//! *Safety* is what a [`Space`] asserts while it lists the steps from a state. *Liveness* is checked on the finished
//! graph: from every state, every order of the steps that count as work ends, and ends at rest. A violation is reported
//! with a shortest trace.

use core::fmt::{self, Debug};
use core::hash::{BuildHasherDefault, Hash, Hasher};
use core::ops::Index;
use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub(crate) trait Space {
    type State: Copy + Eq + Hash;
    type Step: Copy + Debug;

    fn firsts(&mut self) -> Vec<Self::State>;

    /// Lists everything that can happen in `state`. Panics if the state or one of the steps is unsafe.
    fn steps(&mut self, state: Self::State, steps: &mut Vec<(Self::Step, Self::State)>);

    /// Returns `true` for a step that is eventually taken, unlike a failure or a new request.
    fn is_work(step: Self::Step) -> bool;

    /// Panics if something is left to do in a state that no work changes.
    fn check_rest(&mut self, state: Self::State);

    fn describe(&self, state: Self::State) -> String;
}

/// The size of a closed space. Steps that change nothing are not counted.
#[derive(Debug)]
pub(crate) struct Size {
    pub(crate) states: usize,
    steps: usize,
    depth: usize,
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} states, {} steps, depth {}", self.states, self.steps, self.depth)
    }
}

/// Visits every state, and panics with a trace if one breaks a rule.
pub(crate) fn close(space: impl Space) -> Size {
    search(space).unwrap_or_else(|trace| panic!("{trace}"))
}

/// Visits every state, or returns the first violation and the steps that lead to it.
pub(crate) fn search<S: Space>(mut space: S) -> Result<Size, String> {
    let mut graph =
        Graph { states: Table::default(), parents: vec![], work: vec![], ends: vec![0], at: 0 };
    let searched = catch_unwind(AssertUnwindSafe(|| {
        let size = graph.explore(&mut space);
        let mut marks = vec![Mark::New; size.states];
        (0..narrow(size.states)).rev().for_each(|id| graph.check_work_ends(id, &mut marks));
        size
    }));
    searched.map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or_default();
        format!("{text}\n{}", graph.trace(&mut space))
    })
}

struct Graph<S: Space> {
    /// In the order of their discovery, so that this is also the queue.
    states: Table<S::State>,
    /// A first state is its own parent.
    parents: Vec<u32>,
    /// Work leads from state `n` to the states `work[ends[n]..ends[n + 1]]`.
    work: Vec<u32>,
    ends: Vec<u32>,
    /// The state that is being checked.
    at: u32,
}

#[derive(Clone, Copy, PartialEq)]
enum Mark {
    New,
    OnPath,
    Ends,
}

impl<S: Space> Graph<S> {
    fn explore(&mut self, space: &mut S) -> Size {
        self.parents = space.firsts().into_iter().map(|first| self.states.id(first)).collect();
        let (mut next, mut steps) = (Vec::new(), 0);
        while let Some(&state) = self.states.items.get(self.at as usize) {
            next.clear();
            space.steps(state, &mut next);
            let before = self.work.len();
            for &(step, to) in next.iter().filter(|(_, to)| *to != state) {
                steps += 1;
                let id = self.states.id(to);
                if id as usize == self.parents.len() {
                    self.parents.push(self.at);
                }
                if S::is_work(step) {
                    self.work.push(id);
                }
            }
            if self.work.len() == before {
                space.check_rest(state);
            }
            self.ends.push(narrow(self.work.len()));
            self.at += 1;
        }
        Size { states: self.parents.len(), steps, depth: self.path(self.at - 1).len() - 1 }
    }

    fn check_work_ends(&mut self, id: u32, marks: &mut [Mark]) {
        let n = id as usize;
        self.at = id;
        assert!(marks[n] != Mark::OnPath, "work never ends");
        if marks[n] == Mark::New {
            marks[n] = Mark::OnPath;
            for edge in self.ends[n]..self.ends[n + 1] {
                self.check_work_ends(self.work[edge as usize], marks);
            }
            marks[n] = Mark::Ends;
        }
    }

    /// Returns the states from `last` back to a first one.
    fn path(&self, last: u32) -> Vec<S::State> {
        let parent = |id: &u32| Some(self.parents[*id as usize]).filter(|parent| parent != id);
        core::iter::successors(Some(last), parent).map(|id| self.states[id]).collect()
    }

    fn trace(&self, space: &mut S) -> String {
        if self.parents.is_empty() {
            return "before the first state".to_owned();
        }
        let path = self.path(self.at);
        let mut lines = vec![format!("from {}", space.describe(path[path.len() - 1]))];
        for pair in path.windows(2).rev() {
            let mut next = Vec::new();
            space.steps(pair[1], &mut next);
            let (step, _) = next.iter().find(|(_, to)| *to == pair[0]).unwrap();
            lines.push(format!("  {step:?}"));
        }
        lines.push(format!("to {}", space.describe(path[0])));
        lines.join("\n")
    }
}

fn narrow(n: usize) -> u32 {
    n.try_into().unwrap()
}

/// Distinct values, numbered so that a state can name its parts in a few bytes. Values are compared in full.
pub(crate) struct Table<T> {
    items: Vec<T>,
    ids: Memo<T, u32>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { items: Vec::new(), ids: Memo::default() }
    }
}

impl<T: Clone + Eq + Hash> Table<T> {
    pub(crate) fn id(&mut self, item: T) -> u32 {
        *self.ids.entry(item).or_insert_with_key(|item| {
            self.items.push(item.clone());
            narrow(self.items.len() - 1)
        })
    }
}

impl<T> Index<u32> for Table<T> {
    type Output = T;

    fn index(&self, id: u32) -> &T {
        &self.items[id as usize]
    }
}

/// A map with a cheap hash, because a search consists mostly of lookups.
pub(crate) type Memo<K, V> = HashMap<K, V, BuildHasherDefault<Multiply>>;

#[derive(Default)]
pub(crate) struct Multiply(u64);

impl Hasher for Multiply {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.write_u32(u32::from_le_bytes(*word));
        }
        for byte in rest {
            self.write_u32((*byte).into());
        }
    }

    #[inline]
    fn write_u32(&mut self, word: u32) {
        self.0 = (self.0 ^ u64::from(word)).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

mod tests {
    use super::*;

    /// Edges of work, from 0. State 3 is at rest, and 9 is unsafe.
    struct Edges(&'static [(u8, u8)]);

    impl Space for Edges {
        type State = u8;
        type Step = u8;

        fn firsts(&mut self) -> Vec<u8> {
            vec![0]
        }

        fn steps(&mut self, state: u8, steps: &mut Vec<(u8, u8)>) {
            assert!(state != 9, "unsafe");
            steps.extend(self.0.iter().filter(|edge| edge.0 == state).map(|edge| (edge.1, edge.1)));
        }

        fn is_work(_: u8) -> bool {
            true
        }

        fn check_rest(&mut self, state: u8) {
            assert!(state == 3, "stuck");
        }

        fn describe(&self, state: u8) -> String {
            state.to_string()
        }
    }

    #[test]
    fn a_state_is_counted_once() {
        let size = close(Edges(&[(0, 1), (0, 2), (1, 3), (2, 3), (3, 3)]));
        assert_eq!(size.to_string(), "4 states, 4 steps, depth 2");
    }

    #[test]
    fn each_kind_of_violation_has_a_shortest_trace() {
        let trace = |edges| search(Edges(edges)).unwrap_err();
        assert_eq!(trace(&[(0, 1), (1, 2), (0, 2), (2, 9)]), "unsafe\nfrom 0\n  2\n  9\nto 9");
        assert_eq!(trace(&[(0, 3), (0, 1), (1, 1)]), "stuck\nfrom 0\n  1\nto 1");
        assert_eq!(trace(&[(0, 1), (1, 3), (1, 0)]), "work never ends\nfrom 0\n  1\nto 1");
    }
}

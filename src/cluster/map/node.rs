//! B-tree nodes: search, insertion and removal.

use core::borrow::Borrow;
use core::mem;
use std::sync::Arc;

use super::Key;

/// Maximum number of entries per node.
pub(super) const FULL: usize = 32;

#[derive(Clone)]
pub(super) enum Node<K, V> {
    Leaf(Entries<K, V>),
    /// Children, each with a lower bound for its keys. The first child's bound is ignored.
    Branch(Entries<K, Arc<Node<K, V>>>),
}

/// Entries sorted by key. A search uses the contiguous hints, and compares keys only where hints are equal.
#[derive(Clone)]
pub(super) struct Entries<K, T> {
    hints: [u64; FULL],
    all: Vec<(K, T)>,
}

/// The right half of a node that an insertion split.
pub(super) type Split<K, V> = Option<(K, Arc<Node<K, V>>)>;

impl<K: Key + Clone, V: Clone> Node<K, V> {
    const fn is_empty(&self) -> bool {
        match self {
            Self::Leaf(entries) => entries.all.is_empty(),
            Self::Branch(children) => children.all.is_empty(),
        }
    }

    /// Returns the child of a branch that has exactly one.
    pub(super) const fn only_child(&self) -> Option<&Arc<Self>> {
        match self {
            Self::Branch(children) => match children.all.as_slice() {
                [(_, only)] => Some(only),
                _ => None,
            },
            Self::Leaf(_) => None,
        }
    }

    pub(super) fn insert(self: &mut Arc<Self>, key: K, value: V) -> (Option<V>, Split<K, V>) {
        match Arc::make_mut(self) {
            Self::Leaf(entries) => match entries.find(&key) {
                Ok(at) => (Some(mem::replace(entries.at_mut(at), value)), None),
                Err(at) => {
                    let split = entries.insert(at, (key, value));
                    (None, split.map(|(key, right)| (key, Arc::new(Self::Leaf(right)))))
                }
            },
            Self::Branch(children) => {
                let at = children.child(&key);
                let (old, below) = children.at_mut(at).insert(key, value);
                let split = below.and_then(|right| children.insert(at + 1, right));
                (old, split.map(|(key, right)| (key, Arc::new(Self::Branch(right)))))
            }
        }
    }

    pub(super) fn remove<Q: Key + ?Sized>(self: &mut Arc<Self>, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        match Arc::make_mut(self) {
            Self::Leaf(entries) => entries.find(key).ok().map(|at| entries.remove(at)),
            Self::Branch(children) => {
                let at = children.child(key);
                let old = children.at_mut(at).remove(key)?;
                // Nodes are never merged. Empty ones are removed, and the others fill up again.
                if children.at(at).is_empty() {
                    children.remove(at);
                }
                Some(old)
            }
        }
    }
}

impl<K: Key, T> Entries<K, T> {
    /// Wraps at most [`FULL`] entries.
    pub(super) fn new(all: Vec<(K, T)>) -> Self {
        let mut hints = [0; FULL];
        hints.iter_mut().zip(&all).for_each(|(hint, (key, _))| *hint = key.hint());
        Self { hints, all }
    }

    pub(super) fn at(&self, at: usize) -> &T {
        &self.all[at].1
    }

    pub(super) fn at_mut(&mut self, at: usize) -> &mut T {
        &mut self.all[at].1
    }

    pub(super) fn iter(&self) -> core::slice::Iter<'_, (K, T)> {
        self.all.iter()
    }

    /// Returns the index of `key`, or its insertion point.
    pub(super) fn find<Q: Key + ?Sized>(&self, key: &Q) -> Result<usize, usize>
    where
        K: Borrow<Q>,
    {
        let (from, same) = self.alike(0, key.hint());
        match same.binary_search_by(|(other, _)| other.borrow().cmp(key)) {
            Ok(at) => Ok(from + at),
            Err(at) => Err(from + at),
        }
    }

    /// Returns the child that covers `key`. The first child covers everything below the second.
    pub(super) fn child<Q: Key + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        let (from, same) = self.alike(1, key.hint());
        from - 1 + same.partition_point(|(other, _)| other.borrow() <= key)
    }

    /// Returns the start index and the entries with this hint, searching from `first`.
    fn alike(&self, first: usize, hint: u64) -> (usize, &[(K, T)]) {
        let hints = self.hints.get(first..self.all.len()).unwrap_or_default();
        let from = hints.partition_point(|other| *other < hint);
        let same = hints[from..].iter().take_while(|other| **other == hint).count();
        let from = first + from;
        (from, self.all.get(from..from + same).unwrap_or_default())
    }

    /// Inserts an entry. If the node is full, splits it and returns the right half.
    fn insert(&mut self, at: usize, entry: (K, T)) -> Option<(K, Self)>
    where
        K: Clone,
    {
        if self.all.len() < FULL {
            self.put(at, entry);
            return None;
        }
        let half = FULL / 2;
        let mut right = Self::new(self.all.split_off(half));
        match at.checked_sub(half) {
            Some(at @ 1..) => right.put(at, entry),
            _ => self.put(at, entry),
        }
        let key = right.all.first()?.0.clone();
        Some((key, right))
    }

    fn put(&mut self, at: usize, entry: (K, T)) {
        let len = self.all.len();
        if len == self.all.capacity() {
            // Doubled, but not beyond what a node ever holds.
            self.all.reserve_exact(len.max(2).min(FULL - len));
        }
        self.hints.copy_within(at..len, at + 1);
        self.hints[at] = entry.0.hint();
        self.all.insert(at, entry);
    }

    fn remove(&mut self, at: usize) -> T {
        self.hints.copy_within(at + 1..self.all.len(), at);
        self.all.remove(at).1
    }
}

//! The locations of consecutive entries, stored in chunks.

use std::collections::VecDeque;

use super::FrameRef;

/// The number of slots per allocation. A doubling vector would use twice the memory.
const CHUNK: usize = 1024;

/// A sequence of slots.
#[derive(Debug, Default)]
pub(in crate::store) struct FrameRefs {
    pub(super) chunks: VecDeque<Vec<FrameRef>>,
    /// The number of slots removed from the first chunk.
    gone: usize,
    len: u64,
}

impl FrameRefs {
    pub(in crate::store) const fn len(&self) -> u64 {
        self.len
    }

    pub(in crate::store) fn last(&self) -> Option<FrameRef> {
        self.chunks.back()?.last().copied()
    }

    /// Appends `more`.
    pub(in crate::store) fn append(&mut self, more: Self) {
        let mut gone = more.gone;
        for slot in more.chunks.into_iter().flatten() {
            if gone == 0 {
                self.push(slot);
            }
            gone = gone.saturating_sub(1);
        }
    }

    pub(in crate::store) fn truncate(&mut self, len: u64) {
        while self.len > len && self.pop().is_some() {}
    }

    /// Marks the entries from the `n`th on, up to `end`, as lost.
    pub(in crate::store) fn lose(&mut self, n: u64, end: u64) {
        for n in n..end.min(self.len) {
            if let Some(slot) = self.get_mut(n) {
                (slot.len, slot.era) = (0, 0);
            }
        }
    }

    fn place(&self, n: u64) -> Option<(usize, usize)> {
        let n = usize::try_from(n).ok()?.checked_add(self.gone)?;
        Some((n / CHUNK, n % CHUNK))
    }

    pub(in crate::store) fn get(&self, n: u64) -> Option<FrameRef> {
        let (chunk, at) = self.place(n)?;
        self.chunks.get(chunk)?.get(at).copied()
    }

    pub(super) fn get_mut(&mut self, n: u64) -> Option<&mut FrameRef> {
        let (chunk, at) = self.place(n)?;
        self.chunks.get_mut(chunk)?.get_mut(at)
    }

    pub(in crate::store) fn push(&mut self, slot: FrameRef) {
        match self.chunks.back_mut() {
            Some(chunk) if chunk.len() < CHUNK => chunk.push(slot),
            _ => {
                // A forged log can start a sequence with every entry.
                let mut chunk = Vec::with_capacity(if self.len == 0 { 1 } else { CHUNK });
                chunk.push(slot);
                self.chunks.push_back(chunk);
            }
        }
        self.len += 1;
    }

    pub(super) fn pop(&mut self) -> Option<FrameRef> {
        if self.len == 0 {
            return None;
        }
        let chunk = self.chunks.back_mut()?;
        let slot = chunk.pop();
        if chunk.is_empty() {
            self.chunks.pop_back();
        }
        self.removed();
        slot
    }

    pub(super) fn pop_front(&mut self) -> Option<FrameRef> {
        if self.len == 0 {
            return None;
        }
        let slot = self.chunks.front()?.get(self.gone).copied();
        self.gone += 1;
        if self.gone == CHUNK {
            self.chunks.pop_front();
            self.gone = 0;
        }
        self.removed();
        slot
    }

    fn removed(&mut self) {
        self.len -= 1;
        if self.len == 0 {
            self.chunks.clear();
            self.gone = 0;
        }
    }
}

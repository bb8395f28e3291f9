//! Which thread runs next, and what time it is. This module is only bookkeeping.

use std::time::Duration;

use crate::{Group, Random};

/// A reading of the monotonic clock, in nanoseconds.
pub(crate) type Nanos = u64;
pub(crate) const NEVER: Nanos = u64::MAX;
/// The clock's first reading leaves room to subtract from an `Instant`.
const BOOT: Nanos = 1_000_000_000_000;

/// A thread's `pthread_t`. With glibc on x86-64, that is also the base of its thread-local storage.
pub(crate) type Handle = usize;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum State {
    Runnable,
    /// It waits for a wake-up on `address`, if there is one, or for the time.
    Waiting {
        address: Option<usize>,
        until: Nanos,
    },
    Finished,
}

pub(crate) struct Thread {
    pub(crate) handle: Handle,
    pub(crate) group: Group,
    pub(crate) state: State,
    /// Its last wait has ended by the clock.
    pub(crate) timed_out: bool,
    /// It was joined or detached.
    pub(crate) is_released: bool,
    /// The address of its `Coroutine`.
    pub(crate) coroutine: usize,
}

impl Thread {
    pub(crate) fn new(handle: Handle, group: Group, coroutine: usize) -> Self {
        let state = State::Runnable;
        Self { handle, group, state, timed_out: false, is_released: false, coroutine }
    }
}

pub(crate) struct Queue {
    pub(crate) now: Nanos,
    /// The source of the order of threads.
    pub(crate) order: Random,
    /// The source of the bytes that programs take for random.
    pub(crate) entropy: Random,
    threads: Vec<Thread>,
    frozen: Vec<Thread>,
    current: Handle,
}

impl Queue {
    pub(crate) fn new(seed: u64, first: Thread) -> Self {
        let mut seeds = Random::new(seed);
        Self {
            now: BOOT,
            order: Random::new(seeds.number()),
            entropy: Random::new(seeds.number()),
            current: first.handle,
            threads: vec![first],
            frozen: Vec::new(),
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.now - BOOT)
    }

    pub(crate) fn add(&mut self, thread: Thread) {
        self.threads.push(thread);
    }

    pub(crate) fn find(&mut self, handle: Handle) -> Option<&mut Thread> {
        self.threads.iter_mut().find(|it| it.handle == handle)
    }

    pub(crate) fn current(&mut self) -> &mut Thread {
        self.find(self.current).expect("no thread freezes its own group")
    }

    pub(crate) fn runnable(&self) -> usize {
        self.threads.iter().filter(|it| it.state == State::Runnable).count()
    }

    /// Makes another thread the current one, or the same. Returns `None` in a deadlock.
    pub(crate) fn choose_next(&mut self) -> Option<&Thread> {
        let mut runnable = self.runnable();
        while let Some((until, at)) = self.first_timeout() {
            if runnable > 0 && until > self.now {
                break;
            }
            self.now = self.now.max(until);
            (self.threads[at].state, self.threads[at].timed_out) = (State::Runnable, true);
            runnable += 1;
        }
        let choice = self.order.below(runnable);
        let next = self.threads.iter().filter(|it| it.state == State::Runnable).nth(choice)?;
        self.current = next.handle;
        Some(next)
    }

    /// Returns the earliest end of a wait, and the position of its thread.
    fn first_timeout(&self) -> Option<(Nanos, usize)> {
        let timeout = |(at, thread): (usize, &Thread)| match thread.state {
            State::Waiting { until, .. } if until != NEVER => Some((until, at)),
            _ => None,
        };
        self.threads.iter().enumerate().filter_map(timeout).min()
    }

    /// Wakes up to `most` of the threads that wait on `address`, and returns their number.
    pub(crate) fn wake(&mut self, address: usize, most: usize) -> usize {
        let waits = |it: &&mut Thread| matches!(it.state, State::Waiting { address: Some(on), .. } if on == address);
        let mut woken = 0;
        for thread in self.threads.iter_mut().filter(waits).take(most) {
            thread.state = State::Runnable;
            woken += 1;
        }
        woken
    }

    pub(crate) fn freeze(&mut self, group: Group) {
        let is_hit = |it: &mut Thread| it.group == group && it.state != State::Finished;
        self.frozen.extend(self.threads.extract_if(.., is_hit));
    }

    pub(crate) fn thaw(&mut self, group: Group) {
        for mut thread in self.frozen.extract_if(.., |it| it.group == group) {
            // It may have missed its wake-up, and a futex may wake without a reason.
            if let State::Waiting { address: Some(_), .. } = thread.state {
                thread.state = State::Runnable;
            }
            self.threads.push(thread);
        }
    }

    pub(crate) fn forget_frozen(&mut self, group: Group) {
        self.frozen.retain(|it| it.group != group);
    }

    /// Removes the threads that have finished and are released, once there are `least` of them.
    pub(crate) fn take_ended(&mut self, least: usize) -> Vec<Thread> {
        let has_ended = |it: &Thread| it.state == State::Finished && it.is_released;
        if self.threads.iter().filter(|it| has_ended(it)).count() < least {
            return Vec::new();
        }
        self.threads.extract_if(.., |it| has_ended(it)).collect()
    }
}

//! Threads for work that waits for the disk.
//!
//! Their number is bounded, however many stores share them. They are started when there is work, and exit some seconds
//! after the last job.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::Builder;
use std::time::Duration;

use crate::process::Process;

/// The time that an idle thread waits for work before it exits.
const PATIENCE: Duration = Duration::from_secs(10);

pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// The threads of all stores that are open with one key file: eight.
pub(crate) struct Pools {
    /// Makes the files of next segments.
    pub(crate) segments: Threads,
    /// Write and sync what is queued.
    pub(crate) log: Threads,
    /// Do what an embedder asks for, which may take long.
    pub(crate) jobs: Threads,
}

impl Default for Pools {
    fn default() -> Self {
        Self {
            segments: Threads::new("nodeseal-segment", 1),
            log: Threads::new("nodeseal-log", 3),
            jobs: Threads::new("nodeseal-job", 4),
        }
    }
}

/// Up to `most` threads, which do jobs in the order in which they come.
pub(crate) struct Threads {
    name: &'static str,
    most: usize,
    /// The process that has the threads: a forked child does not.
    process: Process,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<PoolState>,
    more: Condvar,
}

#[derive(Default)]
struct PoolState {
    jobs: VecDeque<Job>,
    threads: usize,
    /// Those that wait for a job.
    idle: usize,
}

impl Threads {
    pub(crate) fn new(name: &'static str, most: usize) -> Self {
        Self { name, most, process: Process::current(), shared: Arc::default() }
    }

    /// Queues a job and returns immediately. If no thread can be started, or in a forked process, the caller runs it.
    pub(crate) fn run(&self, job: Job) {
        self.add(job, 0);
    }

    /// Like [`Threads::run`], from one of these threads, which does it itself if nothing else waits.
    pub(crate) fn run_next(&self, job: Job) {
        self.add(job, 1);
    }

    /// Adds a job; `free` threads will look for one soon.
    fn add(&self, job: Job, free: usize) {
        if !self.process.is_current() {
            return job();
        }
        let mut state = self.shared.state();
        state.jobs.push_back(job);
        let needed = state.jobs.len().saturating_sub(free);
        if needed <= state.idle {
            drop(state);
            if needed > 0 {
                self.shared.more.notify_one();
            }
            return;
        }
        if state.threads == self.most {
            return;
        }
        state.threads += 1;
        drop(state);
        let shared = Arc::clone(&self.shared);
        // Detached: the one that ends last may be the one that drops this.
        let started = Builder::new().name(self.name.to_owned()).spawn(move || shared.work());
        if started.is_err() {
            self.shared.state().threads -= 1;
            self.shared.work_alone();
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does all jobs in place of the threads, as long as there is none.
    fn work_alone(&self) {
        loop {
            let mut state = self.state();
            let job = if state.threads == 0 { state.jobs.pop_front() } else { None };
            drop(state);
            let Some(job) = job else { return };
            let _ = catch_unwind(AssertUnwindSafe(job));
        }
    }

    fn work(&self) {
        let mut state = self.state();
        loop {
            if let Some(job) = state.jobs.pop_front() {
                drop(state);
                // A caller that waits for the job sees that it has ended.
                let _ = catch_unwind(AssertUnwindSafe(job));
                state = self.state();
                continue;
            }
            state.idle += 1;
            let waited = self.more.wait_timeout(state, PATIENCE);
            let (next, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
            state = next;
            state.idle -= 1;
            if timeout.timed_out() && state.jobs.is_empty() {
                state.threads -= 1;
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn all_jobs_are_done_by_as_many_threads_as_there_may_be() {
        let (threads, done) = (Threads::new("test", 3), Arc::new(AtomicUsize::new(0)));
        let (sender, ended) = channel();
        // Three at once, or this would wait forever.
        let together = Arc::new(Barrier::new(3));
        for n in 0..300 {
            let (done, sender, together) =
                (Arc::clone(&done), sender.clone(), Arc::clone(&together));
            threads.run(Box::new(move || {
                together.wait();
                done.fetch_add(1, Ordering::SeqCst);
                drop(sender);
                assert!(n % 7 != 0, "one that panics takes no other with it");
            }));
            assert!(threads.shared.state().threads <= 3);
        }
        drop((sender, threads));
        assert!(ended.recv().is_err());
        assert_eq!(done.load(Ordering::SeqCst), 300);
        let _: Result<(), _> = ended.recv();
    }
}

//! A simulated process: a tokio runtime, and all the threads that it starts.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use node::Task;
use scheduler::Group;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use crate::runtime::{pause, secs};

pub struct Process {
    group: Group,
    runtime: Handle,
    state: watch::Sender<State>,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Running,
    Frozen,
    Dead,
}

impl Process {
    /// A process is never dropped, because a killed one runs no destructor.
    pub async fn start() -> &'static Self {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let group = Group(NEXT.fetch_add(1, Ordering::Relaxed));
        let (sender, runtime) = oneshot::channel();
        std::thread::spawn(move || {
            scheduler::enter(group);
            node::run_runtime(Box::new(|handle| drop(sender.send(handle))));
        });
        let runtime = runtime.await.expect("the thread sends its runtime");
        Box::leak(Box::new(Self { group, runtime, state: watch::Sender::new(State::Running) }))
    }

    pub fn spawn(&self, task: Task<()>) {
        node::spawn(&self.runtime, task);
    }

    /// Runs `task` in this process. After `limit`, or with the process, it is given up.
    pub async fn run<T: Send + 'static>(&self, limit: Duration, task: Task<T>) -> Option<T> {
        let (mut sender, result) = oneshot::channel();
        self.spawn(Box::pin(async move {
            tokio::select! {
                biased;
                result = task => drop(sender.send(result)),
                () = sender.closed() => {}
            }
        }));
        tokio::select! {
            biased;
            Ok(result) = result => Some(result),
            () = self.death() => None,
            () = pause(limit) => None,
        }
    }

    /// Runs `job` on a new thread of this process.
    pub async fn block<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let task = async {
            let (sender, result) = oneshot::channel();
            std::thread::spawn(|| drop(sender.send(job())));
            result.await.expect("a panic ends the run")
        };
        self.run(secs(120), Box::pin(task)).await
    }

    pub fn freeze(&self) {
        if self.is_running() {
            scheduler::freeze(self.group);
            self.state.send_replace(State::Frozen);
        }
    }

    pub fn thaw(&self) {
        if *self.state.borrow() == State::Frozen {
            scheduler::thaw(self.group);
            self.state.send_replace(State::Running);
        }
    }

    pub fn kill(&self) {
        scheduler::kill(self.group);
        self.state.send_replace(State::Dead);
    }

    pub fn is_running(&self) -> bool {
        *self.state.borrow() == State::Running
    }

    pub fn is_dead(&self) -> bool {
        *self.state.borrow() == State::Dead
    }

    pub async fn death(&self) {
        drop(self.state.subscribe().wait_for(|state| *state == State::Dead).await);
    }
}

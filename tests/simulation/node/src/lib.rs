//! A node as the manual sets it up: openraft 0.10, `Network`, `open_with` and `WithKeys`.
//!
//! Nothing that this crate exports is generic. So openraft is compiled here, once, and a change to
//! the simulation rebuilds in seconds.

mod application;
mod manager;
mod start;

use std::pin::Pin;
use std::time::Duration;

use tokio::runtime::{Builder, Handle};

pub use application::{Database, Put, Save};
pub use manager::{Manager, MemberChange, State, Status, Written};
pub use start::{Answer, Call, found, open, rejoin, restore, unlock};

/// A node's id in raft.
pub type Id = u64;
/// A future whose code stays in the crate that has made it.
pub type Task<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Runs a tokio runtime on this thread forever, and first passes its handle to `ready`.
pub fn run_runtime(ready: Box<dyn FnOnce(Handle)>) {
    let runtime = Builder::new_current_thread().enable_time().build().expect("a runtime starts");
    ready(runtime.handle().clone());
    runtime.block_on(std::future::pending::<()>());
}

/// Starts a task that nobody joins.
pub fn spawn(runtime: &Handle, task: Task<()>) {
    drop(runtime.spawn(task));
}

/// Sleeps on the current runtime.
pub fn sleep(time: Duration) -> Task<()> {
    Box::pin(tokio::time::sleep(time))
}

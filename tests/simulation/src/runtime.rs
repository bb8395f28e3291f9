//! Time, chance, tasks and shared state, for the simulation's own code.

use std::sync::{LazyLock, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use node::Task;
use scheduler::Random;
use tokio::runtime::Handle;

/// Longer than any run.
pub const FOREVER: Duration = secs(1_000_000);

static RUNTIME: OnceLock<Handle> = OnceLock::new();
static RANDOM: Mutex<Random> = Mutex::new(Random::new(0));

/// State that all threads share. A run is a whole process, so there is one of each.
///
/// Release the lock before any wait, because a thread may be killed there.
pub struct Global<T>(LazyLock<Mutex<T>>);

impl<T: Default> Global<T> {
    pub const fn new() -> Self {
        Self(LazyLock::new(Mutex::default))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        lock(&self.0)
    }
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a panic ends the run")
}

/// Runs `first`, and all that it spawns, until one of them ends the process.
pub fn run(seed: u64, first: Task<()>) -> ! {
    *random() = Random::new(!seed);
    node::run_runtime(Box::new(|handle| node::spawn(RUNTIME.get_or_init(|| handle), first)));
    unreachable!("a runtime runs forever")
}

/// Starts a task outside any node's process.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    node::spawn(RUNTIME.get().expect("the run has begun"), Box::pin(task));
}

pub const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

pub const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub const fn micros(count: u64) -> Duration {
    Duration::from_micros(count)
}

/// Returns the time since the run began.
pub fn now() -> Duration {
    scheduler::elapsed()
}

pub fn pause(time: Duration) -> Task<()> {
    node::sleep(time)
}

/// Returns `None` if `work` takes longer than `limit`.
pub async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        result = work => Some(result),
        () = pause(limit) => None,
    }
}

/// Waits until `find` returns something.
pub async fn poll<T>(mut find: impl FnMut() -> Option<T>) -> T {
    loop {
        if let Some(found) = find() {
            return found;
        }
        pause(millis(100)).await;
    }
}

pub async fn until(mut holds: impl FnMut() -> bool) {
    poll(|| holds().then_some(())).await;
}

fn random() -> MutexGuard<'static, Random> {
    lock(&RANDOM)
}

pub fn below(end: usize) -> usize {
    random().below(end)
}

pub fn one_in(cases: usize) -> bool {
    random().one_in(cases)
}

pub fn choose<T: Clone>(from: &[T]) -> T {
    random().choose(from)
}

/// Returns a random time up to `most`.
pub fn up_to(most: Duration) -> Duration {
    micros(below(most.as_micros() as usize) as u64)
}

/// Blocks this thread for a random time up to `most`, as slow work does.
pub fn work_up_to(most: Duration) {
    std::thread::sleep(up_to(most));
}

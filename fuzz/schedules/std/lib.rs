//! The standard library, with shuttle's threads, locks and atomics in place of its own.
//!
//! A package that depends on this one under the name `std` can be scheduled without a change to its sources.

pub use ::std::*;
pub use shuttle::thread_local;

pub mod sync {
    use ::std::time::Duration;

    pub use ::std::sync::*;
    pub use shuttle::sync::{
        Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard, atomic, mpsc,
    };

    /// A condition variable whose waits can time out, which shuttle's never do.
    #[derive(Debug, Default)]
    pub struct Condvar(Arc<shuttle::sync::Condvar>);

    pub struct WaitTimeoutResult(bool);

    impl WaitTimeoutResult {
        pub fn timed_out(&self) -> bool {
            self.0
        }
    }

    impl Condvar {
        pub fn new() -> Self {
            Self::default()
        }

        /// Times out when the scheduler chooses to run a timer thread.
        pub fn wait_timeout<'a, T>(
            &self,
            guard: MutexGuard<'a, T>,
            _: Duration,
        ) -> LockResult<(MutexGuard<'a, T>, WaitTimeoutResult)> {
            // The timer holds this until it starts.
            let early = Arc::new(());
            let waiting = Arc::new(());
            let (condvar, unstarted, wanted) =
                (Arc::clone(&self.0), Arc::clone(&early), Arc::downgrade(&waiting));
            shuttle::thread::spawn(move || {
                drop(unstarted);
                while wanted.strong_count() > 0 {
                    condvar.notify_all();
                    shuttle::thread::yield_now();
                }
            });
            let woken = self.0.wait(guard);
            let result = WaitTimeoutResult(Arc::strong_count(&early) == 1);
            match woken {
                Ok(guard) => Ok((guard, result)),
                Err(poison) => Err(PoisonError::new((poison.into_inner(), result))),
            }
        }
    }

    impl core::ops::Deref for Condvar {
        type Target = shuttle::sync::Condvar;

        fn deref(&self) -> &Self::Target {
            &self.0
        }
    }
}

pub mod thread {
    use ::std::io;

    pub use shuttle::thread::*;

    /// Shuttle's builder cannot spawn into a scope. This one can, and ignores names.
    #[derive(Default)]
    pub struct Builder;

    impl Builder {
        pub fn new() -> Self {
            Self
        }

        pub fn name(self, _: String) -> Self {
            self
        }

        pub fn spawn<T: Send + 'static>(
            self,
            run: impl FnOnce() -> T + Send + 'static,
        ) -> io::Result<JoinHandle<T>> {
            Ok(spawn(run))
        }

        pub fn spawn_scoped<'scope, T: Send + 'scope>(
            self,
            scope: &'scope Scope<'scope, '_>,
            run: impl FnOnce() -> T + Send + 'scope,
        ) -> io::Result<ScopedJoinHandle<'scope, T>> {
            Ok(scope.spawn(run))
        }
    }
}

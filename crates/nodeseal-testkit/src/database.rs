//! The conformance suite for a [`Database`] and its transactions.
//!
//! # Examples
//!
//! ```no_run
//! use nodeseal_testkit::database::{Memory, check};
//!
//! // Implement `Subject` for your own database, as `Memory` does.
//! check(&Memory::default()).unwrap();
//! ```

use std::panic::{AssertUnwindSafe, catch_unwind};

use nodeseal::data_keys::{Database, SharedKeys};

mod life;
mod memory;
mod rows;

pub use life::check_under_faults;
pub use memory::Memory;

const SECRETS: &str = "secrets";
const TENANTS: &str = "tenants";

/// An empty database under test, with the labels `secrets` and `tenants`. The suite calls it from several threads.
pub trait Subject: Sync {
    /// The implementation.
    type Database: Database;

    /// Returns another node's connection.
    fn connect(&self) -> Self::Database;

    /// Begins a transaction, stores the result of [`SharedKeys::seal_in`] as the row `id` of `secrets`, calls
    /// `before_commit`, and commits. The row may exist. Returns `false` if it was not committed.
    fn put_in_transaction(
        &self,
        keys: &SharedKeys<Self::Database>,
        id: &[u8],
        value: &[u8],
        before_commit: &mut dyn FnMut(),
    ) -> bool;

    /// Returns a distinct id for each number. By default, it is the number in decimal.
    fn id(&self, number: u16) -> Vec<u8> {
        number.to_string().into()
    }

    /// Runs a future of the database. Override it if that needs a runtime.
    fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        nodeseal::data_keys::block_on(future)
    }

    /// Compacts a database that serves past revisions.
    fn compact(&self, revision: u64) {
        panic!("implement Subject::compact, to compact up to revision {revision}");
    }
}

/// A part of the suite.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rule {
    /// A row changes only if it has its old bytes, and then holds exactly the new ones.
    Swaps,
    /// No row changes unless the stored keys and the tenant's have the guards' stamps.
    Guards,
    /// Pages show every row once, also while others are deleted.
    Pages,
    /// A transaction does not commit after the keys that sealed its value have changed.
    Transactions,
    /// No acknowledged row is lost through key changes and destructions beside writers.
    LifeCycle,
}

/// Runs the suite, and returns the first rule that is broken. The details go to standard error.
pub fn check<S: Subject>(subject: &S) -> Result<(), Rule> {
    let parts: [(_, fn(&S)); 5] = [
        (Rule::Swaps, rows::swaps),
        (Rule::Guards, rows::guards),
        (Rule::Pages, rows::pages),
        (Rule::Transactions, life::transactions),
        (Rule::LifeCycle, life::without_faults),
    ];
    // The suite deletes what it finds.
    assert!(rows::is_empty(subject), "the database under test must be empty");
    parts.into_iter().try_for_each(|(rule, part)| {
        let run = || (part(subject), rows::clear(subject));
        catch_unwind(AssertUnwindSafe(run)).map(drop).map_err(|_| rule)
    })
}

//! The rules that every run must keep. `README.md` has them in a table.

pub mod apart;
pub mod bound;
pub mod history;
pub mod keys;
pub mod progress;
pub mod stops;
pub mod verdicts;

#[derive(Debug, Clone, Copy)]
pub enum Rule {
    /// All nodes apply each write once, at the same index and the same place in its row.
    SameOrder,
    /// An acknowledged write is in the final state, and one that was refused is not.
    Durable,
    /// A read has all that was acknowledged or read before it began, and only what the end has.
    Linearizable,
    /// A node can open its own rows.
    RowsOpen,
    /// All members end with the same state.
    Converges,
    /// Writes resume while a majority is healthy and connected.
    Progress,
    /// After the last fault, all procedures end, and every member's health is `ok`.
    Heals,
    /// The log stays within its bound.
    BoundedLog,
    /// A node starts with any key that the manual says to keep.
    Starts,
    /// A node stops only for a reason that the manual admits, and `stop` works.
    KeepsRunning,
    /// No error advises to forget a store that exists.
    SoundAdvice,
    /// The cluster accepts each step of the manual's procedures.
    Procedures,
    /// An order that is refused has changed no member, record or key.
    Refused,
    /// The result of an order that is done holds, and no slip is done.
    Done,
    /// A report is ok only if no change of the members is half done, and each member is at its address and has its key file.
    Ok,
    /// Once no action is pending, the current keys open each node, and no old key or row opens.
    Keys,
    /// No node takes a request of another cluster, or its old place with an empty directory. No member is refused.
    Apart,
    /// A backup restores what it must hold, and no retired key opens it.
    Backups,
    /// No request is longer than `MAX_REQUEST`.
    RequestSize,
    NoPanic,
    /// What a scripted case expects of the product.
    Expected,
    /// A script has not reached the situation that it is meant to test.
    Setup,
}

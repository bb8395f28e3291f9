//! Embedded key management for cluster orchestrators.
//!
//! A node's data encryption keys (DEKs) are stored in a key file, wrapped for the cluster's unlock key. Its raft log,
//! snapshots and votes are sealed under them. There is no daemon, no socket and no async runtime.
//!
//! | You have | Use | See it run, in the repository |
//! |---|---|---|
//! | a raft cluster with its own state machine | a [`NodeDir`] for each node, and `WithKeys` from a raft adapter | `cargo run -p own-state-machine` |
//! | PostgreSQL, etcd, SQLite or another database | [`SharedKeys`], whose keys are stored beside the rows | `cargo run -p own-database -- sqlite` |
//! | secrets to grant to services | the `cluster` module, and `Manager` from a raft adapter | `cargo run -p nodeseal-example-minimal` |
//! | a raft log that must stay in your own storage | a [`Keyring`] and the [`seal`] module | `cargo run -p own-log` |
//!
//! The [glossary] defines the terms. The manual, in `docs/book` in the repository, has a page for each of these.
//!
//! On Windows, only the second way works: key files and stores are refused there. Memory is locked only on Linux.
//!
//! # Examples
//!
//! ```
//! use nodeseal::seal::{Era, LogId};
//! use nodeseal::store::{Change, Options};
//! use nodeseal::{Identity, Keyring, Protector, Store, UnlockKey};
//!
//! # let dir = tempfile::tempdir()?;
//! # let dir = dir.path();
//! let me = Identity::new("prod", "m1")?;
//! let unlock_key = UnlockKey::generate()?; // give `to_text()` to the operator
//! let keyring = Keyring::create(dir.join("keys"), &me, Protector::unlock_key(&unlock_key), &[])?;
//! let store = Store::create(dir.join("log"), &keyring, Options::new("raft"))?;
//!
//! let mut change = Change::new();
//! change.push(LogId::new(1, Era::term(1)), |out| out.extend_from_slice(b"hello"))?;
//! store.apply(change)?; // encrypted and durable when it returns
//! assert_eq!(store.state().last.index, 1);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Modules
//!
//! - [`data_keys`]: DEKs that live in your own database, and the values, log entries and streams under them.
//! - [`keyring`]: the key file, its slots, lock states, rotation and sweeps.
//! - [`store`]: a durable sealed log in segment files, for any raft engine or none.
//! - [`seal`]: the low-level calls beneath the store: records, batches, streams and cells.
//! - [`key`]: unlock keys, recovery keys, passphrases and the lock record.
//! - [`peers`]: managers that unlock each other after a restart.
//! - [`secret`]: memory that is locked, excluded from core dumps and forks, and wiped.
//! - [`grant`]: references to secrets, and the assignments that nodes receive.
//! - [`audit`]: audit events for secrets and keys. [`audit_file`] stores them in a tamper-evident file.
//! - [`id`] and [`time`]: object ids and timestamps.
//! - [`fs`]: the file system interface, and a simulated file system that injects faults in tests.
//! - [`hazmat`]: the raw secretbox. Most applications do not need it.
//!
//! # Features
//!
//! No feature is enabled by default. Features only add API, except that `upgrade` also lets two deprecated Swarm calls
//! read the first release's files.
//!
//! - `cluster`: the `cluster` module, a deterministic state machine for secrets, services and tasks.
//! - `delivery`: the `delivery` module, which puts secrets in a tmpfs for each task (Linux).
//! - `oci`: a task's secrets as an OCI runtime mount. Implies `delivery`.
//! - `swarm`: the `swarm` module, which reads and modifies the state of a Docker Swarm manager.
//! - `bytes`: `bytes::BufMut` for entries and secrets.
//! - `serde`: `Serialize` for types without secrets, and `Deserialize` for an unlock key. Replicated types serialize as
//!   their own encoding, and `secret::exposed` serializes a secret field.
//! - `tracing`: a sink that sends audit events to a `tracing` subscriber.
//! - `upgrade`: the `upgrade` module, which converts what the first release stored.
//!
//! # Security
//!
//! This crate has not been audited. `SECURITY.md` describes what it does and does not protect against.
//!
//! # Unsafe code
//!
//! Unsafe code is denied everywhere except in these modules:
//!
//! | Module | Use | Reason |
//! |---|---|---|
//! | `crypto::kernel::memory` | vector loads and stores | the intrinsics take raw pointers |
//! | `crypto::kernel::vector`, `crypto::kernel::fours` | calls to functions that need CPU features | they are unsafe to call if the features are missing |
//! | `delivery::mount::attributes` (Linux) | the system call `mount_setattr` | rustix does not wrap it |
//! | `secret::memory` (Linux) | mappings for keys and payloads, and slots in them | the allocator cannot lock pages or exclude them from dumps |
//! | `secret::spare`, `seal::buf_mut` (feature `bytes`) | uninitialized memory for encoders | `bytes::BufMut` is unsafe to implement |

#![cfg_attr(docsrs, feature(doc_cfg))]

/// Tests share helpers with those that use the crate from outside.
#[cfg(test)]
extern crate self as nodeseal;

pub mod audit;
pub mod audit_file;
#[cfg(feature = "cluster")]
pub mod cluster;
mod crypto;
pub mod data_keys;
#[cfg(all(feature = "delivery", target_os = "linux"))]
pub mod delivery;
mod deprecated;
mod error;
pub mod fs;
#[cfg(nodeseal_fuzzing)]
#[doc(hidden)]
pub mod fuzzing;
#[doc = include_str!("glossary.md")]
pub mod glossary {}
pub mod grant;
pub mod hazmat;
pub mod id;
pub mod key;
pub mod keyring;
mod length;
mod node_dir;
pub mod peers;
mod process;
pub mod seal;
pub mod secret;
pub mod store;
#[cfg(feature = "swarm")]
pub mod swarm;
mod threads;
pub mod time;
#[cfg(feature = "upgrade")]
pub mod upgrade;
mod wal;
mod wire;

pub use data_keys::{DataKeys, SharedKeys};
#[doc(hidden)]
#[expect(deprecated, reason = "an old name")]
pub use deprecated::Place;
pub use error::{
    BackupRefusal, Error, ErrorKind, ErrorLocation, KeyTextFault, Misuse, RecoveryFault, Result,
    SavedFault,
};
pub use key::{
    Costs, DekId, Identity, LockRecord, Passphrase, Protection, Reason, RecoveryKey, Rekey,
    UnlockKey,
};
pub use keyring::{Keyring, Keyspace, LockPolicy, LockedKeyring, Opened, Protector, Status, Sweep};
pub use node_dir::{Alert, NodeDir};
pub use store::Store;

/// The README's example must compile and run.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

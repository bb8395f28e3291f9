//! Memory for secrets: 32-byte keys, long-lived payloads, and transient bytes of any length.
//!
//! | | memory | wiped |
//! |---|---|---|
//! | [`SecretKey`], [`GuardedBytes`] | guarded: locked, not in core dumps, not in forked processes | on drop |
//! | [`SecretBytes`] | ordinary | on drop, and when it grows or shrinks |
//!
//! All are filled in place, and are wiped even if filling fails halfway. None can be cloned, compared with `==` or
//! serialized, and their `Debug` shows no contents. They implement `secrecy`'s [`ExposeSecret`], as does every key type
//! whose bytes the caller can read:
//!
//! ```
//! use nodeseal::secret::{ExposeSecret, GuardedBytes, SecretBytes};
//!
//! fn length(password: &impl ExposeSecret<[u8]>) -> usize {
//!     password.expose_secret().len()
//! }
//! assert_eq!(length(&SecretBytes::from(&b"correct horse"[..])), 13);
//! assert_eq!(length(&GuardedBytes::from(&b"correct horse"[..])), 13);
//! ```
//!
//! Memory is guarded on Linux. [`protection`] reports what the system grants, and [`require_protection`] makes it
//! mandatory.
//!
//! # Forks
//!
//! A forked child has zeros where its parent has guarded keys, and never uses them. Calls that seal, open, wrap or
//! unlock with an inherited key fail with [`Misuse::Forked`](crate::Misuse::Forked). Any other use of it panics, such
//! as encoding or comparing it. A daemon therefore forks first, and reads its keys afterwards.
//!
//! # Security
//!
//! These are not guarded:
//!
//! - registers, which the kernel also copies to signal frames and core dumps;
//! - the stack while a computation runs, which overwrites it when it returns;
//! - [`SecretBytes`]: entries, assignments and encoded states in transit, and a store's metadata;
//! - the caller's own buffers.

mod bytes;
mod guarded;
mod key;
#[cfg_attr(not(target_os = "linux"), path = "secret/unguarded.rs")]
mod memory;
mod report;
#[cfg(feature = "bytes")]
mod spare;

pub use bytes::SecretBytes;
pub use guarded::GuardedBytes;
pub(crate) use key::KEY_LEN;
pub use key::SecretKey;
pub(crate) use report::check;
pub use report::{MemoryGuard, ProtectionReport, protection, require_protection};
pub use secrecy::ExposeSecret;

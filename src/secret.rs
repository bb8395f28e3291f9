//! Memory for secrets, which is wiped when it is dropped.
//!
//! A [`SecretKey`] holds a key of 32 bytes, [`GuardedBytes`] a secret that lives long, and [`SecretBytes`] one that is in
//! transit, such as a decrypted log entry. To read one, call `expose`.
//!
//! | | memory | wiped |
//! |---|---|---|
//! | [`SecretKey`], [`GuardedBytes`] | guarded: locked, not in core dumps, not in forked processes | on drop |
//! | [`SecretBytes`] | ordinary | on drop, and when it grows or shrinks |
//!
//! # Examples
//!
//! ```
//! use nodeseal::secret::SecretBytes;
//!
//! let mut password = SecretBytes::new();
//! password.extend_from_slice(b"correct horse");
//! assert_eq!(password.expose(), b"correct horse");
//! assert_eq!(format!("{password:?}"), "SecretBytes(13 bytes)");
//! drop(password); // overwrites the bytes before it frees them
//! ```
//!
//! # What the types guarantee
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
//! # With other crates
//!
//! All three implement `subtle`'s `ConstantTimeEq` and `zeroize`'s `ZeroizeOnDrop`. So does
//! [`UnlockKey`](crate::UnlockKey), and the other keys, shares and passphrases implement `ZeroizeOnDrop`. Types that
//! share their secrets, such as a keyring or a card, do not: the last handle wipes those. [`SecretBytes`] also fits
//! into `Zeroizing` and `SecretBox`:
//!
//! ```
//! use nodeseal::secret::{ExposeSecret, SecretBytes};
//! use secrecy::SecretBox;
//! use subtle::ConstantTimeEq;
//!
//! let typed = SecretBytes::from(String::from("hunter2")); // takes the string's memory, without a copy
//! let stored = SecretBox::new(Box::new(SecretBytes::from(b"hunter2".to_vec())));
//! assert!(bool::from(stored.expose_secret().ct_eq(&typed)));
//! ```
//!
//! Where a value must be `Clone`, share the handle in an `Arc`. A command line's parser is such a place. Give it the
//! name of a file, because other users can read a process's arguments:
//!
//! ```
//! use std::fs::File;
//! use std::sync::Arc;
//!
//! use nodeseal::UnlockKey;
//!
//! # let (file, saved) = (tempfile::NamedTempFile::new()?, UnlockKey::generate()?);
//! # std::fs::write(&file, saved.to_text())?;
//! # let arguments = ["node", "--unlock-key-file", file.path().to_str().unwrap()];
//! let read = |path: &str| std::io::Result::Ok(Arc::new(UnlockKey::read_saved(File::open(path)?)?));
//! let option = clap::Arg::new("key").long("unlock-key-file").value_parser(read);
//! let matches = clap::Command::new("node").arg(option).try_get_matches_from(arguments)?;
//! let key: Option<&Arc<UnlockKey>> = matches.get_one("key");
//! # assert!(key.unwrap().ct_eq(&saved));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! With the `serde` feature, the module `exposed` puts a secret into a command of your state machine.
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
#[cfg(feature = "serde")]
pub mod exposed;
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

//! Helpers for an operator's command line, which keep keys off the terminal and out of error messages.
//!
//! | To | Call |
//! |---|---|
//! | read the key at a node's start | [`read_key`] |
//! | read another secret | [`read_stdin`], [`read_file`] |
//! | print a report, or a secret | [`print`](print()), [`print_secret`] |
//! | show a name or an error | [`Shown`], [`hide_keys`] |
//! | pass an invitation of your own as text | [`encode_invitation`], [`find_invitation`] |
//!
//! The calls that read and print are for Unix.

mod arguments;
mod invitation;
#[cfg(unix)]
#[doc(hidden)]
pub mod prompt;
mod shown;
#[cfg(unix)]
mod streams;

pub use arguments::hide_keys;
#[doc(hidden)]
pub use arguments::{holds_key, is_key_in_arguments};
pub use invitation::{encode_invitation, find_invitation};
pub use shown::Shown;
#[doc(hidden)]
pub use shown::in_json;
#[cfg(unix)]
#[doc(hidden)]
pub use streams::close_to_others;
#[cfg(unix)]
pub use streams::{print, print_secret, read_file, read_key, read_stdin};

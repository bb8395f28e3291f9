//! Runs the Rust blocks of the manual as doctests. `docs/book/check` fails if a page is missing here.

#[cfg(doctest)]
#[doc = include_str!("src/embed/databases.md")]
mod databases {}

#[cfg(doctest)]
#[doc = include_str!("src/embed/engine-free.md")]
mod engine_free {}

#[cfg(doctest)]
#[doc = include_str!("src/embed/other-engines.md")]
mod other_engines {}

#[cfg(doctest)]
#[doc = include_str!("src/embed/own-network.md")]
mod own_network {}

#[cfg(doctest)]
#[doc = include_str!("src/embed/own-database.md")]
mod own_database {}

#[cfg(doctest)]
#[doc = include_str!("src/embed/own-log.md")]
mod own_log {}

#[cfg(doctest)]
#[doc = include_str!("src/embed/own-state-machine.md")]
mod own_state_machine {}

#[cfg(doctest)]
#[doc = include_str!("src/life/reboot.md")]
mod reboot {}

#[cfg(doctest)]
#[doc = include_str!("src/life/recovery.md")]
mod recovery {}

#[cfg(doctest)]
#[doc = include_str!("src/life/restore.md")]
mod restore {}

#[cfg(doctest)]
#[doc = include_str!("src/operate/monitoring.md")]
mod monitoring {}

//! A nodeseal provider and anchor for TPM 2.0.
//!
#![doc = include_str!("../README.md")]

mod anchor;
mod blob;
mod fault;
mod policy;
mod provider;
mod tpm;

pub use anchor::TpmAnchor;
pub use policy::{Policy, SignedPolicy};
pub use provider::TpmProvider;

//! The secrets of a cluster on TiKV's `raft`, whose storage is nodeseal.
//!
//! [`storage`] is raft's log, votes and snapshots in a sealed store. [`node`] is the loop of a node around it, and
//! [`home`] its directory. Copy them into your project.

pub mod home;
pub mod node;
pub mod storage;

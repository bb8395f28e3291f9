//! Types shared by the cluster state and node-side delivery: ids, secret references, targets and assignments.
//!
//! A developer's *reference* specifies which secret a service needs, under which file name and for which user. For each
//! task, the cluster resolves it to a [grant](crate::glossary#grant): one version of the secret as one file. The grants
//! of a node's tasks, with the payloads that they need, form the node's [assignment](crate::glossary#assignment).

mod assignment;
mod id;
mod position;
mod progress;
mod reference;
mod target;
#[cfg(test)]
mod tests;
mod time;
pub(crate) mod wire;

pub use assignment::{Assignment, AssignmentChange, Grant, Scope};
#[cfg(feature = "cluster")]
pub(crate) use id::Folded;
pub(crate) use id::is_name;
pub use id::{NodeId, SecretId, ServiceId, TaskId};
pub use position::{Incarnation, Position};
pub use progress::NodeProgress;
pub use reference::{Follow, Reference, check_references, edit_references};
#[cfg(all(feature = "delivery", target_os = "linux"))]
pub(crate) use target::check_targets;
pub use target::{Mode, Target, parse_owner};
pub use time::Time;

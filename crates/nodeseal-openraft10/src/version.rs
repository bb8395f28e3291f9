//! The differences between openraft 0.10.0-alpha.37 and the stable releases.
//!
//! Cargo does not tell a package which version of a dependency it got, and a feature would have to be set by the users
//! of one version. Name resolution tells: a glob import in a block hides a name outside of it, but only if the
//! imported module has that name.
#![allow(
    unreachable_pub,
    reason = "public signatures mention these items, but nobody needs their names"
)]

use core::borrow::Borrow;

use openraft::raft::{StreamAppendError, StreamAppendResult};
use openraft::type_config::alias::LogIdOf;
use openraft::{Membership, RaftTypeConfig};

/// openraft's own membership, which is the only one that can be stored.
pub(crate) type Members<C> = Membership<<C as RaftTypeConfig>::NodeId, <C as RaftTypeConfig>::Node>;

/// The membership in the entries and snapshots of `C`.
type Configured<C> = <Version as Names<C>>::Membership;

/// The reply of `Raft::append_entries`: `AppendResult`, or `AppendEntriesResponse` in 0.10.0-alpha.37.
pub type AppendReply<C> = <Version as Names<C>>::AppendReply;

/// The alpha's types, under the names that only the stable releases have.
mod alpha {
    #![allow(dead_code, deprecated, reason = "the stable releases hide these")]

    pub(super) type MembershipOf<C> = super::Members<C>;
    pub(super) type AppendResult<C> = openraft::raft::AppendEntriesResponse<C>;
}

/// The version of openraft in this build.
#[derive(Debug)]
pub struct Version;

/// The types that differ.
pub trait Names<C> {
    type Membership;
    type AppendReply;
}

#[allow(unused_imports, reason = "each version uses either the inner or the outer ones")]
const _: () = {
    use alpha::{AppendResult, MembershipOf};
    const _: () = {
        use openraft::raft::*;
        use openraft::type_config::alias::*;

        impl<C: RaftTypeConfig> Names<C> for Version {
            type Membership = MembershipOf<C>;
            type AppendReply = AppendResult<C>;
        }
    };
};

/// A configuration whose `Membership` is openraft's own, as it is by default. Every such configuration implements it.
pub trait PlainMembership: RaftTypeConfig {
    #[doc(hidden)]
    fn configured(members: Members<Self>) -> Configured<Self>;

    #[doc(hidden)]
    fn plain(members: &Configured<Self>) -> &Members<Self>;
}

impl<C: RaftTypeConfig> PlainMembership for C
where
    Configured<C>: From<Members<C>> + Borrow<Members<C>>,
{
    fn configured(members: Members<C>) -> Configured<C> {
        members.into()
    }

    fn plain(members: &Configured<C>) -> &Members<C> {
        members.borrow()
    }
}

/// Makes either version's [`AppendReply`] from the result that both have.
pub(crate) trait Reply<C: RaftTypeConfig> {
    fn of(result: StreamAppendResult<C>) -> Self;
}

impl<C, E> Reply<C> for Result<Option<LogIdOf<C>>, E>
where
    C: RaftTypeConfig,
    E: From<StreamAppendError<C>>,
{
    fn of(result: StreamAppendResult<C>) -> Self {
        result.map_err(E::from)
    }
}

#[allow(deprecated, reason = "the stable releases keep only its name")]
impl<C: RaftTypeConfig> Reply<C> for openraft::raft::AppendEntriesResponse<C>
where
    Self: From<StreamAppendResult<C>>,
{
    fn of(result: StreamAppendResult<C>) -> Self {
        result.into()
    }
}

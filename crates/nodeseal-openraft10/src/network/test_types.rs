//! The types of the network's unit tests.

use crate::{ClusterCommand, ClusterOutcome};

openraft::declare_raft_types!(
    pub(super) Plain: D = ClusterCommand, R = ClusterOutcome, AsyncRuntime = openraft_rt_tokio::TokioRuntime
);

//! openraft's entry around a payload whose data the adapter cannot reach.

use std::fmt;
use std::io::ErrorKind;
use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal_openraft10::LogStore;
use openraft::entry::RaftPayload;
use openraft::{BasicNode, Membership};
use openraft_rt_tokio::TokioRuntime;
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(Types: Payload = Both, AsyncRuntime = TokioRuntime);

#[derive(Debug, Serialize, Deserialize)]
struct Both(Option<String>, Option<Membership<u64, BasicNode>>);

impl fmt::Display for Both {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl RaftPayload for Both {
    type D = String;
    type Membership = Membership<u64, BasicNode>;

    fn blank() -> Self {
        Self(None, None)
    }

    fn with_normal(self, data: String) -> Self {
        Self(Some(data), self.1)
    }

    fn with_membership(self, membership: Self::Membership) -> Self {
        Self(self.0, Some(membership))
    }

    fn get_membership(&self) -> Option<Self::Membership> {
        self.1.clone()
    }
}

#[test]
fn a_custom_payload_in_openrafts_entry_is_refused() {
    let log = LogStore::<Types>::new(nodeseal_testkit::open(Arc::new(SimFs::new())));
    assert_eq!(log.unwrap_err().kind(), ErrorKind::InvalidInput);
}

//! The start of a bare `LogStore`, whose log has entries of other types.

use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal::store::Options;
use nodeseal_raft::Log;
use nodeseal_raft::format::{Entry, LeaderId, LogId, Membership, Payload};
use openraft::storage::RaftLogStorage;

use super::Types;
use crate::adapter::LogStore;

#[tokio::test]
async fn openraft_gets_no_log_of_changed_types_unless_they_are_ignored() {
    for ignores in [false, true] {
        let options = || match Options::new("raft") {
            options if ignores => options.ignore_changed_types(),
            options => options,
        };
        let store = nodeseal_testkit::open_with(Arc::new(SimFs::new()), "/".as_ref(), options).1;
        // It has the bytes of a `BasicNode`, but not the name of its field.
        let nodes = [(1, ("m1".to_owned(),))].into();
        let payload = Payload::<u64, _, ()>::Membership(Membership { configs: Vec::new(), nodes });
        // The types for 0.10 have one leader in each term, whose node is not stored.
        let node = (env!("CARGO_PKG_NAME") == "nodeseal-openraft").then_some(1);
        let id = LogId { leader: LeaderId { term: 1, node }, index: 0 };
        Log::new(store.clone()).unwrap().append([Entry { id, payload }], drop).await.unwrap();

        let mut log = LogStore::<Types>::new(store).unwrap();
        assert_eq!(log.get_log_state().await.is_ok(), ignores);
    }
}

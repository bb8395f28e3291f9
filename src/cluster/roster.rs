//! The id of a raft cluster, the raft ids that its members have had, and those that are being added.
//!
//! All are referrers without secrets, which every release stores. The calls are public for the raft adapters.

use super::{Cluster, Referrer, Request};
use crate::crypto::random;
use crate::error::Result;

/// The referrer's id is the cluster's.
const CLUSTER: &str = "nodeseal.raft.cluster";
/// The referrer's id is a raft id, a space, and the node's name if that is known.
const MEMBER: &str = "nodeseal.raft.member";
/// The referrer's id is the raft id of a node whose `add` has begun, and has not ended.
const JOINING: &str = "nodeseal.raft.joining";
/// The longest raft id, in bytes of text. A name must fit beside it.
const MAX_RAFT_ID: usize = 128;

#[doc(hidden)]
impl Cluster {
    /// Returns a random id for a cluster.
    pub fn new_id() -> Result<String> {
        Ok(format!("{:032x}", u128::from_le_bytes(random::array()?)))
    }

    /// Returns the cluster's ids. If two leaders have each proposed one, a node that has any has the first in the log.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.referrers_from(CLUSTER, "")
    }

    /// Returns the request that gives the cluster this id.
    #[must_use]
    pub fn record_id(id: &str) -> Request {
        Request::put_referrer(Referrer::new(CLUSTER, id), Vec::new())
    }

    /// Returns `true` if a raft id with this text can be recorded.
    #[must_use]
    pub fn can_record(raft_id: &str) -> bool {
        raft_id.len() <= MAX_RAFT_ID && !raft_id.contains(char::is_control)
    }

    /// Returns the request that uses a raft id up, for good. It has a `name` if that node has held the log.
    #[must_use]
    pub fn record_member(raft_id: &str, name: Option<&str>) -> Request {
        let id = format!("{raft_id} {}", name.unwrap_or_default());
        Request::put_referrer(Referrer::new(MEMBER, &id), Vec::new())
    }

    /// Returns `true` if a node has or had this raft id.
    #[must_use]
    pub fn has_used(&self, raft_id: &str) -> bool {
        self.names_of(raft_id).next().is_some()
    }

    /// Returns the name of the node that has held the log under this raft id.
    #[must_use]
    pub fn name_of(&self, raft_id: &str) -> Option<&str> {
        self.names_of(raft_id).find(|name| !name.is_empty())
    }

    /// Returns each raft id that was used, with its node's name. That is empty if the node has not held the log.
    pub fn roster(&self) -> impl Iterator<Item = (&str, &str)> {
        self.referrers_from(MEMBER, "").filter_map(|it| it.rsplit_once(' '))
    }

    /// Returns the request that sets or removes the mark of a node that is to become a voter.
    #[must_use]
    pub fn mark_joining(raft_id: &str, is_joining: bool) -> Request {
        let mark = Referrer::new(JOINING, raft_id);
        if is_joining {
            Request::put_referrer(mark, Vec::new())
        } else {
            Request::remove_referrer(mark)
        }
    }

    /// Returns the raft ids that have that mark.
    pub fn joining(&self) -> impl Iterator<Item = &str> {
        self.referrers_from(JOINING, "")
    }
}

impl Cluster {
    /// Makes this another cluster, which has had no member. It gets its id at once, or the old cluster's leader could take
    /// a restored node over at its first start.
    pub(super) fn renew_roster(&mut self) -> Result<()> {
        for kind in [CLUSTER, MEMBER, JOINING] {
            for old in
                Vec::from_iter(self.referrers_from(kind, "").map(|id| Referrer::new(kind, id)))
            {
                self.referrers.remove(&old);
            }
        }
        self.referrers.insert(Referrer::new(CLUSTER, &Self::new_id()?), [].into());
        Ok(())
    }

    /// Returns the number of referrers that are not the embedder's.
    pub(super) fn reserved_referrers(&self) -> usize {
        const RESERVED: &str = "nodeseal.";
        let rest = self.referrers.iter_from(|it| it.kind.as_str() < RESERVED);
        rest.take_while(|(it, _)| it.kind.starts_with(RESERVED)).count()
    }

    fn names_of<'a>(&'a self, raft_id: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let prefix = format!("{raft_id} ");
        let all = self.referrers_from(MEMBER, &prefix);
        // A name has no space, but another raft id may begin like this one.
        all.map_while(move |it| it.strip_prefix(&prefix)).filter(|name| !name.contains(' '))
    }

    /// Returns the ids of the referrers of one kind, from `first` on.
    fn referrers_from<'a>(
        &'a self,
        kind: &'static str,
        first: &str,
    ) -> impl Iterator<Item = &'a str> + use<'a> {
        let rest = self.referrers.iter_from(|it| (&*it.kind, &*it.id) < (kind, first));
        rest.take_while(move |(it, _)| it.kind == kind).map(|(it, _)| &*it.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Command;
    use crate::time::Time;

    fn with(requests: impl IntoIterator<Item = Request>) -> Cluster {
        let mut cluster = Cluster::new();
        for (index, request) in (1..).zip(requests) {
            cluster.apply(index, Command::new(Time::now(), "", request)).result.unwrap();
        }
        cluster
    }

    #[test]
    fn raft_ids_that_begin_alike_keep_their_own_names() {
        let members =
            [("1", None), ("1", Some("z")), ("1 a", Some("b")), ("10", None), ("2 c", None)];
        let cluster = with(members.map(|(id, name)| Cluster::record_member(id, name)));
        let found =
            ["1", "1 a", "10", "2", ""].map(|id| (cluster.has_used(id), cluster.name_of(id)));
        assert_eq!(
            found,
            [(true, Some("z")), (true, Some("b")), (true, None), (false, None), (false, None)]
        );
    }

    #[test]
    fn the_longest_raft_id_fits_beside_the_longest_name() {
        let (id, name) = ("7".repeat(MAX_RAFT_ID), "n".repeat(64));
        assert!(
            crate::id::NodeId::new(&name).is_ok()
                && crate::id::NodeId::new(&format!("{name}n")).is_err()
        );
        assert!(
            Cluster::can_record(&id)
                && !Cluster::can_record(&format!("{id}7"))
                && !Cluster::can_record("1\n")
        );
        assert_eq!(with([Cluster::record_member(&id, Some(&name))]).name_of(&id), Some(&*name));
    }

    #[test]
    fn a_restored_cluster_has_another_id_and_no_member_but_keeps_the_embedders_referrers() {
        let volume = Request::put_referrer(Referrer::new("volume", "v"), Vec::new());
        let old =
            with([Cluster::record_id("old"), Cluster::record_member("1", Some("m1")), volume]);
        let [one, other] = [(); 2].map(|()| old.restored().unwrap());
        let ids = [&old, &one, &other].map(|it| Vec::from_iter(it.ids()));
        assert!(ids.iter().all(|it| it.len() == 1) && ids[0] != ids[1] && ids[1] != ids[2]);
        assert!(!one.has_used("1"));
        assert_eq!([old.stats().referrers, one.stats().referrers], [1, 1]);
    }
}

//! A cluster objects, from a snapshot and the entries after it.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::{Error, ErrorLocation, Result};
use crate::secret::SecretBytes;
use crate::swarm::finding::{DataLoss, FindingKind, Findings};
use crate::swarm::log::{EntryRecord, MembershipChange, RaftMember};
use crate::swarm::objects::{Node, Secret, Service, SwarmCluster, SwarmObjectKind, Task, id};
use crate::wal::proto::Fields;

/// The objects of a cluster, by id.
///
/// For kinds that do not concern keys or secrets, only the ids are kept.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Objects {
    /// The secrets, payloads included.
    pub secrets: BTreeMap<String, Secret>,
    /// The services.
    pub services: BTreeMap<String, Service>,
    /// The tasks.
    pub tasks: BTreeMap<String, Task>,
    /// The nodes.
    pub nodes: BTreeMap<String, Node>,
    /// The cluster object, including its unlock keys. A complete state has exactly one.
    pub clusters: BTreeMap<String, SwarmCluster>,
    /// Ids of all other objects.
    pub others: BTreeMap<SwarmObjectKind, BTreeSet<String>>,
    /// The members of the raft group by their raft ids.
    pub members: BTreeMap<u64, RaftMember>,
}

/// The operation that an action performs on its object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Create,
    Update,
    Remove,
}

impl Action {
    fn of(number: u64) -> Result<Self> {
        match number {
            1 => Ok(Self::Create),
            2 => Ok(Self::Update),
            3 => Ok(Self::Remove),
            other => Err(Error::unsupported("action on an object", other)),
        }
    }
}

impl Objects {
    /// Returns the number of objects of each kind, omitting kinds that have none.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<SwarmObjectKind, usize> {
        let mut counts = BTreeMap::from([
            (SwarmObjectKind::Secret, self.secrets.len()),
            (SwarmObjectKind::Service, self.services.len()),
            (SwarmObjectKind::Task, self.tasks.len()),
            (SwarmObjectKind::Node, self.nodes.len()),
            (SwarmObjectKind::Cluster, self.clusters.len()),
        ]);
        counts.extend(self.others.iter().map(|(kind, ids)| (*kind, ids.len())));
        counts.retain(|_, count| *count > 0);
        counts
    }
}

/// A consumer of a state: first the content of a snapshot, then the entries after it.
pub(crate) trait Replay {
    /// Inserts or replaces an object. Returns `true` if its id already existed.
    fn put(&mut self, kind: SwarmObjectKind, object: &[u8]) -> Result<bool>;

    /// Removes an object. Returns `true` if it existed.
    fn remove(&mut self, kind: SwarmObjectKind, id: &str) -> bool;

    /// Adds a member of the raft group, or changes it.
    fn put_member(&mut self, member: RaftMember);

    /// Removes a member of the raft group, which does not come back under this id.
    fn remove_member(&mut self, raft_id: u64);

    /// Returns `true` if `raft_id` is the only member, so that what it has written is committed.
    fn is_sole_member(&self, raft_id: u64) -> bool;

    /// Returns `true` if unknown fields must not be skipped.
    fn needs_all(&self) -> bool {
        false
    }

    /// Receives an entry that is not applied because it is not known to be committed.
    fn left_out(&mut self, _entry: &EntryRecord, _content: &SecretBytes) {}

    /// Loads the content of a snapshot. An unreadable object is reported as a finding.
    fn load(&mut self, content: &[u8], location: &ErrorLocation, findings: &mut Findings) {
        if let Err(error) = try_load(self, content, location, findings) {
            content_damaged(findings, location, "the snapshot", &error);
        }
    }

    /// Applies the request of an entry; an empty one changes nothing.
    fn apply(&mut self, request: &[u8], location: &ErrorLocation, findings: &mut Findings) {
        for field in Fields::of(request) {
            let applied = field.and_then(|(number, value)| match number {
                2 => act(self, value.bytes()?, location, findings),
                _ => Ok(()),
            });
            if let Err(error) = applied {
                content_damaged(findings, location, "a change in the entry", &error);
            }
        }
    }

    /// Applies a change of the raft group.
    fn apply_membership(
        &mut self,
        change: &[u8],
        location: &ErrorLocation,
        findings: &mut Findings,
    ) {
        match MembershipChange::parse(change) {
            Ok(change) if change.removes => self.remove_member(change.raft_id),
            Ok(change) => self.put_member(change.member),
            Err(error) => content_damaged(findings, location, "a membership change", &error),
        }
    }
}

fn try_load<R: Replay + ?Sized>(
    to: &mut R,
    content: &[u8],
    location: &ErrorLocation,
    findings: &mut Findings,
) -> Result<()> {
    for field in Fields::of(content) {
        match field? {
            (1, value) if value.uint()? != 0 => {
                return Err(Error::unsupported("version of a snapshot", value.uint()?));
            }
            (1, _) => {}
            (2, value) => {
                for field in Fields::of(value.bytes()?) {
                    match field? {
                        (1, member) => to.put_member(RaftMember::parse(member.bytes()?)?),
                        (2, raft_id) => to.remove_member(raft_id.uint()?),
                        (other, _) if to.needs_all() => {
                            return Err(Error::unsupported("field of a membership", other));
                        }
                        _ => {}
                    }
                }
            }
            (3, value) => {
                for field in Fields::of(value.bytes()?) {
                    let (table, object) = field?;
                    let kind = SwarmObjectKind::in_store(table);
                    let loaded = object.bytes().and_then(|object| to.put(kind, object));
                    if let Err(error) = loaded {
                        content_damaged(findings, location, "an object in the snapshot", &error);
                    }
                }
            }
            (other, _) if to.needs_all() => {
                return Err(Error::unsupported("field of a snapshot", other));
            }
            _ => {}
        }
    }
    Ok(())
}

fn act<R: Replay + ?Sized>(
    on: &mut R,
    action: &[u8],
    location: &ErrorLocation,
    findings: &mut Findings,
) -> Result<()> {
    let (mut what, mut target) = (0, None);
    for field in Fields::of(action) {
        match field? {
            (1, value) => what = value.uint()?,
            (number, value) => target = Some((SwarmObjectKind::in_action(number), value.bytes()?)),
        }
    }
    let action = Action::of(what)?;
    let Some((kind, object)) = target else {
        return Err(Error::corrupted("a change without an object"));
    };
    let existed = match action {
        Action::Remove => on.remove(kind, &id(object)?),
        Action::Create | Action::Update => on.put(kind, object)?,
    };
    if existed == (action == Action::Create) {
        let text = match action {
            Action::Create => "a change creates an object that already exists",
            Action::Update => "a change updates an object that does not exist",
            Action::Remove => "a change removes an object that does not exist",
        };
        findings.warn(FindingKind::ChangeConflict, location.clone(), format!("{text}: {kind}"));
    }
    Ok(())
}

impl Replay for Objects {
    fn put(&mut self, kind: SwarmObjectKind, object: &[u8]) -> Result<bool> {
        Ok(match kind {
            SwarmObjectKind::Secret => {
                let secret = Secret::parse(object)?;
                self.secrets.insert(secret.facts.id.clone(), secret).is_some()
            }
            SwarmObjectKind::Service => {
                let service = Service::parse(object)?;
                self.services.insert(service.id.clone(), service).is_some()
            }
            SwarmObjectKind::Task => {
                let task = Task::parse(object)?;
                self.tasks.insert(task.id.clone(), task).is_some()
            }
            SwarmObjectKind::Node => {
                let node = Node::parse(object)?;
                self.nodes.insert(node.id.clone(), node).is_some()
            }
            SwarmObjectKind::Cluster => {
                let cluster = SwarmCluster::parse(object)?;
                self.clusters.insert(cluster.facts.id.clone(), cluster).is_some()
            }
            _ => !self.others.entry(kind).or_default().insert(id(object)?),
        })
    }

    fn remove(&mut self, kind: SwarmObjectKind, id: &str) -> bool {
        match kind {
            SwarmObjectKind::Secret => self.secrets.remove(id).is_some(),
            SwarmObjectKind::Service => self.services.remove(id).is_some(),
            SwarmObjectKind::Task => self.tasks.remove(id).is_some(),
            SwarmObjectKind::Node => self.nodes.remove(id).is_some(),
            SwarmObjectKind::Cluster => self.clusters.remove(id).is_some(),
            _ => self.others.get_mut(&kind).is_some_and(|ids| ids.remove(id)),
        }
    }

    fn put_member(&mut self, member: RaftMember) {
        self.members.insert(member.raft_id, member);
    }

    fn remove_member(&mut self, raft_id: u64) {
        self.members.remove(&raft_id);
    }

    fn is_sole_member(&self, raft_id: u64) -> bool {
        self.members.len() == 1 && self.members.contains_key(&raft_id)
    }
}

/// A replay that tracks only the members, for callers that have already read the objects or pass them on unparsed.
#[derive(Debug, Default)]
pub(crate) struct Passing {
    members: BTreeSet<u64>,
    removed: BTreeSet<u64>,
}

impl Passing {
    /// Returns whether `raft_id` is still a member, or `None` if it never was one.
    pub(crate) fn is_member(&self, raft_id: u64) -> Option<bool> {
        let known = self.members.contains(&raft_id) || self.removed.contains(&raft_id);
        known.then(|| self.members.contains(&raft_id))
    }

    /// Returns `true` if one of the two removed a member that the other has.
    pub(crate) fn is_parted_from(&self, other: &Self) -> bool {
        !self.removed.is_disjoint(&other.members) || !other.removed.is_disjoint(&self.members)
    }

    pub(crate) fn join(&mut self, mut other: Self) {
        self.members.append(&mut other.members);
        self.removed.append(&mut other.removed);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty() && self.removed.is_empty()
    }
}

impl Replay for Passing {
    fn put(&mut self, _: SwarmObjectKind, _: &[u8]) -> Result<bool> {
        Ok(true)
    }

    fn remove(&mut self, _: SwarmObjectKind, _: &str) -> bool {
        true
    }

    fn put_member(&mut self, member: RaftMember) {
        self.members.insert(member.raft_id);
    }

    fn remove_member(&mut self, raft_id: u64) {
        self.members.remove(&raft_id);
        self.removed.insert(raft_id);
    }

    fn is_sole_member(&self, raft_id: u64) -> bool {
        self.members.len() == 1 && self.members.contains(&raft_id)
    }
}

fn content_damaged(findings: &mut Findings, location: &ErrorLocation, what: &str, error: &Error) {
    let text = format!("{what} opens, but cannot be read: {error}");
    findings.error(FindingKind::ContentCorrupted, location.clone(), text, Some(DataLoss::Content));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a field of bytes.
    fn f(number: u8, bytes: &[u8]) -> Vec<u8> {
        [&[number << 3 | 2, u8::try_from(bytes.len()).unwrap()], bytes].concat()
    }

    fn secret(id: &str, payload: &[u8]) -> Vec<u8> {
        [f(1, id.as_bytes()), f(3, &f(2, payload))].concat()
    }

    fn request(action: u8, table: u8, object: &[u8]) -> Vec<u8> {
        f(2, &[vec![8, action], f(table, object)].concat())
    }

    fn apply(objects: &mut Objects, request: &[u8]) -> Vec<FindingKind> {
        let mut findings = Findings::default();
        objects.apply(request, &ErrorLocation::default(), &mut findings);
        findings.finish().iter().map(|finding| finding.kind).collect()
    }

    #[test]
    fn objects_are_created_updated_and_removed() {
        let mut objects = Objects::default();
        assert!(apply(&mut objects, &request(1, 7, &secret("a", b"one"))).is_empty());
        assert!(apply(&mut objects, &request(2, 7, &secret("a", b"two"))).is_empty());
        assert_eq!(objects.secrets["a"].payload.expose(), b"two");
        assert!(apply(&mut objects, &request(1, 10, &f(1, b"c"))).is_empty());
        assert!(apply(&mut objects, &request(1, 14, &f(1, b"x"))).is_empty());
        assert_eq!(objects.counts()[&SwarmObjectKind::Config], 1);
        assert_eq!(objects.counts()[&SwarmObjectKind::Other(14)], 1);
        assert!(apply(&mut objects, &request(3, 7, &secret("a", b"two"))).is_empty());
        assert!(objects.secrets.is_empty());
        assert!(apply(&mut objects, b"").is_empty());
    }

    #[test]
    fn a_change_that_does_not_fit_is_told() {
        let mut objects = Objects::default();
        let misfit = [FindingKind::ChangeConflict];
        assert_eq!(apply(&mut objects, &request(2, 7, &secret("a", b"1"))), misfit);
        assert_eq!(objects.secrets.len(), 1);
        assert_eq!(apply(&mut objects, &request(1, 7, &secret("a", b"2"))), misfit);
        assert_eq!(apply(&mut objects, &request(3, 7, &secret("b", b""))), misfit);
    }

    #[test]
    fn one_unreadable_change_does_not_hide_the_next() {
        let mut objects = Objects::default();
        let both = [request(1, 7, b"\xff"), request(1, 7, &secret("a", b"1"))].concat();
        assert_eq!(apply(&mut objects, &both), [FindingKind::ContentCorrupted]);
        assert_eq!(objects.secrets.len(), 1);
        let unknown = [request(9, 7, &secret("b", b"1")), f(2, b"\x08\x01")].concat();
        assert_eq!(apply(&mut objects, &unknown), [FindingKind::ContentCorrupted; 2]);
    }
}

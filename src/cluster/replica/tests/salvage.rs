//! Salvages with each entry lost in turn, compared with the state that the whole log has.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::*;
use crate::audit::Action;
use crate::cluster::object::Version;
use crate::cluster::{Salvaged, SecretChange, Selector};
use crate::fs::Fs;
use crate::store::Accept;

/// A replica that notes where each of its entries begins.
struct Noted {
    disk: SimFs,
    replica: Replica,
    /// The index and the offset of each entry.
    starts: Vec<(u64, usize)>,
}

impl Noted {
    fn new(protector: Protector) -> Self {
        let disk = SimFs::new();
        let keyring = Keyring::create(at(&disk, "/keys"), &me(), protector, &[]).unwrap();
        let store = Store::create(at(&disk, "/log"), &keyring, options().segment_size(64 << 10));
        Self { replica: on(&disk, store.unwrap()).unwrap(), disk, starts: Vec::new() }
    }

    fn segment(&self) -> PathBuf {
        let is_segment = |path: &PathBuf| path.extension().is_some_and(|it| it == "wal");
        self.disk.paths().into_iter().rfind(is_segment).unwrap()
    }

    fn ask(&mut self, request: Request) -> u64 {
        skip_snapshot(&self.replica);
        let bytes = self.disk.read_file(&self.segment()).unwrap();
        let start = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        let index = self.replica.propose("alice", request).unwrap().index;
        self.starts.push((index, start));
        index
    }

    fn add(&mut self, name: &str) -> u64 {
        let key = self.replica.view().payload_key().unwrap();
        self.ask(key.create_secret(NewSecret::new(secret(name), name), name.as_bytes()).unwrap())
    }

    /// Returns a copy of the disk with a flipped bit in each of these entries.
    fn without(&self, lost: &[u64]) -> SimFs {
        let (disk, path) = (self.disk.after_kill(), self.segment());
        let mut bytes = disk.read_file(&path).unwrap();
        for (_, start) in self.starts.iter().filter(|(index, _)| lost.contains(index)) {
            bytes[start + 100] ^= 1;
        }
        disk.write_file(&path, &bytes).unwrap();
        disk
    }
}

fn salvage(disk: &SimFs) -> Salvaged {
    let losses = [Accept::Corruption, Accept::Snapshot, Accept::HighWater, Accept::Floor];
    let options = losses.into_iter().fold(options().read_only(), Options::accept);
    let store = Store::open(at(disk, "/log"), &keyring(disk, &[key(1), key(2)]).unwrap(), options);
    Replica::salvage_intact(&store.unwrap(), AUDIT).unwrap()
}

/// Returns a request about a few objects, so that requests meet. Many are refused.
fn request(state: &Cluster, draw: &mut impl FnMut(u64) -> u64) -> Request {
    let mut name = |prefix: &str, of| format!("{prefix}{}", draw(of));
    let (id, service, task, node) = (name("s", 3), name("v", 2), name("t", 3), name("w", 2));
    let (id, service) = (secret(&id), ServiceId::new(&service).unwrap());
    let (task, node) = (TaskId::new(&task).unwrap(), NodeId::new(&node).unwrap());
    let labels = Labels::from_iter((draw(3) > 0).then(|| ("zone".to_owned(), "pci".to_owned())));
    let all = state.secrets.values().filter(|_| draw(3) > 0);
    let uses = all.map(|it| Reference::new(it.id.clone(), &it.name).unwrap()).collect();
    let (key, step) = (state.payload_key().unwrap(), draw(14));
    let Some(held) = state.secrets.get(&id) else {
        return key.create_secret(NewSecret::new(id.clone(), id.as_str()), b"first").unwrap();
    };
    let Some(version) = state.services.get(&service).map(|it| it.meta.index) else {
        return Request::create_service(service.clone(), service.as_str(), labels, uses);
    };
    let mut selector = Selector::default();
    let side = if draw(2) == 0 { &mut selector.nodes } else { &mut selector.services };
    side.insert("zone".to_owned(), None);
    match step {
        _ if !state.nodes.contains(&node) => Request::put_node(node, labels, None),
        0 => key.add_version(&id, held.last + 1, b"next", true).unwrap(),
        1 => Request::remove_version(id, *held.versions.first().unwrap()),
        2 => Request::remove_secret(id),
        3 => Request::update_secret(id, held.meta.index, SecretChange::Selector(selector)),
        4 | 5 => Request::update_service(service, version, labels, uses),
        6 => Request::rollback_service(service, version),
        7 => Request::remove_service(service),
        8 => Request::put_node(node, labels, None),
        9 => Request::remove_node(node),
        _ if !state.tasks.contains(&task) => {
            Request::create_task(task, service, Some(node), TaskState::Running)
        }
        10 | 11 => Request::refresh_task(task),
        12 => Request::update_task(task, None, TaskState::Shutdown),
        _ => Request::remove_task(task),
    }
}

fn grants(state: &Cluster) -> BTreeSet<(ServiceId, SecretId)> {
    let all = state.services().into_iter();
    all.flat_map(|it| it.references.into_iter().map(move |one| (it.id.clone(), one.secret)))
        .collect()
}

fn assigned(state: &Cluster) -> BTreeSet<(TaskId, SecretId, u64)> {
    let of = |id: &TaskId| {
        let grants = state.effective(state.tasks.get(id).unwrap()).unwrap_or_default();
        grants.iter().map(|one| (id.clone(), one.secret.clone(), one.version)).collect::<Vec<_>>()
    };
    state.tasks.keys().flat_map(of).collect()
}

/// Checks that `saved` gives nobody more than `real` does, and names all that it lacks.
fn compare(saved: &Salvaged, real: &Cluster, lost: &[u64], case: &str) {
    let Salvaged { state, untrusted, .. } = saved;
    assert!(grants(state).is_subset(&grants(real)), "{case}");
    assert!(assigned(state).is_subset(&assigned(real)), "{case}");
    assert!(
        grants(real).difference(&grants(state)).all(|it| untrusted.grants.contains(it)),
        "{case}"
    );
    let (has, wants) = (assigned(state), assigned(real));
    assert!(wants.difference(&has).all(|it| untrusted.tasks.contains(&it.0)), "{case}");
    let within = |some: &Labels, all: &Labels| some.keys().all(|key| all.contains_key(key));
    for node in state.nodes() {
        assert!(real.node(&node.id).is_some_and(|it| within(&node.labels, &it.labels)), "{case}");
    }
    for service in state.services() {
        let labels = real.service(&service.id).map(|it| it.labels).unwrap_or_default();
        assert!(within(&service.labels, &labels), "{case}");
    }
    for (id, held) in state.secrets.iter() {
        let right = real.secrets.get(id).unwrap_or_else(|| panic!("{case}: {id} is back"));
        let is_right = |(n, it): (&u64, &Version)| {
            right.versions.get(n).is_some_and(|right| right.payload == it.payload)
        };
        assert!(held.versions.iter().all(is_right), "{case}");
        let is_granted = grants(state).iter().any(|(_, secret)| secret == id);
        assert!(held.selector == right.selector || !is_granted, "{case}");
    }
    // No entry holds more than one payload.
    let mut missing = 0;
    for (id, right) in real.secrets.iter() {
        let has = |n: &&u64| state.secrets.get(id).is_some_and(|it| it.versions.contains(n));
        let lacks = right.versions.keys().filter(|n| !has(n)).count();
        assert!(lacks == 0 || untrusted.secrets.contains(id), "{case}");
        missing += lacks;
    }
    assert!(missing <= lost.len(), "{case}");
    state.restored().unwrap();
}

#[test]
fn whatever_is_lost_nobody_gains_and_every_loss_is_named() {
    let (mut withheld, mut kept) = (0, 0);
    for seed in 1..=nodeseal_testkit::sample::extent(3, 40) {
        let mut random = nodeseal_testkit::Random::new(seed);
        let (mut draw, mut noted) = (|n| random.below(n), Noted::new(Protector::none()));
        let first = noted.replica.view().applied() + 1;
        for _ in 0..50 {
            noted.ask(request(&noted.replica.view(), &mut draw));
        }
        let real = noted.replica.view();
        let whole = salvage(&noted.without(&[]));
        assert!(whole.lost.is_empty() && whole.state.encode().expose() == real.encode().expose());
        for index in first..=real.applied() {
            let lost = [index, index + 1 + draw(9)];
            let lost = &lost[..if draw(3) == 0 { 2 } else { 1 }];
            let saved = salvage(&noted.without(lost));
            assert_eq!(*saved.lost[0].0.start(), index);
            compare(&saved, &real, lost, &format!("seed {seed}, without {lost:?}"));
            withheld += saved.withheld_grants.len().min(saved.withheld_tasks.len());
            kept += usize::from(grants(&saved.state) == grants(&real));
        }
    }
    assert!(withheld > 0 && kept > 50, "{withheld} withheld, {kept} kept");
}

#[test]
fn without_the_audit_file_no_grant_outlives_a_loss() {
    let mut noted = Noted::new(Protector::none());
    let (service, task) = (ServiceId::new("v").unwrap(), TaskId::new("t").unwrap());
    noted.add("a");
    let uses = vec![Reference::new(secret("a"), "a").unwrap()];
    noted.ask(Request::create_service(service.clone(), "v", Labels::new(), uses));
    let node = Some(me().node_id().clone());
    noted.ask(Request::create_task(task.clone(), service.clone(), node, TaskState::Running));
    let lost = noted.add("b");
    noted.add("c");
    let [whole, saved] = [&[][..], &[lost]].map(|lost| {
        let disk = noted.without(lost);
        disk.remove(Path::new(AUDIT)).unwrap();
        salvage(&disk)
    });
    assert!(whole.audit_error.is_some() && grants(&whole.state).len() == 1);
    assert_eq!(names(&saved.state), ["a", "c"]);
    assert!(grants(&saved.state).is_empty() && saved.state.task(&task).is_none());
    assert_eq!(saved.withheld_grants, [(service, secret("a"))].into());
    assert_eq!(saved.withheld_tasks, [task].into());
}

#[test]
fn a_lost_revocation_that_the_audit_file_never_got_stays_revoked() {
    let mut noted = Noted::new(Protector::none());
    noted.add("a");
    let web = ServiceId::new("web").unwrap();
    let references = vec![Reference::new(secret("a"), "a").unwrap()];
    noted.ask(Request::create_service(web.clone(), "web", Labels::new(), references));
    let is_audit = |path: &PathBuf| path.to_string_lossy().contains("audit");
    let audit = noted.disk.after_kill();
    let revoked = noted.ask(Request::remove_service(web.clone()));
    noted.add("later");
    let disk = noted.without(&[revoked]);
    for path in audit.paths().into_iter().filter(is_audit) {
        disk.write_file(&path, &audit.read_file(&path).unwrap()).unwrap();
    }
    let saved = salvage(&disk);
    assert!(saved.audit_error.is_none() && grants(&saved.state).is_empty());
    assert_eq!(saved.withheld_grants, BTreeSet::from([(web, secret("a"))]));
}

#[test]
fn a_salvage_does_not_replace_a_complete_backup() {
    let mut noted = Noted::new(Protector::none());
    let (lost, dir) = (noted.add("a"), tempfile::tempdir().unwrap());
    noted.add("b");
    let (path, keyring) = (dir.path().join("backup"), noted.replica.keyring());
    noted.replica.backup(&path).unwrap();
    let state = salvage(&noted.without(&[lost])).state;
    let replaced = Backup::replace(&path, &state, &me(), &keyring.lock_record(), &keyring.status());
    assert!(matches!(replaced, Err(Error::BackupRefused { .. })), "{replaced:?}");
}

#[test]
fn after_a_lost_key_nothing_new_is_sealed_under_an_earlier_one() {
    let mut noted = Noted::new(Protector::none());
    noted.add("old");
    let leaked = noted.replica.view().payload_key().unwrap();
    let lost = noted.ask(noted.replica.view().new_payload_key(true).unwrap());
    noted.add("under-lost");
    let saved = salvage(&noted.without(&[lost]));
    let fresh = saved.state.payload_key().unwrap();
    let payload = fresh.seal_payload(&secret("new"), 1, b"new").unwrap();
    assert!(!leaked.opens(&secret("new"), 1, &payload));
    assert_eq!(saved.state.under_exposed_key(), [(secret("old"), 1)]);

    noted.ask(noted.replica.view().new_payload_key(false).unwrap());
    noted.add("under-next");
    let saved = salvage(&noted.without(&[lost]));
    assert_eq!(names(&saved.state), ["old", "under-next"]);
    assert_eq!(saved.untrusted.secrets, [secret("under-lost")].into());
}

#[test]
fn past_a_lost_snapshot_the_secrets_under_a_later_key_are_saved() {
    let mut noted = Noted::new(Protector::none());
    noted.add("early");
    noted.add("rotated");
    noted.replica.compact(noted.replica.store().state().last).unwrap();
    noted.ask(noted.replica.view().new_payload_key(false).unwrap());
    noted.add("late");
    let key = noted.replica.view().payload_key().unwrap();
    noted.ask(key.add_version(&secret("rotated"), 2, b"second", true).unwrap());
    let disk = noted.disk.after_kill();
    for path in disk.paths().iter().filter(|path| path.to_string_lossy().contains(".snap")) {
        disk.remove(path).unwrap();
    }
    let saved = salvage(&disk);
    assert_eq!(names(&saved.state), ["late", "rotated"]);
    assert_eq!(saved.untrusted.secrets, [secret("early"), secret("rotated")].into());
    let held = &saved.state.secrets.get(&secret("rotated")).unwrap().versions;
    let opened = key.open(&secret("rotated"), 2, &held.get(&2).unwrap().payload).unwrap();
    assert_eq!(opened.expose(), b"second");
}

/// The release recorded the events of each outcome, and was killed after any number of them.
#[test]
fn the_events_for_nodes_and_labels_follow_those_of_a_release_once() {
    let (service, node) = (ServiceId::new("v").unwrap(), NodeId::new("w").unwrap());
    let pci = Labels::from([("zone".to_owned(), "pci".to_owned())]);
    let card = crate::grant::NodeKey::generate().unwrap().card();
    let mut noted = Noted::new(Protector::none());
    noted.add("a");
    let uses = vec![Reference::new(secret("a"), "a").unwrap()];
    noted.ask(Request::put_node(node.clone(), pci.clone(), Some(card.clone())));
    noted.ask(Request::create_service(service.clone(), "v", pci.clone(), uses));
    noted.ask(Request::put_node(node.clone(), pci, Some(card)));
    noted.ask(Request::put_node(node.clone(), Labels::new(), None));
    noted.ask(Request::remove_node(node));
    noted.ask(Request::remove_service(service));
    let all = lines(&noted.disk);
    let actions: Vec<_> = all.iter().skip(2).map(|(action, _)| action.as_str()).collect();
    let expected = "node.add grant service.label node.update node.remove revoke service.label";
    assert_eq!(actions.join(" "), expected);
    let text = String::from_utf8(noted.disk.read_file(Path::new(AUDIT)).unwrap()).unwrap();
    assert!(text.contains("zone") && !text.contains("pci"));

    let (mut state, mut released) = (Cluster::new(), Vec::new());
    let replayed = noted.replica.store().read(1.., |id, entry| {
        Command::decode(entry).map(|command| released.extend(state.apply(id.index, command).events))
    });
    replayed.unwrap();
    assert_eq!(released.last().unwrap().action, Action::Revoked);
    let (key, _) = Replica::audit_key(noted.replica.store()).unwrap();
    for written in 1..=released.len() {
        let disk = noted.disk.after_kill();
        disk.remove(Path::new(AUDIT)).unwrap();
        disk.remove(&FileSink::end_path(Path::new(AUDIT))).unwrap();
        let sink = FileSink::create_on(Arc::new(disk.clone()), AUDIT.into(), &key).unwrap();
        sink.record_all(&released[..written]).unwrap();
        let (from, old) = (sink.last_index().unwrap(), lines(&disk));
        drop(sink);
        (0..2).for_each(|_| drop(open(&disk).unwrap()));
        let before = old.into_iter().filter(|(_, index)| *index < from);
        let expected = before.chain(all.iter().filter(|(_, index)| *index >= from).cloned());
        assert_eq!(lines(&disk), expected.collect::<Vec<_>>(), "after {written} events");
    }
}

#[test]
fn an_existing_store_gets_a_snapshot_of_its_payload_key() {
    let mut noted = Noted::new(Protector::none());
    noted.add("a");
    let ends: [fn(Replica); 2] = [|it| it.close().unwrap(), |it| drop(it.maintain().unwrap())];
    for end in ends {
        let disk = noted.disk.after_kill();
        let replica = open(&disk).unwrap();
        assert!(replica.wants_snapshot(replica.store()));
        end(replica);
        assert!(open(&disk).unwrap().store().snapshot_at().is_some());
    }
}

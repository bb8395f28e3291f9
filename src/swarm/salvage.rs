//! Salvage of everything that can still be opened into a new directory.

mod files;
mod merge;
mod read;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use files::Files;
use merge::read_merged;
use read::{Opening, Taken, read_best};

use crate::crypto::random;
use crate::error::{Error, ErrorCause, Result};
use crate::fs::{Fs, Lenient, Lock};
use crate::key::UnlockKey;
use crate::secret::SecretKey;
use crate::swarm::certificate::{self, Ca};
use crate::swarm::finding::{DataLoss, Finding, FindingKind, Findings, at};
use crate::swarm::image::Image;
use crate::swarm::key_file::{Contents, NodeKeys};
use crate::swarm::layout::Layout;
use crate::swarm::log::{HardState, RaftMember, SnapshotPoint};
use crate::swarm::objects::{SwarmObjectKind, with_unlock_key};
use crate::swarm::record::{Cipher, Sealer};
use crate::swarm::staging::Staging;
use crate::swarm::state::{Gathered, PLAUSIBLE_LAG, read_key_file};

/// A manager's directory, with its unlock key.
pub(crate) struct Source<'a> {
    pub(crate) fs: &'a dyn Fs,
    pub(crate) dir: &'a Path,
    pub(crate) key: Option<&'a UnlockKey>,
}

impl Source<'_> {
    fn lock(&self) -> Result<Vec<Box<dyn Lock>>> {
        Layout::new(self.dir).lock_to_read(self.fs)
    }
}

/// The highest index and term seen anywhere.
#[derive(Clone, Copy)]
struct Reach {
    index: u64,
    term: u64,
}

impl Reach {
    fn of(found: &Gathered) -> Self {
        let Gathered { log, snapshots, base, commit, .. } = found;
        let points = || snapshots.whole.iter().chain(&log.snapshots);
        let indices = log.entries.iter().map(|entry| entry.index);
        let indices = indices.chain(points().map(|point| point.index));
        let terms = log.entries.iter().filter(|entry| entry.live).map(|entry| entry.term);
        let terms = terms.chain(points().map(|point| point.term));
        Self {
            index: indices.chain([*base, *commit, snapshots.reach(&[]), 1]).max().unwrap_or(1),
            term: terms.chain(log.hard_state.map(|state| state.term)).max().unwrap_or(1).max(1),
        }
    }

    fn max(self, other: Self) -> Self {
        Self { index: self.index.max(other.index), term: self.term.max(other.term) }
    }
}

/// The recoverable contents of a manager's directory, ready to be written to a new one.
#[derive(Debug)]
pub(crate) struct Salvage {
    report: SalvageReport,
    image: Image,
    keys: NodeKeys,
    kek: Option<SecretKey>,
    kek_version: u64,
    cipher: Cipher,
    metadata: Vec<u8>,
    point: SnapshotPoint,
    hard_state: HardState,
    dir: PathBuf,
    files: Files,
    /// The locks on the old log, held until the new directory is written.
    locks: Vec<Box<dyn Lock>>,
}

/// A report of the data that a salvage recovers and the data that is lost.
#[derive(Debug, Clone)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct SalvageReport {
    /// The number of recovered objects of each kind, omitting kinds that have none.
    pub objects: BTreeMap<SwarmObjectKind, usize>,
    /// Raft index that the new directory begins with.
    pub index: u64,
    /// The findings about the original directory. [`Finding::loss`] describes any lost data.
    pub findings: Vec<Finding>,
    /// Human-readable notes on differences from the original and on the consequences of any loss.
    pub notes: Vec<String>,
    /// `true` if dockerd can start from the new directory, which requires a certificate that matches the key.
    pub startable: bool,
}

impl SalvageReport {
    /// Returns the findings that report a loss.
    pub fn losses(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.loss.is_some())
    }
}

impl Salvage {
    /// Reads everything that still opens in `own` and fills gaps from `others`, without changing any of them.
    ///
    /// See [`Directory::salvage`](super::Directory::salvage) for the choice of key file and the errors.
    pub(crate) fn read(own: &Source<'_>, others: &[Source<'_>]) -> Result<Self> {
        let sources = || [own].into_iter().chain(others);
        let disks: Vec<_> = sources().map(|source| Lenient::new(source.fs)).collect();
        let mut lenient = sources().zip(&disks).map(|(source, fs)| Source { fs, ..*source });
        let first = lenient.next().unwrap_or(Source { ..*own });
        let read = Self::read_from(&first, &lenient.collect::<Vec<_>>(), own.fs);
        // Without the key file nothing opens, and its read error says more than its zeros do.
        let mut salvage =
            read.map_err(|error| match read_key_file(own.fs, &Layout::new(own.dir).key_file()) {
                Err(unreadable @ Error::Io { .. }) => unreadable,
                _ => error,
            })?;
        let mut findings = Findings::default();
        for path in disks.iter().flat_map(Lenient::unreadable) {
            let text = "the disk cannot read all of this file";
            if path.starts_with(Layout::new(own.dir).log()) {
                // Zeros in place of the last entries look like the end of the log.
                findings.error(
                    FindingKind::FrameCorrupted,
                    at(&path, None, None),
                    text,
                    Some(DataLoss::Unknown),
                );
            } else {
                salvage.report.notes.push(format!("{}: {text}", path.display()));
            }
        }
        salvage.report.findings.extend(findings.finish());
        Ok(salvage)
    }

    /// `exact` is the file system of `own` with its read errors, for the files that have no checksum.
    fn read_from(own: &Source<'_>, others: &[Source<'_>], exact: &dyn Fs) -> Result<Self> {
        let Source { fs, dir, key } = *own;
        let layout = Layout::new(dir);
        let mut locks = own.lock()?;
        let mut notes = Vec::new();
        let (opening, reach) = if others.is_empty() {
            let opening = read_best::<Image>(fs, dir, &layout, key)?;
            let reach = Reach::of(&opening.found);
            (opening, reach)
        } else {
            read_merged(own, others, &mut locks, &mut notes)?
        };
        let Opening { keys, locked, kek_version, cipher, taken: mut image, found, findings } =
            opening;
        if image.is_empty() {
            if cfg!(not(target_os = "linux")) {
                // The others may have been left out only for their locks.
                others.iter().try_for_each(|other| other.lock().map(drop))?;
            }
            return Err(Error::corrupted(
                "nothing can be salvaged: the log is empty, or the key file does not belong to it",
            )
            .because(ErrorCause::NothingToSalvage)
            .in_file(dir));
        }
        let kek = key.filter(|_| locked);
        let mut salvage = Parts { fs, layout: &layout, found: &found, notes: &mut notes };
        let certified = salvage.instead_of_log(&image, &keys)?;
        // Another node's log says nothing about this one's identity or vote.
        let own_log = certified.is_none().then_some(&found.log);
        let member = certified.map_or_else(|| salvage.member(&image, &keys), Ok)?;
        let known = reach.index.max(image.greatest_version());
        salvage.members(&mut image, &member);
        // With several managers, the store has the key of every version up to that of its last change.
        let is_whole = findings.iter().all(|finding| finding.loss.is_none());
        let is_refuted =
            is_whole && image.members.len() > 1 && kek_version <= image.greatest_version();
        let plausible = salvage.kek_version(kek_version, known);
        let is_believed = plausible == kek_version && !is_refuted;
        let kek_version = salvage.cluster(&mut image, kek, plausible, is_believed)?;
        for gone in image.drop_namesakes() {
            notes.push(format!("left out {gone}"));
        }
        let ca = image.cluster().and_then(|cluster| Ca::of(cluster.expose())).ok();
        let (files, startable) =
            Files::find((fs, exact), dir, &layout, &keys, &member, ca.as_ref(), &mut notes)?;

        let before = own_log.and_then(|log| log.hard_state).unwrap_or_default();
        let term = reach.term;
        let vote = if before.term == term { before.vote } else { 0 };
        let index = known.max(kek_version);
        let fips = image.parsed_cluster().is_ok_and(|cluster| cluster.facts.fips);
        let mandatory = if fips { Cipher::Fernet } else { Cipher::SecretBox };
        let cipher = mandatory.max(cipher).max(found.cipher());
        let hard_state = HardState { term, vote, commit: index };
        let point = SnapshotPoint { index, term, voters: image.members.keys().copied().collect() };
        let metadata =
            own_log.and_then(|log| log.metadata.clone()).unwrap_or_else(|| member.encode());
        let report = SalvageReport { objects: image.counts(), index, findings, notes, startable };
        let kek = kek.map(|key| SecretKey::init(|copy| *copy = *key.secret().expose()));
        let dir = dir.to_owned();
        Ok(Self {
            report,
            image,
            keys,
            kek,
            kek_version,
            cipher,
            metadata,
            point,
            hard_state,
            dir,
            files,
            locks,
        })
    }

    /// Returns the report of recovered and lost data.
    #[must_use]
    pub(crate) const fn report(&self) -> &SalvageReport {
        &self.report
    }

    /// Writes the salvage to `to`, which must be empty or not exist, and appears only once all of it is durable.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Exists`], [`Error::Io`] or [`Error::Random`], leaving nothing at `to`.
    pub(crate) fn write(self, fs: &dyn Fs, to: &Path) -> Result<SalvageReport> {
        let new = Staging::begin(fs, to)?;
        self.files.write(&self.dir, &new)?;
        let dek = random::key()?;
        let contents = Contents {
            tls_key: &self.keys.tls_key,
            kek_version: self.kek_version,
            current: Some(&dek),
            pending: None,
            needs_rotation: false,
            cipher: self.cipher,
        };
        let kek = self.kek.map(UnlockKey::from_key);
        new.file("certificates/swarm-node.key", contents.encode(kek.as_ref())?.expose())?;
        let content = self.image.into_snapshot();
        let with = Sealer { cipher: self.cipher, key: &dek };
        new.state(&self.metadata, &self.point, self.hard_state, with, content)?;
        new.finish()?;
        drop(self.locks);
        Ok(self.report)
    }
}

/// Returns the member that a certificate names.
fn held_by<'a>(image: &'a Image, der: &[u8]) -> Option<&'a RaftMember> {
    image.members.values().find(|member| certificate::contains(der, member.node_id.as_bytes()))
}

/// The inputs from which the new directory is assembled.
struct Parts<'a> {
    fs: &'a dyn Fs,
    layout: &'a Layout,
    found: &'a Gathered,
    notes: &'a mut Vec<String>,
}

impl Parts<'_> {
    fn note(&mut self, text: impl Into<String>) {
        self.notes.push(text.into());
    }

    /// Returns the certificate's node, if the cluster lists it as a member and does not list the log's.
    fn instead_of_log(&mut self, image: &Image, keys: &NodeKeys) -> Result<Option<RaftMember>> {
        let is_listed = |own: &&RaftMember| {
            image.members.values().any(|it| it.raft_id == own.raft_id || it.node_id == own.node_id)
        };
        let Some(logs) = self.found.log.member.as_ref().filter(|own| !is_listed(own)) else {
            return Ok(None);
        };
        let held = certificate::of_key(self.fs, self.layout, Some(&keys.tls_key))?;
        let member = held.and_then(|held| held_by(image, &held.der));
        if let Some(member) = member {
            self.note(format!(
                "the log is of node {}, which the cluster does not list: the new directory belongs \
                 to node {}, like the certificate",
                logs.node_id, member.node_id
            ));
        }
        Ok(member.cloned())
    }

    /// Identifies the node from its log, or else from the store and its certificate.
    fn member(&mut self, image: &Image, keys: &NodeKeys) -> Result<RaftMember> {
        if let Some(member) = &self.found.log.member {
            return Ok(member.clone());
        }
        let member = match certificate::of_key(self.fs, self.layout, Some(&keys.tls_key))? {
            Some(held) => held_by(image, &held.der),
            None => image.members.values().next().filter(|_| image.members.len() == 1),
        };
        let Some(member) = member else {
            return Err(Error::corrupted("cannot determine which cluster member the node was"));
        };
        self.note(format!("without a log, the node is assumed to be member {}", member.node_id));
        Ok(member.clone())
    }

    fn members(&mut self, image: &mut Image, member: &RaftMember) {
        if !image.members.contains_key(&member.raft_id) {
            let others = image.members.len();
            self.note(format!(
                "the salvaged store does not list this node as a member: it is added alongside \
                 {others} others"
            ));
            image.members.insert(member.raft_id, member.clone());
        }
        if image.members.len() > 1 {
            self.note(format!(
                "the cluster has {} managers. If others are alive, do not use the new directory: \
                 remove this manager and let it join again. If they are gone for good, \
                 `force-new-cluster` the new directory before dockerd starts from it",
                image.members.len()
            ));
        }
    }

    /// Returns the unlock key's version, which nothing protects.
    fn kek_version(&mut self, version: u64, known: u64) -> u64 {
        if version <= known.saturating_add(PLAUSIBLE_LAG) {
            return version;
        }
        self.note(format!(
            "kek-version {version} was altered: with it Swarm would ignore every later unlock key; \
             it is set to {known}"
        ));
        known
    }

    /// Ensures that the cluster object does not have an older unlock key than the key file, and returns the file's
    /// version. If that version is not believed, the cluster's key counts as the newer one.
    fn cluster(
        &mut self,
        image: &mut Image,
        kek: Option<&UnlockKey>,
        kek_version: u64,
        is_believed: bool,
    ) -> Result<u64> {
        let Ok(cluster) = image.parsed_cluster() else {
            self.note(
                "the cluster object is lost, and with it the CA's private key: dockerd creates a \
                 new object with autolock off; no certificate can be issued or renewed: move the \
                 secrets to a new cluster",
            );
            return Ok(kek_version);
        };
        let same = cluster.unlock_key().zip(kek).is_some_and(|(store, file)| store.ct_eq(file));
        let version = cluster.facts.meta.version;
        if let Some(kek) = kek.filter(|_| !same && is_believed && version <= kek_version) {
            self.note(
                "the entry that set the unlock key is lost, or kek-version was altered: the store is \
                 updated with the key that the key file is locked with; if that key was retired, \
                 `rotate-unlock-key` before dockerd starts",
            );
            let object = with_unlock_key(image.cluster()?.expose(), kek_version, Some(kek))?;
            image.set_cluster(object)?;
        } else if !same && kek.is_some() {
            self.note(
                "the new directory is locked with an older unlock key than the cluster's: \
                 `rotate-unlock-key` before dockerd starts",
            );
            return Ok(kek_version.min(version.saturating_sub(1)));
        } else if kek.is_none() && cluster.unlock_key().is_some() {
            self.note(
                "the new directory is not locked, like the original, but holds the cluster's \
                 unlock key: treat that key as exposed",
            );
        }
        Ok(kek_version)
    }
}

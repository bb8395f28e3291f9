//! The state of a simulated disk: files, directories, locks and scheduled faults.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Component, Path, PathBuf};

use super::Loss;
use super::content::Content;
use super::fault::{Failure, Fault};
use super::journal::Journal;
use super::names::{Inode, NameChange, Names};
use super::prng::Prng;
use crate::length::wide;

const ROOT: Inode = 0;

#[derive(Clone)]
pub(super) enum Node {
    File(Journal<Content>),
    Dir(Journal<Names>),
}

impl Node {
    pub(super) fn file(bytes: &[u8]) -> Self {
        Self::File(Journal::new(Content::new(bytes)))
    }

    pub(super) fn empty_dir() -> Self {
        Self::Dir(Journal::new(Names::default()))
    }
}

pub(super) struct Disk {
    /// Includes unlinked files, which may still be open.
    nodes: BTreeMap<Inode, Node>,
    /// Locked files, each with its number of shared holders, or 0 for an exclusive lock.
    locked: BTreeMap<Inode, usize>,
    pub(super) operations: u64,
    pub(super) failures: BTreeMap<u64, Failure>,
    pub(super) cut: Option<(u64, Fault)>,
    /// A callback that runs once, right after a file is synced.
    #[cfg(test)]
    pub(super) after_sync: Option<Box<dyn FnOnce() + Send>>,
}

impl Default for Disk {
    fn default() -> Self {
        Self {
            nodes: BTreeMap::from([(ROOT, Node::empty_dir())]),
            locked: BTreeMap::new(),
            operations: 0,
            failures: BTreeMap::new(),
            cut: None,
            #[cfg(test)]
            after_sync: None,
        }
    }
}

impl Disk {
    /// Counts an operation.
    pub(super) fn begin(&mut self) -> Result<(), Failure> {
        let now = self.operations;
        self.operations += 1;
        let failure = self.failures.remove(&now);
        if let Some((cut, fault)) = self.cut.filter(|(cut, _)| *cut <= now) {
            return Err(if cut == now { fault } else { Fault::Crash }.failure());
        }
        failure.map_or(Ok(()), Err)
    }

    /// Takes a shared or exclusive lock. Returns `false` on a conflict.
    pub(super) fn lock(&mut self, inode: Inode, share: bool) -> bool {
        match self.locked.get_mut(&inode) {
            Some(holders) if share && *holders > 0 => *holders += 1,
            Some(_) => return false,
            None => drop(self.locked.insert(inode, usize::from(share))),
        }
        true
    }

    pub(super) fn unlock(&mut self, inode: Inode) {
        match self.locked.get_mut(&inode) {
            Some(holders) if *holders > 1 => *holders -= 1,
            _ => drop(self.locked.remove(&inode)),
        }
    }

    /// Returns the number of bytes that a failing write completes.
    pub(super) fn part(&self, len: usize) -> usize {
        let part = Prng::new(self.operations).up_to(wide(len));
        usize::try_from(part).map_or(len, |part| part.min(len))
    }

    pub(super) fn find(&self, path: &Path) -> io::Result<Inode> {
        self.walk_down(&clean(path))
    }

    fn walk_down(&self, names: &[OsString]) -> io::Result<Inode> {
        names.iter().try_fold(ROOT, |inode, name| {
            self.get(inode, name)?.ok_or_else(|| io::ErrorKind::NotFound.into())
        })
    }

    /// Returns the directory that holds `path`, and the name in it.
    pub(super) fn find_name(&self, path: &Path) -> io::Result<(Inode, OsString)> {
        let mut names = clean(path);
        let name = names.pop().ok_or(io::ErrorKind::ResourceBusy)?;
        Ok((self.walk_down(&names)?, name))
    }

    fn get(&self, dir: Inode, name: &OsStr) -> io::Result<Option<Inode>> {
        Ok(self.dir(dir)?.live().get(name))
    }

    pub(super) fn create(&mut self, path: &Path, node: Node) -> io::Result<Inode> {
        match self.find(path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            found => return found.and(Err(io::ErrorKind::AlreadyExists.into())),
        }
        let (dir, name) = self.find_name(path)?;
        // This may fail, so do it before adding the node.
        self.dir(dir)?;
        let inode = self.insert(node);
        self.dir_mut(dir)?.make(NameChange::Add { name, inode });
        Ok(inode)
    }

    /// Within one directory.
    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let inode = self.find(from)?;
        let (dir, from) = self.find_name(from)?;
        let (to_dir, to) = self.find_name(to)?;
        if to_dir != dir {
            return Err(io::ErrorKind::CrossesDevices.into());
        }
        match self.get(dir, &to)? {
            Some(old) if old == inode => return Ok(()),
            Some(old) => match (self.is_dir(inode), self.dir(old).map(Journal::live)) {
                (true, Ok(names)) if !names.is_empty() => {
                    return Err(io::ErrorKind::DirectoryNotEmpty.into());
                }
                (true, Err(_)) => return Err(io::ErrorKind::NotADirectory.into()),
                (false, Ok(_)) => return Err(io::ErrorKind::IsADirectory.into()),
                (true, Ok(_)) | (false, Err(_)) => {}
            },
            None => {}
        }
        self.dir_mut(dir)?.make(NameChange::Rename { from, to, inode });
        Ok(())
    }

    fn insert(&mut self, node: Node) -> Inode {
        let inode = self.nodes.last_key_value().map_or(ROOT, |(last, _)| last + 1);
        self.nodes.insert(inode, node);
        inode
    }

    pub(super) fn is_dir(&self, inode: Inode) -> bool {
        matches!(self.nodes.get(&inode), Some(Node::Dir(_)))
    }

    pub(super) fn file(&self, inode: Inode) -> io::Result<&Journal<Content>> {
        match self.nodes.get(&inode) {
            Some(Node::File(file)) => Ok(file),
            Some(Node::Dir(_)) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    pub(super) fn file_mut(&mut self, inode: Inode) -> io::Result<&mut Journal<Content>> {
        match self.nodes.get_mut(&inode) {
            Some(Node::File(file)) => Ok(file),
            Some(Node::Dir(_)) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    pub(super) fn dir(&self, inode: Inode) -> io::Result<&Journal<Names>> {
        match self.nodes.get(&inode) {
            Some(Node::Dir(dir)) => Ok(dir),
            Some(Node::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    pub(super) fn dir_mut(&mut self, inode: Inode) -> io::Result<&mut Journal<Names>> {
        match self.nodes.get_mut(&inode) {
            Some(Node::Dir(dir)) => Ok(dir),
            Some(Node::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Puts a file there that is durable at once, and directories above it where they are missing.
    pub(super) fn put(&mut self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut names = clean(path);
        let file = Node::file(bytes);
        let Some(name) = names.pop() else { return Err(io::ErrorKind::IsADirectory.into()) };
        let mut dir = ROOT;
        for name in names {
            dir = match self.get(dir, &name)? {
                Some(inode) => inode,
                None => self.add_durable(dir, name, Node::empty_dir())?,
            };
        }
        match self.get(dir, &name)? {
            Some(inode) if self.is_dir(inode) => Err(io::ErrorKind::IsADirectory.into()),
            // Open handles see the new bytes.
            Some(inode) => {
                self.nodes.insert(inode, file);
                self.dir_mut(dir)?.make_durable(NameChange::Add { name, inode });
                Ok(())
            }
            None => self.add_durable(dir, name, file).map(drop),
        }
    }

    fn add_durable(&mut self, dir: Inode, name: OsString, node: Node) -> io::Result<Inode> {
        let inode = self.insert(node);
        self.dir_mut(dir)?.make_durable(NameChange::Add { name, inode });
        Ok(inode)
    }

    /// Returns every linked node with its path.
    pub(super) fn walk(&self) -> Vec<(PathBuf, Inode)> {
        let mut found = vec![(PathBuf::from("/"), ROOT)];
        let mut next = 0;
        while let Some((path, inode)) = found.get(next).cloned() {
            if let Ok(dir) = self.dir(inode) {
                found.extend(dir.live().iter().map(|(name, inode)| (path.join(name), inode)));
            }
            next += 1;
        }
        found.sort();
        found
    }

    /// Returns the disk as it comes up after a power cut.
    pub(super) fn survivor(&self, loss: Loss, seed: u64) -> Self {
        let mut prng = Prng::new(seed);
        let nodes = self.nodes.iter().map(|(inode, node)| {
            let node = match node {
                Node::File(file) => Node::File(Journal::new(file.survivor(loss, &mut prng))),
                Node::Dir(names) => Node::Dir(Journal::new(names.survivor(loss, &mut prng))),
            };
            (*inode, node)
        });
        Self { nodes: nodes.collect(), ..Self::default() }.without_nameless()
    }

    /// Returns `true` if programs see the same on both.
    pub(super) fn shows_the_same(&self, other: &Self) -> bool {
        let same = |(one, other): (&Node, &Node)| match (one, other) {
            (Node::File(one), Node::File(other)) => one.live() == other.live(),
            (Node::Dir(one), Node::Dir(other)) => one.live() == other.live(),
            _ => false,
        };
        self.nodes.keys().eq(other.nodes.keys())
            && self.nodes.values().zip(other.nodes.values()).all(same)
    }

    /// Returns the disk as the next process finds it when this one was killed.
    pub(super) fn after_kill(&self) -> Self {
        Self { nodes: self.nodes.clone(), ..Self::default() }
    }

    fn without_nameless(mut self) -> Self {
        let named: BTreeSet<Inode> = self.walk().into_iter().map(|(_, inode)| inode).collect();
        self.nodes.retain(|inode, _| named.contains(inode));
        self
    }
}

/// Returns the names on the way from the root.
fn clean(path: &Path) -> Vec<OsString> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => names.push(name.to_owned()),
            Component::ParentDir => {
                names.pop();
            }
            Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
        }
    }
    names
}

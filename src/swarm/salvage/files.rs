//! Salvage of the files other than the key file, the log and the snapshots.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use crate::error::{Error, Result};
use crate::fs::{self, Fs};
use crate::length::wide;
use crate::swarm::certificate::{self, Ca, MAX_CERTIFICATE};
use crate::swarm::key_file::NodeKeys;
use crate::swarm::layout::{Layout, is_linked, names};
use crate::swarm::log::RaftMember;
use crate::swarm::staging::{LOCK, Staging};
use crate::swarm::start;
use crate::time::Time;

/// A placeholder for the certificate, without which dockerd deletes the whole directory at startup.
const NO_CERTIFICATE: &[u8] =
    b"There was no certificate to save. dockerd does not start from this directory, and would \
      delete it if this file were not here.\n";

/// The other files of the directory.
#[derive(Debug)]
pub(super) struct Files {
    /// The relative paths of the files that are copied unchanged.
    copied: Vec<PathBuf>,
    /// The files that are renamed or recreated, with their contents.
    written: Vec<(&'static str, Vec<u8>)>,
}

impl Files {
    /// Collects the files. Also returns `true` if dockerd has the certificates that it needs.
    pub(super) fn find(
        (fs, exact): (&dyn Fs, &dyn Fs),
        dir: &Path,
        layout: &Layout,
        keys: &NodeKeys,
        member: &RaftMember,
        ca: Option<&Ca>,
        notes: &mut Vec<String>,
    ) -> Result<(Self, bool)> {
        let mut copied = Vec::new();
        for part in ["", "worker"] {
            if is_linked(fs, dir, &dir.join(part))? {
                notes.push(format!("{part} is a symbolic link, and is left out"));
                continue;
            }
            let names = spare(Path::new(part), names(fs, &dir.join(part)), notes)?;
            for name in names.flatten().into_iter().flatten().filter(|name| name != LOCK) {
                let name = Path::new(part).join(name);
                let read = spare(&name, read_through(exact, &dir.join(&name)), notes)?;
                copied.extend(read.map(|()| name));
            }
        }
        copied.sort();
        let mut written = Vec::new();
        for name in [start::ADDRESSES, start::MANAGERS] {
            let is_there = copied.iter().any(|copied| copied == Path::new(name));
            if is_there && start::look(fs, dir, name)? == start::Found::Good {
                continue;
            }
            copied.retain(|copied| copied != Path::new(name));
            let made = start::addresses(&member.address).filter(|_| name == start::ADDRESSES);
            if let Some(made) = made {
                notes.push(format!(
                    "{name} is recreated with the node's address {}",
                    member.address
                ));
                written.push((name, made));
            }
        }
        let mut startable = true;
        let mut lacks = |text: &str| {
            startable = false;
            notes.push(format!("{text}: dockerd does not start from the new directory without it"));
        };
        let known = ca.map(|ca| ca.certificate.clone()).filter(|text| !text.is_empty());
        // Certificates are copied verbatim, and a link could lead to any file.
        let linked = |path: &Path| is_linked(fs, dir, path);
        let root = match fs::read(fs, &layout.root_certificate(), MAX_CERTIFICATE) {
            _ if linked(&layout.root_certificate())? => known,
            // One of another CA, or none at all, keeps dockerd from starting.
            Ok(text) if known.is_none() || ca.is_some_and(|ca| ca.is(&text)) => Some(text),
            Ok(_) | Err(Error::Missing(_) | Error::Corrupted { .. }) => known,
            Err(error) => return Err(error),
        };
        // No certificate is issued for a corrupted key, so keep the one that is there.
        let sound = Some(&keys.tls_key).filter(|key| !certificate::x509::is_corrupted_key(key));
        if sound.is_none() {
            lacks("the TLS key is corrupted, and a sound one is needed");
        }
        let held = match certificate::of_key(fs, layout, sound)? {
            Some(held) if linked(&held.path)? => None,
            held => held,
        };
        let now = Time::now();
        let signed = || {
            let (ca, root) = (ca?, root.as_ref()?);
            certificate::issue(ca, root, &keys.tls_key, &member.node_id, now).ok()
        };
        // Files of another manager may have been copied over this one's.
        let is_foreign = held.as_ref().is_some_and(|held| {
            !member.node_id.is_empty()
                && !certificate::contains(&held.der, member.node_id.as_bytes())
        });
        let (text, signed) = match (held, signed) {
            (Some(held), _) if held.is_fit(ca, now) && !held.is_workers() && !is_foreign => {
                (Some(held.text), false)
            }
            (held, signed) => match signed() {
                Some((text, _)) => (Some(text.expose().to_vec()), true),
                None => (held.map(|held| held.text), false),
            },
        };
        if text.is_none() || is_foreign && !signed {
            lacks("there is no certificate for the node's key");
        }
        if root.is_none() {
            lacks("the CA's certificate is missing");
        }
        if is_foreign {
            let node = &member.node_id;
            notes.push(format!(
                "the certificate is another node's: the new directory belongs to node {node}, like the log"
            ));
        }
        if signed {
            notes.push("the node's certificate is reissued".to_owned());
        }
        let text = text.unwrap_or_else(|| NO_CERTIFICATE.to_vec());
        written.push(("certificates/swarm-node.crt", text));
        written.extend(root.map(|text| ("certificates/swarm-root-ca.crt", text)));
        Ok((Self { copied, written }, startable))
    }

    pub(super) fn write(&self, dir: &Path, new: &Staging<'_>) -> Result<()> {
        for name in &self.copied {
            new.copy(name, &dir.join(name))?;
        }
        for (name, text) in &self.written {
            new.file(name, text)?;
        }
        Ok(())
    }
}

/// Notes the failure to read something that dockerd can do without, unless this process lacks the means to read it.
fn spare<T>(name: &Path, read: Result<T>, notes: &mut Vec<String>) -> Result<Option<T>> {
    match read {
        Err(Error::Io { source, .. }) if !fs::lacks_means(&source) => {
            notes.push(format!("{} cannot be read, and is left out: {source}", name.display()));
            Ok(None)
        }
        read => read.map(Some),
    }
}

fn read_through(fs: &dyn Fs, path: &Path) -> Result<()> {
    let file = fs.at(path).open_read()?;
    let (mut block, mut at) = (Zeroizing::new(vec![0; 64 << 10]), 0);
    loop {
        match file.read_at(&mut block, at) {
            Ok(0) => return Ok(()),
            Ok(read) => at += wide(read),
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) => return Err(Error::io("read", path, e)),
        }
    }
}

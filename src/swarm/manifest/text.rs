//! The text of a manifest.

use core::fmt::Write as _;

use super::tags::{Tag, TagKey};
use super::{Body, DIGEST, EARLIER_HEAD, Form, Manifest, RecordDigest, RecordKind, SegmentDigest};
use crate::error::{Error, ErrorCause, Result};
use crate::key::valid_name;

/// The maximum text size, in bytes: some 700,000 records.
pub(super) const LIMIT: usize = 64 << 20;

impl Manifest {
    /// Parses a manifest. [`Directory::verify`](crate::swarm::Directory::verify) checks its authenticity.
    ///
    /// # Errors
    ///
    /// - [`Error::Unsupported`] for a later version.
    /// - [`Error::EarlierRelease`] for an attestation, which `upgrade::read_attestation` reads.
    /// - [`Error::Corrupted`] if the text is not a manifest in canonical form.
    pub fn parse(text: &[u8]) -> Result<Self> {
        Self::parse_as(text, Form::default())
    }

    fn parse_as(text: &[u8], form: Form) -> Result<Self> {
        if text.len() > LIMIT {
            return Err(Error::corrupted("the manifest is too large"));
        }
        let no_text =
            |_| Error::corrupted("the manifest is not UTF-8 text").because(ErrorCause::OtherFormat);
        let text = core::str::from_utf8(text).map_err(no_text)?;
        let Some(rest) = text.strip_prefix(form.head) else {
            if text.starts_with(EARLIER_HEAD) {
                return Err(Error::earlier("the attestation"));
            }
            let later = text.strip_prefix("nodeseal-swarm-manifest ");
            return Err(match later.and_then(|rest| rest.split('\n').next()) {
                Some(version) if version.len() <= 20 => {
                    Error::unsupported("version of an integrity manifest", version)
                }
                _ => Error::corrupted("not an integrity manifest").because(ErrorCause::OtherFormat),
            });
        };
        let mut parsed = Self { body: Body { form, ..Body::default() }, tags: Vec::new() };
        for line in rest.lines() {
            let fields: Vec<&str> = line.split(' ').take(6).collect();
            parsed.line(&fields).ok_or(Error::corrupted("the manifest has an invalid line"))?;
        }
        valid_name("node", &parsed.body.node)
            .map_err(|_| Error::corrupted("a manifest without a node"))?;
        if parsed.to_text() == text {
            Ok(parsed)
        } else {
            Err(Error::corrupted("the manifest is not in canonical form"))
        }
    }

    /// Reads a manifest from a file as people save it: in another encoding, or with other line endings, indentation,
    /// empty lines or lines that begin with `#`.
    ///
    /// # Errors
    ///
    /// Fails like [`Manifest::parse`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// let manifest = nodeseal::swarm::Manifest::from_saved(&std::fs::read("mailed.txt")?)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn from_saved(bytes: &[u8]) -> Result<Self> {
        Self::from_saved_as(bytes, Form::default())
    }

    pub(crate) fn from_saved_as(bytes: &[u8], form: Form) -> Result<Self> {
        let strict = Self::parse_as(bytes, form);
        // Another kind of file is refused without a copy of it.
        let start = crate::key::plain(bytes.get(..4096).unwrap_or(bytes));
        let has_head = start.expose().windows(8).any(|word| word == b"nodeseal");
        if strict.is_ok() || bytes.len() > LIMIT || !has_head {
            return strict;
        }
        let (plain, mut text) = (crate::key::plain(bytes), Vec::new());
        for line in plain.expose().split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii) {
            if !matches!(line, [] | [b'#', ..]) {
                text.extend(line.iter().chain(b"\n"));
            }
        }
        Self::parse_as(&text, form)
    }

    /// Returns the manifest as text.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = self.body.to_text();
        for Tag { of, id, tag } in &self.tags {
            line(&mut text, format_args!("tag {} {} {}", of.name(), hex(id), hex(tag)));
        }
        text
    }

    /// Parses one line. The order of lines is checked later, by re-encoding the manifest.
    fn line(&mut self, fields: &[&str]) -> Option<()> {
        let body = &mut self.body;
        match fields {
            ["node", node] => body.node = (*node).to_owned(),
            ["key-file", locked, version, rotate] => {
                body.locked = *locked == "locked";
                body.kek_version = if *version == "-" { None } else { Some(number(version)?) };
                body.needs_rotation = *rotate == "rotate";
            }
            ["segment", name] => {
                body.segments.push(SegmentDigest { name: (*name).to_owned(), records: Vec::new() })
            }
            ["snapshot", name, digest] => {
                body.snapshots.push(((*name).to_owned(), bytes(digest)?));
            }
            ["tag", of, id, tag] => {
                let of = [TagKey::Dek, TagKey::Unlock].into_iter().find(|key| key.name() == *of)?;
                self.tags.push(Tag { of, id: bytes(id)?, tag: bytes(tag)? });
            }
            _ => {
                let record = record(fields)?;
                body.segments.last_mut()?.records.push(record);
            }
        }
        Some(())
    }
}

impl Body {
    /// Encodes everything except the tags.
    pub(super) fn to_text(&self) -> String {
        let mut text = self.form.head.to_owned();
        line(&mut text, format_args!("node {}", self.node));
        let locked = if self.locked { "locked" } else { "clear" };
        let rotate = if self.needs_rotation { "rotate" } else { "settled" };
        let version =
            self.kek_version.map_or_else(|| "-".to_owned(), |version| version.to_string());
        line(&mut text, format_args!("key-file {locked} {version} {rotate}"));
        for segment in &self.segments {
            line(&mut text, format_args!("segment {}", segment.name));
            for RecordDigest { kind, digest } in &segment.records {
                let digest = hex(digest);
                match kind {
                    RecordKind::Entry { index, term, kind } => {
                        line(&mut text, format_args!("entry {index} {term} {kind} {digest}"));
                    }
                    RecordKind::Metadata => line(&mut text, format_args!("metadata {digest}")),
                    RecordKind::State => line(&mut text, format_args!("state {digest}")),
                    RecordKind::SnapshotPoint => {
                        line(&mut text, format_args!("snapshot-point {digest}"));
                    }
                }
            }
        }
        for (name, digest) in &self.snapshots {
            line(&mut text, format_args!("snapshot {name} {}", hex(digest)));
        }
        text
    }
}

fn record(fields: &[&str]) -> Option<RecordDigest> {
    let (kind, digest) = match fields {
        ["entry", index, term, kind, digest] => {
            let (index, term, kind) = (number(index)?, number(term)?, number(kind)?);
            (RecordKind::Entry { index, term, kind }, digest)
        }
        ["metadata", digest] => (RecordKind::Metadata, digest),
        ["state", digest] => (RecordKind::State, digest),
        ["snapshot-point", digest] => (RecordKind::SnapshotPoint, digest),
        _ => return None,
    };
    Some(RecordDigest { kind, digest: bytes::<DIGEST>(digest)? })
}

fn line(text: &mut String, fields: core::fmt::Arguments<'_>) {
    // Writing to a string does not fail.
    let _ = writeln!(text, "{fields}");
}

fn number(text: &str) -> Option<u64> {
    text.parse().ok()
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 2);
    for byte in bytes {
        let _ = write!(text, "{byte:02x}");
    }
    text
}

fn bytes<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut out = [0; N];
    if text.len() != 2 * N || !text.is_ascii() {
        return None;
    }
    for (byte, digits) in out.iter_mut().zip(text.as_bytes().chunks(2)) {
        *byte = u8::from_str_radix(core::str::from_utf8(digits).ok()?, 16).ok()?;
    }
    Some(out)
}

//! The key file's text: one fact a line, in one canonical form.

use core::fmt::Write as _;
use core::str::{FromStr, Split};
use std::path::Path;

use base64ct::{Base64Unpadded, Encoding};

use super::slot::{CONFIRM_LEN, Head, MAX_BLOB, Opener, WrappedSlot, commitment};
use crate::crypto::sha256;
use crate::error::{Error, Result};
use crate::fs::{self, Fs};
use crate::key::{Costs, Identity, MAX_PASSPHRASES, MAX_PROVIDERS, RECOVERY, UNLOCK, valid_name};
use crate::secret::{SecretBytes, SecretKey};

/// The size of the largest key file, in bytes.
pub(crate) const MAX_FILE: usize = 4 << 20;
/// The size of the largest part above the line `sealed`, in bytes.
const MAX_HEADER: usize = 256 << 10;
const MAX_SLOTS: usize = 16;
/// The maximum number of unlock key slots: the current one, followed by a pending one.
const MAX_UNLOCK: usize = 2;
const MAGIC: &str = "nodeseal-keys";
const VERSION: u32 = 1;
/// The placeholder for absent parameters or an absent blob.
const NOTHING: &str = "-";
/// The scope of a recovery key.
const OF_CLUSTER: &str = "cluster";
const OF_NODE: &str = "node";

/// A key file as it is stored on disk.
pub(crate) struct KeyFile {
    pub(crate) header: Header,
    /// The sealed key set.
    pub(super) sealed: Vec<u8>,
    /// It was read from the spare, because the key file is damaged.
    pub(super) is_spare: bool,
}

/// The lines above `sealed`.
pub(crate) struct Header {
    pub(crate) identity: Identity,
    pub(crate) epoch: u64,
    pub(crate) kek_version: u64,
    pub(super) slots: Slots,
    /// The commitment to the file key, which ensures that all slots hold the same one.
    pub(super) commit: [u8; CONFIRM_LEN],
}

pub(super) enum Slots {
    /// The file key in plaintext, alone.
    Clear(SecretKey),
    Wrapped(Vec<SlotLine>),
}

pub(super) enum SlotLine {
    Known(WrappedSlot),
    /// Of a kind that this version does not know: what follows the word `slot`.
    Unknown(String),
}

impl Header {
    /// Makes the lines that go with `file_key`, which is wrapped in `slots`.
    pub(super) fn new(
        identity: Identity,
        epoch: u64,
        kek_version: u64,
        slots: Slots,
        file_key: &SecretKey,
    ) -> Self {
        Self { identity, epoch, kek_version, slots, commit: commitment(file_key) }
    }

    /// Returns the lines, with which the sealed key set authenticates.
    pub(super) fn encode(&self) -> SecretBytes {
        let mut text = Text::default();
        text.line(&format!("{MAGIC} {VERSION}"));
        text.line(&format!("cluster {}", self.identity.cluster()));
        text.line(&format!("node {}", self.identity.node()));
        text.line(&format!("epoch {}", self.epoch));
        text.line(&format!("kek-version {}", self.kek_version));
        match &self.slots {
            Slots::Clear(file_key) => {
                text.push("slot none ");
                text.base64(file_key.expose());
                text.push("\n");
            }
            Slots::Wrapped(slots) => slots.iter().for_each(|slot| text.slot(slot)),
        }
        text.push("commit ");
        text.base64(&self.commit);
        text.push("\n");
        text.0
    }

    fn parse<'a>(lines: &mut Lines<'a>) -> Result<(Self, &'a str)> {
        let cluster = lines.fact("cluster")?;
        let node = lines.fact("node")?;
        let identity = Identity::new(cluster, node).map_err(|_| malformed())?;
        let epoch = number(lines.fact("epoch")?)?;
        let kek_version = number(lines.fact("kek-version")?)?;
        let mut slots = Vec::new();
        let mut clear = None;
        loop {
            let line = lines.next()?;
            if let Some(commit) = line.strip_prefix("commit ") {
                let (commit, sealed) = (base64(commit)?, lines.fact("sealed")?);
                let slots = match clear {
                    None => Slots::Wrapped(slots),
                    Some(file_key) if slots.is_empty() => Slots::Clear(file_key),
                    Some(_) => return Err(malformed()),
                };
                return Ok((Self { identity, epoch, kek_version, slots, commit }, sealed));
            }
            let slot = line.strip_prefix("slot ").ok_or_else(malformed)?;
            if let Some(file_key) = slot.strip_prefix("none ") {
                let key = SecretKey::try_init(|bytes| base64_into(file_key, bytes))?;
                if clear.replace(key).is_some() {
                    return Err(malformed());
                }
            } else {
                slots.push(parse_slot(slot)?);
            }
            if slots.len() > MAX_SLOTS || too_many(&slots) {
                return Err(Error::corrupted("the key file has too many slots"));
            }
        }
    }
}

impl KeyFile {
    /// Returns the whole file.
    pub(super) fn encode(header: &SecretBytes, sealed: &[u8]) -> SecretBytes {
        let mut text = Text(SecretBytes::with_capacity(header.len() + sealed.len() * 2 + 128));
        text.0.extend_from_slice(header.expose());
        text.push("sealed ");
        text.base64(sealed);
        text.push("\n");
        let check = check(text.0.expose());
        text.line(&format!("check {check}"));
        text.0
    }

    pub(crate) fn parse(bytes: &SecretBytes) -> Result<Self> {
        if !bytes.expose().starts_with(MAGIC.as_bytes()) {
            return Err(Error::corrupted("not a nodeseal key file, or its start is overwritten"));
        }
        if bytes.len() > MAX_FILE {
            return Err(Error::corrupted("the key file is larger than its format allows"));
        }
        let text = core::str::from_utf8(bytes.expose()).map_err(|_| malformed())?;
        // The checksum comes first: it distinguishes accidental corruption from everything else.
        let above = checked(text).ok_or(Error::corrupted("the key file's checksum is wrong"))?;
        let mut lines = Lines(above.split('\n'));
        let version: u32 = number(lines.fact(MAGIC)?)?;
        if version != VERSION {
            return Err(Error::unsupported("key file version", version));
        }
        if is_earlier(above) {
            return Err(Error::earlier("the key file"));
        }
        let (header, sealed) = Header::parse(&mut lines)?;
        let sealed = Base64Unpadded::decode_vec(sealed).map_err(|_| malformed())?;
        let encoded = header.encode();
        if encoded.len() > MAX_HEADER {
            return Err(Error::corrupted("the key file's header is larger than its format allows"));
        }
        if Self::encode(&encoded, &sealed).expose() != bytes.expose() {
            return Err(Error::corrupted("the key file is not in its canonical form"));
        }
        Ok(Self { header, sealed, is_spare: false })
    }
}

/// Returns `true` for the first release's lines, which have the same version: `sealed` follows a slot with a short
/// public key or none, and there is no `commit`.
fn is_earlier(above: &str) -> bool {
    let mut lines = above.lines().rev().map(|line| line.splitn(9, ' ').collect::<Vec<_>>());
    let (last, slot) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    let is_old_slot = match slot[..] {
        ["slot", "none", _] => true,
        ["slot", _, _, _, x25519, _, _, _] => x25519.len() == 43,
        _ => false,
    };
    last.first() == Some(&"sealed")
        && is_old_slot
        && lines.all(|words| words.first() != Some(&"commit"))
}

/// Returns the lines above the checksum, if that is right.
fn checked(text: &str) -> Option<&str> {
    let above = text.trim_end_matches(|c| c != '\n').trim_end_matches('\n');
    let above = above.rfind('\n').map_or("", |end| &text[..=end]);
    (text[above.len()..] == format!("check {}\n", check(above.as_bytes()))).then_some(above)
}

/// Returns `true` if `bytes` are as some program wrote them, whether or not this version can parse them.
pub(super) fn has_checksum(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| checked(text).is_some())
}

fn too_many(slots: &[SlotLine]) -> bool {
    let kinds = || {
        slots.iter().filter_map(|slot| match slot {
            SlotLine::Known(slot) => Some(&slot.head.kind),
            SlotLine::Unknown(_) => None,
        })
    };
    let count = |of: fn(&Opener) -> bool| kinds().filter(|kind| of(kind)).count();
    // A recovery key and a provider have one slot each.
    let twice = |kind: &Opener| kinds().filter(|other| *other == kind).count() > 1;
    count(|kind| *kind == Opener::Unlock) > MAX_UNLOCK
        || count(|kind| matches!(kind, Opener::Passphrase(_))) > MAX_PASSPHRASES
        || count(|kind| matches!(kind, Opener::Provider(_))) > MAX_PROVIDERS
        || kinds().any(|kind| {
            matches!(kind, Opener::Recovery { .. } | Opener::Provider(_)) && twice(kind)
        })
}

fn parse_slot(line: &str) -> Result<SlotLine> {
    let mut fields = line.split(' ');
    let mut field = || fields.next().ok_or_else(malformed);
    let word = match field()? {
        word @ (UNLOCK | RECOVERY | "passphrase" | "provider") => word,
        "none" => return Err(malformed()),
        word if !word.is_empty() && line.bytes().all(|b| b.is_ascii_graphic() || b == b' ') => {
            return Ok(SlotLine::Unknown(line.to_owned()));
        }
        _ => return Err(malformed()),
    };
    let id = base64(field()?)?;
    let kind = match (word, field()?) {
        (UNLOCK, NOTHING) => Opener::Unlock,
        (RECOVERY, of @ (OF_CLUSTER | OF_NODE)) => {
            Opener::Recovery { of_cluster: of == OF_CLUSTER }
        }
        ("passphrase", costs) => Opener::Passphrase(parse_costs(costs)?),
        ("provider", name) if valid_name("provider", name).is_ok() => {
            Opener::Provider(name.to_owned())
        }
        _ => return Err(malformed()),
    };
    let head = Head { kind, id, blob: parse_blob(field()?)? };
    let slot = WrappedSlot {
        head,
        confirm: base64(field()?)?,
        share: boxed(field()?)?,
        wrapped: base64(field()?)?,
    };
    if fields.next().is_some() { Err(malformed()) } else { Ok(SlotLine::Known(slot)) }
}

fn parse_blob(text: &str) -> Result<Vec<u8>> {
    if text == NOTHING {
        return Ok(Vec::new());
    }
    if text.is_empty() || text.len() > MAX_BLOB.div_ceil(3) * 4 {
        return Err(malformed());
    }
    match Base64Unpadded::decode_vec(text) {
        Ok(blob) if blob.len() <= MAX_BLOB => Ok(blob),
        _ => Err(malformed()),
    }
}

pub(crate) fn parse_costs(text: &str) -> Result<Costs> {
    let mut parts = text.split(',').map(number::<u32>);
    let mut part = || parts.next().unwrap_or_else(|| Err(malformed()));
    let costs = Costs::new(part()?, part()?, part()?)
        .map_err(|_| Error::corrupted("a passphrase slot's costs are out of bounds"))?;
    if parts.next().is_some() { Err(malformed()) } else { Ok(costs) }
}

pub(crate) fn check(above: &[u8]) -> String {
    let mut hex = String::with_capacity(64);
    for byte in sha256::digest(&[above]) {
        // Writing to a string does not fail.
        let _ = write!(hex, "{byte:02x}");
    }
    hex
}

pub(crate) fn malformed() -> Error {
    Error::corrupted("the key file is malformed")
}

pub(crate) fn number<T: FromStr>(text: &str) -> Result<T> {
    text.parse().map_err(|_| malformed())
}

pub(crate) fn base64<const N: usize>(text: &str) -> Result<[u8; N]> {
    let mut bytes = [0; N];
    base64_into(text, &mut bytes)?;
    Ok(bytes)
}

/// Like [`base64`], in memory of its own.
fn boxed<const N: usize>(text: &str) -> Result<Box<[u8; N]>> {
    let mut bytes = Box::new([0; N]);
    base64_into(text, &mut *bytes)?;
    Ok(bytes)
}

pub(crate) fn base64_into(text: &str, bytes: &mut [u8]) -> Result<()> {
    let wanted = bytes.len();
    match Base64Unpadded::decode(text, bytes) {
        Ok(decoded) if decoded.len() == wanted => Ok(()),
        _ => Err(malformed()),
    }
}

pub(crate) struct Lines<'a>(pub(crate) Split<'a, char>);

impl<'a> Lines<'a> {
    pub(crate) fn next(&mut self) -> Result<&'a str> {
        self.0.next().ok_or_else(malformed)
    }

    pub(crate) fn fact(&mut self, name: &str) -> Result<&'a str> {
        self.next()?
            .strip_prefix(name)
            .and_then(|rest| rest.strip_prefix(' '))
            .ok_or_else(malformed)
    }
}

#[derive(Default)]
struct Text(SecretBytes);

impl Text {
    fn push(&mut self, text: &str) {
        self.0.extend_from_slice(text.as_bytes());
    }

    fn line(&mut self, text: &str) {
        self.push(text);
        self.push("\n");
    }

    fn base64(&mut self, bytes: &[u8]) {
        let start = self.0.len();
        self.0.resize(start + Base64Unpadded::encoded_len(bytes));
        let encoded = Base64Unpadded::encode(bytes, &mut self.0.expose_mut()[start..]);
        debug_assert!(encoded.is_ok());
    }

    fn slot(&mut self, slot: &SlotLine) {
        match slot {
            SlotLine::Unknown(line) => self.line(&format!("slot {line}")),
            SlotLine::Known(slot) => {
                let head = &slot.head;
                self.push(&format!("slot {} ", head.kind.word()));
                self.base64(&head.id);
                let parameters = match &head.kind {
                    Opener::Unlock => NOTHING.to_owned(),
                    Opener::Recovery { of_cluster } => {
                        if *of_cluster { OF_CLUSTER } else { OF_NODE }.to_owned()
                    }
                    Opener::Passphrase(c) => {
                        format!("{},{},{}", c.memory_kib(), c.passes(), c.lanes())
                    }
                    Opener::Provider(name) => name.clone(),
                };
                self.push(&format!(" {parameters} "));
                if head.blob.is_empty() {
                    self.push(NOTHING);
                } else {
                    self.base64(&head.blob);
                }
                for bytes in [&slot.confirm[..], &*slot.share, &slot.wrapped] {
                    self.push(" ");
                    self.base64(bytes);
                }
                self.push("\n");
            }
        }
    }
}

/// Reads and parses the key file, and also returns its bytes.
pub(super) fn read(fs: &dyn Fs, path: &Path) -> Result<(KeyFile, SecretBytes)> {
    let bytes = SecretBytes::from_vec(fs::read(fs, path, MAX_FILE)?);
    let file = KeyFile::parse(&bytes).map_err(|error| error.in_file(path))?;
    Ok((file, bytes))
}

//! Reads the first release's key file: its text, its slots and its key set.
//!
//! The header is the key set's AAD as it stands, so its form needs no check beyond what reading it takes.

use base64ct::{Base64Unpadded, Encoding};
use subtle::ConstantTimeEq;

use crate::crypto::x25519::{self, POINT_LEN};
use crate::crypto::{hkdf, verdict, xchacha};
use crate::error::{Error, Misuse, Result};
use crate::key::{Costs, Dek, MAX_DEKS, MAX_PASSPHRASES, Mode, Reason, Reasons};
use crate::keyring::format::{Lines, base64, base64_into, malformed, number, parse_costs};
use crate::keyring::{KeyFile, Location};
use crate::secret::{KEY_LEN, SecretBytes, SecretKey};

/// A key file of the first release. Nothing in it is authenticated.
pub(super) struct OldKeyFile {
    pub(super) cluster: String,
    pub(super) node: String,
    pub(super) epoch: u64,
    pub(super) kek_version: u64,
    /// The file key, if the file is not locked.
    pub(super) clear: Option<SecretKey>,
    pub(super) slots: Vec<OldSlot>,
    pub(super) bytes: SecretBytes,
    /// The length of the lines above `sealed`, in bytes.
    header_len: usize,
    sealed: Vec<u8>,
}

/// The file key, wrapped for the unlock key or a passphrase.
pub(super) struct OldSlot {
    pub(super) salt: [u8; 16],
    /// `None` for the unlock key.
    pub(super) costs: Option<Costs>,
    recipient: [u8; POINT_LEN],
    ephemeral: [u8; POINT_LEN],
    commitment: [u8; 32],
    wrapped: [u8; xchacha::OVERHEAD + KEY_LEN],
}

/// The sealed contents.
#[derive(Default)]
pub(super) struct OldKeySet {
    pub(super) deks: Vec<Dek>,
    /// A DEK was exposed, or a key that opened one was withdrawn.
    pub(super) is_exposed: bool,
    pub(super) mode: Option<Mode>,
    /// The names and bytes, each with `true` if it was exposed.
    pub(super) attachments: Vec<(String, SecretBytes, bool)>,
}

impl OldKeyFile {
    /// Reads the file without taking its lock.
    pub(super) fn read(at: &Location) -> Result<Self> {
        Self::parse(at.key_file_bytes()?).map_err(|error| error.in_file(&at.file()))
    }

    pub(super) fn parse(bytes: SecretBytes) -> Result<Self> {
        // This checks the size, the checksum and the first line.
        match KeyFile::parse(&bytes) {
            Err(Error::EarlierRelease { .. }) => {}
            Err(error) => return Err(error),
            Ok(_) => return Err(Misuse::State("the key file is in the current format").into()),
        }
        let text = str::from_utf8(bytes.expose()).map_err(|_| malformed())?;
        let (header, rest) = text.split_once("\nsealed ").ok_or_else(malformed)?;
        let mut lines = Lines(header.split('\n'));
        lines.next()?;
        let (cluster, node) = (name(lines.fact("cluster")?)?, name(lines.fact("node")?)?);
        let epoch = number(lines.fact("epoch")?)?;
        let kek_version = number(lines.fact("kek-version")?)?;
        let (clear, slots) = match lines.0.take(MAX_PASSPHRASES + 2).collect::<Vec<_>>()[..] {
            [only] if only.starts_with("slot none ") => {
                let key = only.trim_start_matches("slot none ");
                (Some(SecretKey::try_init(|bytes| base64_into(key, bytes))?), Vec::new())
            }
            ref lines => (None, slots(lines)?),
        };
        let sealed = rest.split('\n').next().unwrap_or_default();
        let sealed = Base64Unpadded::decode_vec(sealed).map_err(|_| malformed())?;
        let header_len = header.len() + 1;
        Ok(Self { cluster, node, epoch, kek_version, clear, slots, bytes, header_len, sealed })
    }

    pub(super) const fn is_locked(&self) -> bool {
        self.clear.is_none()
    }

    /// Returns the file key if `slot` is for `secret`: an unlock key, or a stretched passphrase.
    pub(super) fn file_key(&self, slot: &OldSlot, secret: &SecretKey) -> Result<Option<SecretKey>> {
        secret.check()?;
        let kind = if slot.costs.is_some() { "passphrase" } else { "unlock" };
        let costs = slot.costs.iter().flat_map(|it| [it.memory_kib(), it.passes(), it.lanes()]);
        let costs: Vec<u8> = costs.flat_map(u32::to_le_bytes).collect();
        let place = [kind.as_bytes(), self.cluster.as_bytes(), self.node.as_bytes(), &slot.salt];
        let (auth, mut commitment) = (auth(kind, secret), [0; 32]);
        let context = [&place[..], &[&costs]].concat();
        hkdf::expand(auth.expose(), "nodeseal/v1/commit", &context, &mut commitment);
        if !verdict::public(commitment.ct_eq(&slot.commitment).into()) {
            return Ok(None);
        }
        let scalar = hkdf::derive(secret.expose(), &format!("nodeseal/v1/{kind}-x25519"), &[]);
        let mut both = SecretBytes::with_capacity(2 * KEY_LEN);
        both.extend_from_slice(x25519::shared(&scalar, &slot.ephemeral)?.expose());
        both.extend_from_slice(auth.expose());
        let context = [&place[..], &[&slot.ephemeral, &slot.recipient, &costs]].concat();
        let key = hkdf::derive(both.expose(), "nodeseal/v1/slot", &context);
        let opened = xchacha::cold::open_from(key.expose(), &[], &slot.wrapped)?;
        Ok(opened.expose().first_chunk().map(secret_key))
    }

    /// Authenticates the file, and returns its contents.
    pub(super) fn set(&self, file_key: &SecretKey) -> Result<OldKeySet> {
        let header = self.bytes.expose().get(..self.header_len).ok_or_else(malformed)?;
        let body = xchacha::cold::open_from(file_key.expose(), header, &self.sealed)?;
        let set = OldKeySet::decode(body.expose())?;
        if self.is_locked() == (set.mode == Some(Mode::Clear)) {
            return Err(Error::corrupted("the key set does not match its slots"));
        }
        Ok(set)
    }
}

/// Returns the secret with which the first release wrapped for `secret`.
pub(super) fn auth(kind: &str, secret: &SecretKey) -> SecretKey {
    hkdf::derive(secret.expose(), &format!("nodeseal/v1/{kind}-auth"), &[])
}

pub(super) fn secret_key(bytes: &[u8; KEY_LEN]) -> SecretKey {
    SecretKey::init(|key| key.copy_from_slice(bytes))
}

/// Checks a name, which could begin with any of its characters.
fn name(text: &str) -> Result<String> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_name = (1..=64).contains(&text.len()) && text.bytes().all(is_valid);
    is_name.then(|| text.to_owned()).ok_or_else(malformed)
}

/// Parses the slots of a locked file: the unlock key's, then the passphrases'.
fn slots(lines: &[&str]) -> Result<Vec<OldSlot>> {
    let slot = |(at, line): (usize, &&str)| {
        let fields: Vec<_> = line.splitn(9, ' ').collect();
        let ["slot", kind, salt, costs, recipient, ephemeral, commitment, wrapped] = fields[..]
        else {
            return Err(malformed());
        };
        Ok(OldSlot {
            salt: base64(salt)?,
            costs: match (at, kind, costs) {
                (0, "unlock", "-") => None,
                (1..=MAX_PASSPHRASES, "passphrase", costs) => Some(parse_costs(costs)?),
                _ => return Err(malformed()),
            },
            recipient: base64(recipient)?,
            ephemeral: base64(ephemeral)?,
            commitment: base64(commitment)?,
            wrapped: base64(wrapped)?,
        })
    };
    lines.iter().enumerate().map(slot).collect()
}

impl OldKeySet {
    /// Decodes a version byte, then fields of `tag 1 · length 4 · value`.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self> {
        let unreadable = || Error::corrupted("the key set is not well formed");
        let mut set = Self::default();
        let mut rest = bytes.strip_prefix(&[1]).ok_or_else(unreadable)?;
        while let Some((&[tag, ref len @ ..], after)) = rest.split_first_chunk::<5>() {
            let len = usize::try_from(u32::from_le_bytes(*len)).map_err(|_| unreadable())?;
            let (value, after) = after.split_at_checked(len).ok_or_else(unreadable)?;
            set.field(tag, value).ok_or_else(unreadable)?;
            rest = after;
        }
        let is_whole = rest.is_empty() && set.mode.is_some() && !set.deks.is_empty();
        is_whole.then_some(set).ok_or_else(unreadable)
    }

    fn field(&mut self, tag: u8, value: &[u8]) -> Option<()> {
        match (tag, value) {
            // The active DEK or a retiring one: `key 32 · made-at 8 · exposed 1 · uses 8`.
            (1 | 2, _) if value.len() == 49 && self.deks.len() < MAX_DEKS => {
                self.deks.push(Dek::from_key(secret_key(value.first_chunk()?)));
                self.is_exposed |= *value.get(40)? != 0;
            }
            (3, [mode, target @ .., running, queued]) if self.mode.is_none() => {
                self.mode = Some(match (mode, u64::from_le_bytes(target.try_into().ok()?)) {
                    (0, 0) => Mode::Clear,
                    (1, 0) => Mode::Locked,
                    (2, target) => Mode::Unlocking { target },
                    _ => return None,
                });
                let reasons = Reasons::from_bits(running | queued);
                self.is_exposed |= reasons.contains(Reason::UnlockKeyChanged);
            }
            // A slot's auth. The new slots derive theirs from the secrets.
            (4, _) => {}
            (5, [exposed, len, rest @ ..]) => {
                let (text, bytes) = rest.split_at_checked(usize::from(*len))?;
                let name = name(str::from_utf8(text).ok()?).ok()?;
                self.attachments.push((name, bytes.into(), *exposed != 0));
            }
            _ => return None,
        }
        Some(())
    }
}

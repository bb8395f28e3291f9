//! The encoding of a lock record.

use subtle::ConstantTimeEq;

use super::{Holder, LockRecord, LockSetting, MAX_VERSION};
use crate::crypto::xwing::PUBLIC_LEN;
use crate::crypto::{hkdf, sha256, verdict};
use crate::error::{Error, Result};
use crate::key::{Card, UnlockKey};
use crate::secret::{KEY_LEN, SecretBytes, SecretKey};

const FORMAT: u8 = 1;
/// The byte that is stored in place of a key.
const NONE: u8 = 0;
const CARD: u8 = 1;
const CARD_AND_KEY: u8 = 2;
pub(super) const CHECK_LEN: usize = 32;
const CARD_LEN: usize = PUBLIC_LEN + KEY_LEN;

impl LockRecord {
    /// Returns the record's bytes.
    #[must_use]
    pub fn encode(&self) -> SecretBytes {
        let of = |holder: Option<&Holder>| match holder {
            None => 1,
            Some(holder) => 1 + CARD_LEN + holder.key.as_ref().map_or(0, |_| KEY_LEN),
        };
        let (current, pending, recovery) = match &self.lock {
            LockSetting::Off => (None, None, None),
            LockSetting::On { current, pending, recovery } => {
                (Some(current), pending.as_ref(), recovery.as_ref())
            }
        };
        let len = 17 + of(current) + of(pending) + recovery.map_or(0, |_| CARD_LEN) + CHECK_LEN;
        let mut bytes = SecretBytes::with_capacity(len);
        bytes.extend_from_slice(&[FORMAT]);
        bytes.extend_from_slice(&self.version.to_le_bytes());
        bytes.extend_from_slice(&self.leaked.to_le_bytes());
        put(&mut bytes, current);
        put(&mut bytes, pending);
        if let Some(card) = recovery {
            card.put(&mut bytes);
        }
        let check = check(current.map(|holder| &holder.card.auth), bytes.expose());
        bytes.extend_from_slice(&check);
        bytes
    }

    /// Decodes the output of [`LockRecord::encode`].
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] for malformed bytes, a wrong check or a version of `u64::MAX`, with
    /// [`Error::Unsupported`] for a later format, or with [`Error::EarlierRelease`].
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        match bytes.first() {
            Some(&FORMAT) => {}
            Some(later) => return Err(Error::unsupported("lock record format", later)),
            None => return Err(malformed()),
        }
        // The first release's kinds and their lengths, which no record has today.
        if matches!((bytes.get(1), bytes.len()), (Some(0), 10) | (Some(1), 74) | (Some(2), 106)) {
            return Err(Error::earlier("the lock record"));
        }
        let (above, found) = bytes.split_last_chunk::<CHECK_LEN>().ok_or_else(malformed)?;
        let (head, mut rest) = above.split_first_chunk::<17>().ok_or_else(malformed)?;
        let current = get(&mut rest)?;
        let pending = get(&mut rest)?;
        let expected = check(current.as_ref().map(|holder| &holder.card.auth), above);
        if !verdict::public(expected.ct_eq(found).into()) {
            return Err(malformed());
        }
        let recovery = (!rest.is_empty()).then(|| Card::read(rest)).transpose()?;
        let number = |at: usize| {
            let bytes = head.get(at..).and_then(<[u8]>::first_chunk);
            bytes.map(|bytes| u64::from_le_bytes(*bytes)).ok_or_else(malformed)
        };
        let (version, leaked) = (number(1)?, number(9)?);
        let lock = match (current, pending) {
            (None, None) if recovery.is_none() => LockSetting::Off,
            (Some(current), pending) => {
                let same = |one: &Holder| one.card.same(&current.card);
                if pending.as_ref().is_some_and(same) {
                    return Err(malformed());
                }
                LockSetting::On { current, pending, recovery }
            }
            (None, _) => return Err(malformed()),
        };
        if version > MAX_VERSION || leaked > version {
            return Err(Error::corrupted("a lock record's version is out of bounds"));
        }
        Ok(Self { version, leaked, lock })
    }
}

fn put(out: &mut SecretBytes, holder: Option<&Holder>) {
    let Some(Holder { card, key }) = holder else { return out.extend_from_slice(&[NONE]) };
    out.extend_from_slice(&[if key.is_some() { CARD_AND_KEY } else { CARD }]);
    card.put(out);
    if let Some(key) = key {
        out.extend_from_slice(key.secret().expose());
    }
}

fn get(rest: &mut &[u8]) -> Result<Option<Holder>> {
    let [kind] = *take(rest)?;
    if kind == NONE {
        return Ok(None);
    }
    let card = take::<CARD_LEN>(rest)?;
    match kind {
        // A file that nothing can be wrapped for could not be written.
        CARD => Ok(Some(Holder { card: Card::read(card)?, key: None })),
        CARD_AND_KEY => {
            let bytes = take::<KEY_LEN>(rest)?;
            let key = SecretKey::init(|key| key.copy_from_slice(bytes));
            let holder = Holder::of(&UnlockKey::from_key(key), true);
            if holder.card.same(&Card::read(card)?) {
                Ok(Some(holder))
            } else {
                Err(Error::corrupted("a lock record's key does not match its card"))
            }
        }
        _ => Err(malformed()),
    }
}

fn take<'a, const N: usize>(rest: &mut &'a [u8]) -> Result<&'a [u8; N]> {
    let (taken, after) = rest.split_first_chunk().ok_or_else(malformed)?;
    *rest = after;
    Ok(taken)
}

pub(super) fn check(auth: Option<&SecretKey>, above: &[u8]) -> [u8; CHECK_LEN] {
    const LABEL: &str = "nodeseal/v1/lock-record";
    match auth {
        Some(auth) => {
            let mut check = [0; CHECK_LEN];
            hkdf::expand(auth.expose(), LABEL, &[above], &mut check);
            check
        }
        None => sha256::digest(&[above]),
    }
}

fn malformed() -> Error {
    Error::corrupted("not a lock record")
}

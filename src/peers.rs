//! Peer unlock: managers open each other's key files, so that a restart needs no operator.
//!
//! A manager splits the secret of a slot in its key file into shares, and gives them to the other managers
//! ([`maintain`]). After a restart it requests the shares ([`asking`]), and running managers answer according to the
//! rules of their [`Holder`]. The credentials for the request are in the key file, but a stolen disk opens nothing
//! without a running manager, which counts the shares that it releases and releases none to a removed node. A holder
//! answers automatically only while a majority of the cluster is running. With two managers, or after all of them were
//! down, an operator is needed.
//!
//! Replacing the unlock key or the recovery key ends all shares, because that key still opens old copies of their
//! holders' files. Running managers make new ones. A manager that is down at the time needs the old key once.
//!
//! The library encodes and decodes the messages. [`Link`] sends them.
//!
//! # Messages
//!
//! `1 (0x01)`, then a tag and its fields, in the encoding of `docs/formats.md`:
//!
//! | tag | to a holder | fields |
//! |---|---|---|
//! | 0 | offer | file 16 · generation in the key file now, or 0 · new generation · share 32 · auth 32 |
//! | 1 | confirm | file 16 · generation |
//! | 2 | ask | node · generation · X-Wing public key 1216 · code 32 |
//! | 3 | test | like ask; from a running manager, for shares that it has not confirmed yet |
//!
//! | tag | from a holder | fields |
//! |---|---|---|
//! | 0 | done | answers that the node cannot account for |
//! | 1 | missing | – |
//! | 2 | share | X-Wing ciphertext 1120 · the share, sealed, 48 |
//! | 3 | refused | text |
//! | 4 | superseded | – |
//!
//! The *generation* of a slot is the epoch of the key file from before it was made, so that it only grows. *file* is
//! random, generated once for a key file: epochs restart in a recreated file. `auth` is
//! `HKDF(r, "peer", slot context, holder)`, where `r` is 32 random bytes in the slot's blob. `code` is HMAC-SHA256
//! under `HKDF(auth, "peer-ask")` over the fields before it. The share is sealed with HPKE like the file key of a slot
//! (`docs/formats.md`), to the key in the request, with `HKDF(auth, "psk")`, the id `peer`, and `nodeseal/v1/peer`, the
//! suite and the request as info.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::crypto::random;
use crate::error::{Misuse, Result};
use crate::id::NodeId;
use crate::keyring::{Keyring, LockedKeyring, PEERS, Provider, WayError};

mod asking;
mod blob;
mod held;
mod holder;
mod message;
#[cfg(test)]
mod tests;

use asking::{Asking, Offers, tell_all};
use blob::Blob;
pub use holder::{Answer, Holder, Standing};
use message::{FileId, Message, Reply};

/// The name of the slot's provider in the key file. The slot is removed as soon as it is exposed.
pub const NAME: &str = PEERS;
/// The attachment with the id of the key file.
const FILE: &str = "peer-file";
/// The maximum number of holders for one manager's shares. More would not make it safer, nor would they fit into the
/// slot.
const HOLDERS: usize = 16;

/// Another manager, which holds a share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::exhaustive_structs, reason = "the caller makes them")]
pub struct Peer {
    /// The manager's name.
    pub node: NodeId,
    /// The address at which [`Link`] reaches it. It is stored unencrypted in the key file, for use while the node is
    /// locked.
    pub address: String,
}

/// Sends messages to other managers, whose server passes them to [`Holder::answer`].
///
/// # Examples
///
/// ```
/// use nodeseal::keyring::WayError;
/// use nodeseal::peers::{Link, Peer};
///
/// # struct Client;
/// # impl Client {
/// #     fn post(&self, _: &str, _: &[u8]) -> std::io::Result<Vec<u8>> { Ok(Vec::new()) }
/// # }
/// // `Client` is the application's network client. Its calls time out.
/// impl Link for Client {
///     fn ask(&self, peer: &Peer, message: &[u8]) -> Result<Vec<u8>, WayError> {
///         self.post(&peer.address, message).map_err(|error| WayError::Gone(error.to_string()))
///     }
/// }
/// ```
pub trait Link: Send + Sync {
    /// Sends `message` to `peer`, and returns the answer. It runs on a thread of its own, which it must not block
    /// forever.
    ///
    /// # Errors
    ///
    /// Fails with [`WayError::Gone`] if the manager is unreachable.
    fn ask(&self, peer: &Peer, message: &[u8]) -> Result<Vec<u8>, WayError>;
}

/// Keeps the shares of this node's key file up to date. `peers` are the other managers that are locked, whether they
/// can be reached or not, and any `threshold` of those that hold a share can open the file together after a restart.
///
/// Call this after a start, after a change of the managers or the lock record, and every minute, one call at a time.
/// New shares are made if there are none, if the file was opened since they were made, or if a reachable manager has
/// none. Without `peers` the slot is removed. The DEK is replaced too if a holder gets no new share, or if the threshold
/// rises. If a holder has left `peers` or reports that it lost its share, and no new shares can be made, the slot is
/// removed.
///
/// Returns the managers that gave this node's share to somebody else, which means that a copy of its disk was started.
/// Alert an operator. If an error follows this discovery, the managers are returned instead of the error.
///
/// # Errors
///
/// Fails with:
///
/// - [`WayError::File`] with [`Misuse::OutOfBounds`] for a threshold of 0 or above the number of peers.
/// - [`WayError::Gone`] or [`WayError::Refused`] if fewer than `threshold` of them accept a share in half of `within`.
/// - [`WayError::TimedOut`] if they do not return it in the other half.
/// - Any error of [`Keyring::add_provider`], or [`Misuse::State`] if the DEK was replaced during the call.
///
/// # Security
///
/// `link` must encrypt, and both sides must be authenticated: the messages contain the shares. With a threshold of 1 a
/// single manager that an attacker controls can open this node's disk, if they have that too.
///
/// Add a manager to `peers` only once it has reported the current version of the lock record. If the slot is gone, that
/// applies to all of them again. Otherwise a replaced or leaked key opens the file in which it stores its share.
pub fn maintain(
    keyring: &Keyring,
    peers: &[Peer],
    threshold: u8,
    link: &Arc<dyn Link>,
    within: Duration,
) -> Result<Vec<NodeId>, WayError> {
    let mut found = Found::default();
    let mut renewed = renew(keyring, peers, threshold, link, within, &mut found);
    if renewed.is_err() && found.is_exposed {
        renewed = keyring.remove_provider(NAME).map_err(WayError::File).and(renewed);
    }
    match renewed {
        Err(error) if found.copied.is_empty() => Err(error),
        _ => Ok(found.copied.into_iter().collect()),
    }
}

/// The findings of [`renew`], which count even if it fails.
#[derive(Default)]
struct Found {
    /// The managers that gave the share to somebody else.
    copied: BTreeSet<NodeId>,
    /// A share of the slot is with a former holder, or may have leaked.
    is_exposed: bool,
}

/// Does the work of [`maintain`].
fn renew(
    keyring: &Keyring,
    peers: &[Peer],
    threshold: u8,
    link: &Arc<dyn Link>,
    within: Duration,
    found: &mut Found,
) -> Result<(), WayError> {
    let status = keyring.status();
    if status.slots.is_empty() {
        // A file that is not locked needs nobody.
        return Ok(());
    }
    let node = keyring.identity().node_id().clone();
    let (others, file) = (chosen(&node, peers), file_id(keyring)?);
    let old = keyring.provider_blob(NAME).map(|blob| Blob::decode(&blob)).transpose()?;
    let held: Vec<Peer> = old.iter().flat_map(Blob::peers).collect();
    if others.is_empty() {
        if old.is_some() {
            let generation = keyring.checkpoint()?;
            keyring.remove_provider(NAME)?;
            tell_all(link, &held, &Message::Confirm { file, generation }, within);
        }
        return Ok(());
    }
    found.is_exposed = held.iter().any(|old| peers.iter().all(|peer| peer.node != old.node));
    if threshold == 0 || usize::from(threshold) > others.len() {
        return Err(WayError::File(
            Misuse::OutOfBounds("the threshold must be from 1 to the number of peers").into(),
        ));
    }
    // A former holder with an older copy of the file must not open anything that is sealed from now on.
    let mut rekey = held.iter().any(|peer| !peers.contains(peer));
    let current = old.as_ref().map_or(0, |blob| blob.generation);
    if let Some(blob) = old.as_ref().filter(|blob| blob.generation > keyring.shared().opened_at()) {
        let told = tell_all(link, &others, &Message::Confirm { file, generation: current }, within);
        for (_, reply) in told.iter().filter(|(peer, _)| held.contains(peer)) {
            rekey |= !matches!(reply, Reply::Done(_));
            found.is_exposed |= matches!(reply, Reply::Missing);
        }
        let are_holders = told.iter().all(|(peer, _)| held.contains(peer));
        found.copied.extend(more_than_one_start(told));
        if !rekey && are_holders && blob.threshold == u32::from(threshold) {
            return Ok(());
        }
    }

    let generation = keyring.checkpoint()?;
    let (key, patience) = (random::key()?, within / 2);
    let offers = Offers { file, current, generation, threshold, peers: others.clone(), patience };
    let asking = Asking { node, key, link: Arc::clone(link), offers: Some(offers) };
    let asking: Arc<dyn Provider> = Arc::new(asking);
    match old {
        Some(old) => {
            // A holder that did not answer keeps its old share, and no later blob remembers that.
            let weaker = |new: Blob| {
                old.threshold < new.threshold
                    || held.iter().any(|peer| new.peers().all(|one| one != *peer))
            };
            let rekey = |new: &[u8]| rekey || Blob::decode(new).ok().is_none_or(weaker);
            keyring.replace_provider(NAME, &asking, within, rekey)?;
        }
        None => {
            // A leak during the offers finds no slot to drop, but it replaces the DEK.
            let active = status.deks.iter().find(|dek| dek.active).map(|dek| dek.id);
            keyring.add_provider_under(active, NAME, &asking, within)?;
        }
    }
    let all = others.into_iter().chain(held.into_iter().filter(|peer| !peers.contains(peer)));
    let confirm = Message::Confirm { file, generation };
    let told = tell_all(link, &all.collect::<Vec<_>>(), &confirm, within);
    found.copied.extend(more_than_one_start(told));
    Ok(())
}

/// Returns the managers that gave answers, or took a later generation, which the node cannot account for.
fn more_than_one_start(told: Vec<(Peer, Reply)>) -> Vec<NodeId> {
    let more = |(peer, reply)| match reply {
        Reply::Done(1..) | Reply::Superseded => Some(peer),
        _ => None,
    };
    told.into_iter().filter_map(more).map(|peer: Peer| peer.node).collect()
}

/// Chooses the managers that hold shares: those whose names come next, so that all have about as many to hold.
fn chosen(node: &NodeId, peers: &[Peer]) -> Vec<Peer> {
    let mut all = peers.to_vec();
    all.sort_unstable();
    let after = all.partition_point(|peer| peer.node <= *node);
    all.rotate_left(after);
    all.truncate(HOLDERS);
    all
}

/// Returns the id that distinguishes this key file from a recreated one of the same node.
fn file_id(keyring: &Keyring) -> Result<FileId> {
    keyring.shared().check_process()?;
    if let Some(id) = keyring.attachment(FILE).and_then(|id| id.expose().try_into().ok()) {
        return Ok(id);
    }
    let id = random::array()?;
    keyring.attach_public(FILE, &id)?;
    Ok(id)
}

/// Returns the provider that opens a key file by asking the managers that hold its shares, for
/// [`Way::provider`](crate::keyring::Way::provider) with the name [`NAME`]. Use the same one until the file is open: a
/// repeated request is answered again, and not counted twice.
///
/// If a manager declines, the way fails with [`WayError::Refused`], whose text gives the reason.
///
/// # Errors
///
/// Fails with [`Error::Random`](crate::Error::Random) if the system's generator fails.
///
/// # Security
///
/// Neither an eavesdropper nor an impostor on `link` learns anything. But the holders' addresses and credentials come
/// from the key file, which is not authenticated until it is open. An attacker who can write to the disk can substitute
/// a key file of their own, with their own holders, and it opens. It has none of the node's keys. To prevent this,
/// `link` must authenticate the holders with something that is not on that disk, such as a CA in a verified system
/// image.
pub fn asking(locked: &LockedKeyring, link: Arc<dyn Link>) -> Result<Arc<dyn Provider>> {
    let node = locked.inspection().identity.node_id().clone();
    Ok(Arc::new(Asking { node, key: random::key()?, link, offers: None }))
}

//! Reads an old data directory as the first release's command did.

use core::num::NonZeroUsize;

use super::{AUDIT, AUDIT_KEY, DataDirUpgrade, LOG, NAME, UpgradeNote};
use crate::audit::Event;
use crate::audit_file::AuditKey;
use crate::error::{Error, ErrorCause, ErrorKind, Misuse, Result};
use crate::secret::SecretBytes;
use crate::upgrade::audit::OldAudit;
use crate::upgrade::cluster::OldCluster;
use crate::upgrade::records::EarlierKeys;
use crate::upgrade::store::OldStore;
use crate::upgrade::switch::{UpgradeProgress, UpgradeStep};

const AUDIT_ANCHOR: &str = "audit-anchor";
const NOT_OF_INIT: Misuse = Misuse::State(
    "no finished `init` has made this directory: convert a program's store with the library's StoreUpgrade",
);

pub(super) struct Old {
    pub(super) cluster: OldCluster,
    /// The store's metadata, without the audit file's.
    pub(super) meta: Vec<(String, SecretBytes)>,
    /// `None` if the audit file is to be restarted.
    pub(super) audit: Option<OldAudit>,
    /// The events that a killed command did not record.
    pub(super) untold: Vec<Event>,
    pub(super) notes: Vec<UpgradeNote>,
}

impl Old {
    pub(super) fn read(
        of: &DataDirUpgrade<'_>,
        keys: &EarlierKeys,
        progress: &mut dyn FnMut(UpgradeProgress),
    ) -> Result<Self> {
        let store =
            OldStore::open(of.at(&of.dir, LOG), keys, NAME).map_err(|error| match error {
                // Its store has another name.
                Error::Unauthentic if of.fs.open_read(&of.dir.join(AUDIT)).is_err() => {
                    NOT_OF_INIT.into()
                }
                other => other,
            })?;
        let last = store.state().last.index;
        let (audit, notes) = match read_audit(of, &store) {
            Ok(audit) => (Some(audit), Vec::new()),
            Err(error)
                if of.restarts_audit
                    && matches!(error.kind(), ErrorKind::Corrupted | ErrorKind::Missing) =>
            {
                (None, vec![UpgradeNote::AuditRestarted])
            }
            Err(error) => return Err(error),
        };
        let mut cluster = OldCluster::new();
        if let Some(mut snapshot) = store.snapshot()? {
            let mut bytes = SecretBytes::new();
            snapshot.copy_to(&mut bytes, NonZeroUsize::MIN).map_err(|error| match error {
                Error::Unauthentic => {
                    let file = of.dir.join(LOG).join(format!("{}.snap", snapshot.info().id));
                    Error::corrupted("the snapshot does not authenticate").in_file(&file)
                }
                other => other,
            })?;
            cluster = OldCluster::decode(bytes.expose())?;
        }
        let told = audit.as_ref().map_or(Some(last), |audit| audit.last_index);
        let mut untold = Vec::new();
        store.read(|id, command| {
            if id.index.checked_sub(1) == Some(cluster.applied()) {
                let events = cluster.apply(id.index, command)?.events;
                untold.extend(events.into_iter().filter(|event| event.index > told));
            }
            progress(UpgradeProgress { step: UpgradeStep::Read, done: id.index, of: last });
            Ok(())
        })?;
        if cluster.applied() != last {
            return Err(Error::corrupted("the log does not continue its snapshot"));
        }
        let meta = store.meta().filter(|(name, _)| ![AUDIT_KEY, AUDIT_ANCHOR].contains(name));
        let meta = meta.map(|(name, value)| (name.to_owned(), value.into())).collect();
        Ok(Self { cluster, meta, audit, untold, notes })
    }
}

fn read_audit(of: &DataDirUpgrade<'_>, store: &OldStore) -> Result<OldAudit> {
    let meta = |wanted| store.meta().find_map(|(name, value)| (name == wanted).then_some(value));
    let key = meta(AUDIT_KEY).ok_or(NOT_OF_INIT)?;
    let anchor = meta(AUDIT_ANCHOR).map(TryInto::try_into).transpose();
    let anchor = anchor.map_err(|_| Error::corrupted("the audit anchor is not 48 bytes long"))?;
    let audit = OldAudit::read(&*of.fs, &of.dir.join(AUDIT), &AuditKey::from_bytes(key)?, anchor)?;
    let found = store.state().last.index;
    match audit.last_index.filter(|expected| *expected > found) {
        Some(expected) => {
            Err(Error::rolled_back("audited log", found, expected)
                .because(ErrorCause::LogBehindAudit))
        }
        None => Ok(audit),
    }
}

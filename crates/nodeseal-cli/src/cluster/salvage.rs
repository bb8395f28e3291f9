//! Reading what is left of a damaged store, for `backup --salvage`.

use std::sync::Arc;

use nodeseal::cluster::{Backup, Cluster, Replica, Untrusted};
use nodeseal::id::SecretId;
use nodeseal::store::{Accept, Options};
use nodeseal::{Identity, LockRecord, Status};

use super::args::Data;
use super::files::{Files, LOG};
use crate::fail::{Failure, Result};
use crate::keys::Access;

type Saved = (Cluster, Arc<LockRecord>, Identity, Status);

/// Reads what is left of a store and reports the losses. The flag is `true` if there are none. A log that may be forged
/// is still refused.
pub(super) fn read(data: &Data) -> Result<(Saved, bool)> {
    let files = Files::of(&data.data_dir);
    let keyring = files.keyring(data.unlock_key()?.as_ref(), Access::Read)?;
    let options = Options::new(LOG).read_only();
    let accepted = [Accept::HighWater, Accept::Floor, Accept::Corruption];
    let options = accepted.into_iter().fold(options, Options::accept);
    let store = files.store(&keyring, options).map_err(|failure| match failure {
        Failure::Log(error, _) => Failure::Unsalvageable(error),
        other => other,
    })?;
    let salvaged = Replica::salvage(&store).inspect_err(|_| {
        tell!("the log cannot be salvaged: `restore` a backup");
    });
    let (cluster, error) = salvaged?;
    for damage in store.corruptions() {
        tell!("corrupted: {}{}", damage.what, damage.location);
    }
    let last = store.state().last.index;
    match &error {
        Some(error) => {
            tell!("lost: entries up to {last}, beginning with this one: {error}")
        }
        None => tell!("no entry up to {last} is lost; later ones may be"),
    }
    let mut whole = error.is_none() && store.accepted().is_empty();
    match Replica::untrusted(&store, &files.audit) {
        Ok(untrusted) => {
            whole &= untrusted == Untrusted::default();
            warn(&untrusted, &cluster);
        }
        Err(error) => {
            whole = false;
            tell!("any secret, grant or key may be out of date: {error}");
        }
    }
    if !whole {
        tell!(
            "changes to nodes and to labels of services are not audited: check them before `deliver`"
        );
    }
    let lock_record = Backup::lock_record(&cluster, &keyring);
    Ok(((cluster, lock_record, keyring.identity().clone(), keyring.status()), whole))
}

/// Lists what the lost entries changed, by name where the salvaged state has one.
pub(super) fn warn(untrusted: &Untrusted, cluster: &Cluster) {
    let secret = |id: &SecretId| cluster.secret(id).map_or_else(|| id.to_string(), |it| it.name);
    for id in &untrusted.secrets {
        tell!("out of date: secret {}: repeat its changes before `deliver`", secret(id));
    }
    for (service, id) in &untrusted.grants {
        let service = cluster.service(service).map_or_else(|| service.to_string(), |it| it.name);
        tell!("out of date: the grant of {} to {service}: check it before `deliver`", secret(id));
    }
    for task in &untrusted.tasks {
        tell!("out of date: the secrets of task {task}: check it before `deliver`");
    }
    for (what, version) in
        [("payload key", untrusted.payload_key), ("unlock key", untrusted.lock_record)]
    {
        if let Some(version) = version {
            tell!(
                "out of date: the change to version {version} of the {what}, which may have \
                 followed a leak: run `payload-key rotate --leaked` before you store a secret"
            );
        }
    }
}

//! Reading what is left of a damaged store, for `backup --salvage`.

use std::collections::BTreeMap;
use std::sync::Arc;

use nodeseal::cluster::{Backup, Cluster, Replica, Salvaged, Untrusted};
use nodeseal::id::{SecretId, ServiceId};
use nodeseal::store::{Accept, Options};
use nodeseal::{Identity, LockRecord, Status};

use super::args::Data;
use super::files::{Files, LOG};
use crate::fail::{Failure, Result};
use crate::keys::Access;

type Saved = (Cluster, Arc<LockRecord>, Identity, Status);
type Names = BTreeMap<SecretId, String>;

/// Reads what is left of a store and reports the losses. The flag is `true` if there are none. A log that may be forged
/// is still refused.
pub(super) fn read(data: &Data, older_keys: bool) -> Result<(Saved, bool)> {
    let files = Files::of(&data.data_dir);
    let keyring = files.keyring(data.unlock_key()?.as_ref(), Access::Read)?;
    let options = Options::new(LOG).read_only();
    let accepted =
        [Accept::HighWater, Accept::Floor, Accept::Corruption, Accept::Snapshot, Accept::Log];
    let older = older_keys.then_some(Accept::OlderKeyFile);
    let options = accepted.into_iter().chain(older).fold(options, Options::accept);
    let store = files.store(&keyring, options).map_err(|failure| match failure {
        Failure::Log(error, _) => Failure::Unsalvageable(error),
        other => other,
    })?;
    let salvaged = Replica::salvage_intact(&store, &files.audit).inspect_err(|_| {
        tell!("the log cannot be salvaged: `restore` a backup");
    })?;
    for damage in store.corruptions() {
        tell!("corrupted: {}{}", damage.what, damage.location);
    }
    if store.accepted().contains(&Accept::Log) {
        tell!("lost: the segments (*.wal) in {} that follow the snapshot", files.log.display());
    }
    if store.accepted().contains(&Accept::OlderKeyFile) {
        tell!(
            "the key file is an older copy: `restore` the backup with `--to FILE`, which gives the store new keys"
        );
    }
    let whole =
        salvaged.lost.is_empty() && salvaged.audit_error.is_none() && store.accepted().is_empty();
    report(&salvaged, store.state().last.index);
    let cluster = salvaged.state;
    super::undeclared::warn(&files.dir, &cluster);
    let lock_record = Backup::lock_record(&cluster, &keyring);
    Ok(((cluster, lock_record, keyring.identity().clone(), keyring.status()), whole))
}

fn report(salvaged: &Salvaged, last: u64) {
    let Salvaged { state, lost, untrusted, names, .. } = salvaged;
    for (run, error) in lost {
        tell!("lost: entries {} to {}: {error}", run.start(), run.end());
    }
    if lost.is_empty() {
        tell!("no entry up to {last} is lost; later ones may be");
    }
    list(untrusted, state, names);
    for (service, secret) in &salvaged.withheld_grants {
        let grant = grant(service, secret, state, names);
        tell!("withheld: {grant}, which was or may have been revoked");
    }
    for task in &salvaged.withheld_tasks {
        tell!("withheld: secrets of task {task}, which were or may have been taken from it");
    }
    if untrusted.lock_record > Some(state.lock_record().map_or(0, |record| record.version())) {
        tell!(
            "an unlock key that was being replaced opens the backup: `restore` it with `--to FILE`, not with --keep-keys"
        );
    }
    if let Some(error) = &salvaged.audit_error {
        tell!("any secret, grant, node, label or key may be out of date: {error}");
    } else if salvaged.unexplained {
        tell!(
            "the audit file does not explain every loss: if an earlier release changed nodes or \
             labels, check them before `deliver`"
        );
    }
    tell!("secrets saved: {}", state.stats().secrets);
    if !lost.is_empty() {
        tell!("your last backup may have what is lost");
    }
}

/// Lists what the lost entries changed, by name where the salvaged state has one.
pub(super) fn warn(untrusted: &Untrusted, cluster: &Cluster) {
    list(untrusted, cluster, &Names::new());
}

fn secret_name(id: &SecretId, cluster: &Cluster, names: &Names) -> String {
    let name = cluster.secret(id).map(|it| it.name).or_else(|| names.get(id).cloned());
    name.unwrap_or_else(|| id.to_string())
}

fn service_name(id: &ServiceId, cluster: &Cluster) -> String {
    cluster.service(id).map_or_else(|| id.to_string(), |it| it.name)
}

fn grant(service: &ServiceId, secret: &SecretId, cluster: &Cluster, names: &Names) -> String {
    format!(
        "the grant of {} to {}",
        secret_name(secret, cluster, names),
        service_name(service, cluster)
    )
}

fn list(untrusted: &Untrusted, cluster: &Cluster, names: &Names) {
    for id in &untrusted.secrets {
        let what = match cluster.secret(id) {
            Some(_) => "repeat its changes before `deliver`",
            None => "it is gone, so create it again unless it was removed",
        };
        tell!("out of date: secret {}: {what}", secret_name(id, cluster, names));
    }
    for (service, id) in &untrusted.grants {
        tell!("out of date: {}: check it before `deliver`", grant(service, id, cluster, names));
    }
    for node in &untrusted.nodes {
        tell!("out of date: node {node}: check it and its labels before `deliver`");
    }
    for id in &untrusted.services {
        let service = service_name(id, cluster);
        tell!("out of date: the labels of service {service}: check them before `deliver`");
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

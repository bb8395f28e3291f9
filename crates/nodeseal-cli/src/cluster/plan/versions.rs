//! The last steps for the secrets, after which nothing can go back to a leaked version.

use std::collections::BTreeSet;

use nodeseal::cluster::{Cluster, Filter, LeakFinding};
use nodeseal::grant::{Follow, Reference};

/// Returns the commands that remove the leaked versions, once no task has them and no service asks for them.
pub(super) fn removal(cluster: &Cluster, found: &[LeakFinding]) -> Vec<String> {
    let leaked: BTreeSet<_> = found
        .iter()
        .filter_map(|found| match found {
            LeakFinding::Secret { id, version, .. } => Some((id, *version)),
            _ => None,
        })
        .collect();
    let pins = |one: &Reference| match one.follow {
        Follow::Pinned(number) => leaked.contains(&(&one.secret, number)),
        _ => false,
    };
    let mut services = cluster.services();
    // The step that unpins a version leaves it in what a rollback returns to.
    services.retain(|it| it.references.iter().chain(it.previous.iter().flatten()).any(pins));
    let mut secrets = cluster.secrets(&Filter::all());
    secrets.retain(|it| it.versions.iter().any(|one| leaked.contains(&(&it.id, one.number))));
    let updates = services.iter().map(|it| format!("nodeseal service update {}", it.name));
    updates.chain(secrets.iter().map(|it| format!("nodeseal secret prune {}", it.name))).collect()
}

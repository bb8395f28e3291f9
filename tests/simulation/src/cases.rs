//! Scripted cases. Each runs inside the usual story, under the oracle's rules. `Progress` needs clients.

mod breaks;
mod health;
mod identity;
mod leadership;
mod members;
mod script;
mod shortages;
mod snapshots;
mod submits;
mod transfers;
mod verdicts;

use node::Task;

use crate::settings::Settings;

pub struct Case {
    pub name: &'static str,
    pub settings: Settings,
    pub script: Task<()>,
}

pub fn all() -> impl Iterator<Item = Case> {
    let groups = [
        leadership::cases(),
        shortages::cases(),
        snapshots::cases(),
        transfers::cases(),
        health::cases(),
        identity::cases(),
        members::cases(),
        submits::cases(),
        verdicts::cases(),
        breaks::cases(),
    ];
    groups.into_iter().flatten()
}

fn case(
    name: &'static str,
    settings: Settings,
    script: impl Future<Output = ()> + Send + 'static,
) -> Case {
    Case { name, settings, script: Box::pin(script) }
}

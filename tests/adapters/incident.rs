//! The shared scenario of a leak.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::adapter::{Manager, ManagerError, restore};
use nodeseal::cluster::{Cluster, Duty, KeyIntent, KeyRefusal, Request};
use nodeseal_testkit::incident::{self, Driver, Failed, Home};
use openraft::{BasicNode, ChangeMembers};
use tokio::runtime::Runtime;

use super::{Network, Types};

struct Managers {
    network: Network,
    up: BTreeMap<u64, Manager<Types, Network>>,
    runtime: Runtime,
}

impl Managers {
    /// Makes a call again if a change of the leader has failed it.
    fn on<T>(
        &self,
        id: u64,
        call: impl AsyncFn(&Manager<Types, Network>) -> Result<T, ManagerError>,
    ) -> Result<T, ManagerError> {
        let manager = &self.up[&id];
        let again = async {
            for _ in 0..3 {
                match call(manager).await {
                    Err(ManagerError::Failed(_)) => {}
                    done => return done,
                }
            }
            call(manager).await
        };
        self.runtime
            .block_on(async { tokio::time::timeout(Duration::from_secs(120), again).await })
            .unwrap()
    }
}

impl Driver for Managers {
    fn found(&mut self, homes: Vec<Home>) -> Result<(), Failed> {
        homes.into_iter().try_for_each(|home| self.restart(home))?;
        let members: BTreeMap<_, _> =
            self.up.keys().map(|id| (*id, BasicNode::default())).collect();
        Ok(self.runtime.block_on(self.up[&1].raft().initialize(members))?)
    }

    fn restart(&mut self, home: Home) -> Result<(), Failed> {
        let started = self.network.start_with(home.id, home.store, home.audit);
        self.up.insert(home.id, self.runtime.block_on(started));
        Ok(())
    }

    fn join(&mut self, home: Home) -> Result<(), Failed> {
        let id = home.id;
        self.restart(home)?;
        let added = self.on(1, async |first| {
            first.sync().await?;
            let leader = first.raft().current_leader().await.and_then(|id| self.up.get(&id));
            let raft = leader.unwrap_or(first).raft();
            let failed = std::io::Error::other;
            raft.add_learner(id, BasicNode::default(), true).await.map_err(failed)?;
            let voter = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
            Ok(raft.change_membership(voter, false).await.map(drop).map_err(failed)?)
        });
        Ok(added?)
    }

    fn restore(&mut self, home: Home, state: &Cluster) -> Result<(), Failed> {
        restore::<Types>(&home.store, home.id, BasicNode::default(), state)?;
        self.restart(home)
    }

    fn stop(&mut self, id: u64) {
        self.network.0.lock().unwrap().remove(&id);
        if let Some(manager) = self.up.remove(&id) {
            self.runtime.block_on(manager.stop()).unwrap();
        }
    }

    fn maintain(&mut self, id: u64) -> Result<(), Failed> {
        Ok(self.on(id, async |manager| manager.maintain().await.map(drop))?)
    }

    fn propose(&mut self, id: u64, request: Request) -> Result<(), Failed> {
        self.on(id, async |manager| manager.sync().await)?;
        self.runtime.block_on(self.up[&id].propose("alice", request))?;
        Ok(())
    }

    fn change_keys(&mut self, id: u64, intent: &KeyIntent) -> Result<(), Failed> {
        match self.on(id, async |manager| manager.change_keys("alice", intent).await) {
            Ok(_) | Err(ManagerError::Keys(KeyRefusal::Lagging(_))) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn view(&mut self, id: u64) -> Result<Cluster, Failed> {
        Ok(self.on(id, async |manager| manager.sync().await.map(|()| manager.view()))?)
    }

    fn duties(&mut self, id: u64) -> Result<Vec<Duty>, Failed> {
        self.view(id)?;
        Ok(self.on(id, async |manager| manager.duties().await)?)
    }
}

#[test]
fn the_old_keys_open_nothing_after_an_incident() {
    let runtime = Runtime::new().unwrap();
    incident::run(Managers { network: Network::default(), up: BTreeMap::new(), runtime });
}

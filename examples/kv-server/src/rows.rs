//! The state machine: a map in memory, and the revoked certificates.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufWriter, Read, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nodeseal_openraft10::{Application, ClusterCommand, Reply};
use openraft_rt_tokio::TokioRuntime;
use serde::{Deserialize, Serialize};

use crate::revoked::{Cutoffs, Revoked, merge};

/// **Never take this type from a client.** Its variant `Keys` controls the cluster.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Command {
    Put(String, String),
    Revoke(Cutoffs),
    Keys(ClusterCommand),
}

impl From<ClusterCommand> for Command {
    fn from(command: ClusterCommand) -> Self {
        Self::Keys(command)
    }
}

// openraft logs commands, so neither form shows a value.
impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a command")
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

openraft::declare_raft_types!(
    pub(crate) Types: D = Command, R = Reply<()>, AsyncRuntime = TokioRuntime
);

/// A snapshot in JSON begins with this. The earlier ones, in postcard, begin with a count, which has at most ten bytes. So
/// an earlier version refuses it too.
const NAMED: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xffkv-server 2\n";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct State {
    pub(crate) values: BTreeMap<String, String>,
    pub(crate) cutoffs: Cutoffs,
}

#[derive(Clone)]
pub(crate) struct Rows {
    state: Arc<Mutex<State>>,
    revoked: Revoked,
}

impl Rows {
    pub(crate) fn new(revoked: Revoked) -> Self {
        Self { state: Arc::default(), revoked }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Application for Rows {
    type Command = Command;
    type Reply = ();
    type Snapshot = State;

    fn cluster_command(command: &Command) -> Option<&ClusterCommand> {
        if let Command::Keys(command) = command { Some(command) } else { None }
    }

    fn applied(&mut self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    fn apply(&mut self, commands: Vec<(u64, Command)>, _last: u64) -> io::Result<Vec<()>> {
        let replies = commands.into_iter().map(|(_index, command)| {
            match command {
                Command::Put(key, value) => drop(self.lock().values.insert(key, value)),
                Command::Revoke(cutoffs) => {
                    self.revoked.adopt(&cutoffs);
                    merge(&mut self.lock().cutoffs, &cutoffs);
                }
                Command::Keys(_) => {} // the wrapper keeps these to itself
            }
            Ok(())
        });
        replies.collect()
    }

    fn snapshot(&mut self) -> io::Result<State> {
        Ok(self.lock().clone())
    }

    fn save(snapshot: State, to: &mut dyn Write) -> io::Result<()> {
        let mut to = BufWriter::new(to);
        to.write_all(NAMED)?;
        serde_json::to_writer(&mut to, &snapshot)?;
        to.flush()
    }

    fn load(&mut self, from: &mut dyn Read, _last: u64) -> io::Result<()> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes)?;
        let state = match bytes.strip_prefix(NAMED) {
            // serde's message may quote a value.
            Some(json) => {
                serde_json::from_slice(json).or(Err("the snapshot has other fields than `State`"))
            }
            None => postcard::from_bytes(&bytes)
                .map(|(values, cutoffs)| State { values, cutoffs })
                .or(Err("the snapshot has an unknown format")),
        };
        let state = state.map_err(io::Error::other)?;
        self.revoked.adopt(&state.cutoffs);
        *self.lock() = state;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_version_refuses_a_snapshot_of_any_size() {
        for count in [0, 10, 1000] {
            let values = (0..count).map(|n| (format!("name-{n}"), format!("value-{n}"))).collect();
            let mut bytes = Vec::new();
            Rows::save(State { values, cutoffs: Cutoffs::new() }, &mut bytes).unwrap();
            assert!(postcard::from_bytes::<(BTreeMap<String, String>, Cutoffs)>(&bytes).is_err());
        }
    }

    #[test]
    fn a_revocation_holds_while_its_file_cannot_be_written_and_is_saved_later() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("absent/revoked");
        let revoked = Revoked::open([path.clone()]).unwrap();
        let mut rows = Rows::new(revoked.clone());
        let [one, two] = [("node-2", 7), ("node-3", 9)].map(|(name, at)| (name.to_owned(), at));
        rows.apply(vec![(1, Command::Revoke([one.clone()].into()))], 1).unwrap();
        let mut snapshot = Vec::new();
        let state = State { cutoffs: [two.clone()].into(), ..State::default() };
        Rows::save(state, &mut snapshot).unwrap();
        rows.load(&mut &snapshot[..], 2).unwrap();
        let both = Cutoffs::from([one, two]);
        assert_eq!(revoked.cutoffs(), both);

        assert!(revoked.add(&both).is_err(), "nothing is durable yet");
        std::fs::create_dir(path.parent().unwrap()).unwrap();
        revoked.add(&Cutoffs::new()).unwrap();
        assert_eq!(Revoked::open([path]).unwrap().cutoffs(), both);
    }
}

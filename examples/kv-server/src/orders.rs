//! What operators may ask.

use std::path::{Path, PathBuf};
use std::time::Duration;

use nodeseal::cluster::{Duty, KeyIntent};
use nodeseal::id::NodeId;
use nodeseal::keyring::Exposed;
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;
use tokio::time::sleep;

use crate::authority::{node_name, now};
use crate::files::Secret;
use crate::node::{ATTACHMENT, Node, in_time};
use crate::revoked::{ALL_NODES, Cutoffs};
use crate::rows::Command;
use crate::tls::Credentials;
use crate::{Result, members};

#[derive(Serialize, Deserialize)]
pub(crate) enum Order {
    Status,
    Duties,
    Rotate(Secret),
    Confirm(Secret),
    Leak(Secret),
    /// A new identity for this node.
    Renew(Secret),
    Backup {
        path: PathBuf,
        alone: bool,
    },
    Invite(u64),
    Add(u64, String),
    Dismiss(u64),
    Forget(u64),
    /// The name of a client or an operator, and the time before which its certificates are revoked.
    Revoke(String, u64),
    DropRecovery(Secret),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Answer {
    Text(String),
    Invited {
        lock_record: Secret,
        cutoffs: Cutoffs,
    },
    /// The status of a node that needs a restart.
    Broken(String),
}

/// Returns `None` if another node must answer. `by` names the operator, for the audit files.
pub(crate) async fn answer(node: &Node, by: &str, order: Order) -> Result<Option<Answer>> {
    let (manager, text) = (&node.manager, |text: String| Ok(Some(Answer::Text(text))));
    let change = async |intent| manager.change_keys(by, &intent).await.map(drop);
    // A leader that has just taken over writes nothing until a majority has answered, so the caller must ask again.
    let revoke = |name, before| node.write(Command::Revoke([(name, before)].into()));
    match order {
        Order::Status => {
            let health = node.dir.health();
            let (answer, health): (fn(_) -> _, _) = (
                if health.needs_restart() { Answer::Broken } else { Answer::Text },
                health.to_string(),
            );
            let pending = |line: &str| line.starts_with("action_pending");
            let mut lines = Vec::from_iter(
                health
                    .lines()
                    .map(|it| if pending(it) { "action_pending: see `duties`" } else { it }),
            );
            lines.dedup();
            return Ok(Some(answer(format!("{}\n{}", members::describe(node), lines.join("\n")))));
        }
        Order::Duties => {
            in_time(manager.sync()).await??;
            let lines = manager.duties().await?.into_iter().map(|it| advice(node.id, &it));
            let strays = members::strays(node).into_iter();
            let strays = strays.map(|id| {
                format!("node {id} has a certificate, but is no member: `add` or `remove` it")
            });
            return text(Vec::from_iter(strays.chain(lines)).join("\n"));
        }
        Order::Renew(identity) => renew(node, identity).await?,
        Order::Backup { path, alone } if alone || node.dir.health().is_ready() => {
            return text(back_up(node, &path, alone).await?);
        }
        Order::Backup { .. } => return Ok(None),
        _ if !node.dir.health().is_ready() => return Ok(None),
        Order::Rotate(key) => change(KeyIntent::rotate(&key.to_key()?)).await?,
        Order::Confirm(key) => change(KeyIntent::confirm(&key.to_key()?)).await?,
        Order::Leak(key) => change(KeyIntent::leak(&key.to_key()?)).await?,
        Order::DropRecovery(key) => {
            change(KeyIntent::drop_recovery(&key.to_key()?)).await?;
            // This program enrolls none.
            change(KeyIntent::decline_recovery()).await?;
        }
        _ if !members::leads(node) => return Ok(None),
        Order::Invite(id) => {
            in_time(manager.sync()).await??;
            let (name, cutoffs) = (node_name(id), node.tls.revoked.cutoffs());
            // A member that came back with an empty directory could vote twice.
            if cutoffs.contains_key(&name) && !members::strays(node).contains(&id)
                || members::address(node, id).is_some()
            {
                return Err("this id is or was a member's: choose a new one".into());
            }
            // This revokes nothing new. It records the id, so that a node which never joins is not forgotten.
            let before = cutoffs.get(ALL_NODES).copied().unwrap_or(0);
            let Some(()) = revoke(name, before).await? else { return Ok(None) };
            let record = manager.view().lock_record().ok_or("the cluster is not locked")?.encode();
            return Ok(Some(Answer::Invited { lock_record: Secret(record), cutoffs }));
        }
        Order::Add(id, address) => members::add(node, id, address).await?,
        Order::Dismiss(id) if !node.tls.revoked.cutoffs().contains_key(&node_name(id)) => {
            return Err("no node has ever had this id".into());
        }
        Order::Dismiss(id) => members::dismiss(node, id).await?,
        // It may be the leader that is about to step down.
        Order::Forget(id) if id == node.id || members::address(node, id).is_some() => {
            return Ok(None);
        }
        Order::Forget(id) => {
            // First, or the node would report its keys again.
            let Some(()) = revoke(node_name(id), u64::MAX).await? else { return Ok(None) };
            members::forget(node, id).await?;
        }
        Order::Revoke(name, _) if name == by => {
            return Err("another operator must revoke your certificate".into());
        }
        Order::Revoke(name, before) => {
            let Some(()) = revoke(name, before).await? else { return Ok(None) };
        }
    }
    text(String::new())
}

async fn back_up(node: &Node, path: &Path, alone: bool) -> Result<String> {
    let path = std::path::absolute(path)?;
    if !path.parent().is_some_and(Path::is_dir) {
        return Err("the backup's directory does not exist on this node's machine".into());
    }
    let written = format!("node {} has written {}", node.id, path.display());
    if !alone {
        node.manager.backup(&path).await?;
        return Ok(written);
    }
    let info = node.manager.backup_alone(&path).await?;
    Ok(format!("{written}: term {}, index {}", info.term.unwrap_or(0), info.index))
}

/// Replaces this node's TLS key, and waits until the cluster has revoked the old certificate.
async fn renew(node: &Node, identity: Secret) -> Result {
    let (old, new) = (node.tls.credentials(), Credentials::new(identity.0.expose())?);
    let holder = new.holder.clone();
    // No later certificate could revoke one from the future.
    let in_order = old.holder.issued + 1..now()? + 3_600_000_000;
    if new.ca != old.ca || holder.name != old.holder.name || !in_order.contains(&holder.issued) {
        return Err(
            "the certificate is another CA's or node's, or has a wrong time: check --ca and your clock".into(),
        );
    }
    block_in_place(|| {
        node.manager.keyring().attach(ATTACHMENT, identity.0.expose())?;
        node.tls.replace(new)
    })?;
    in_time(async {
        while node.rows.lock().cutoffs.get(&holder.name) < Some(&holder.issued) {
            sleep(Duration::from_millis(50)).await;
        }
    })
    .await
}

/// Says which command ends a pending action.
fn advice(id: u64, duty: &Duty) -> String {
    let names = |nodes: &[NodeId]| String::from_iter(nodes.iter().map(|node| format!(" {node}")));
    match duty {
        Duty::Maintain => "wait for this node's maintenance".to_owned(),
        Duty::Replace(Exposed::Attachment(_)) => {
            format!("replace its TLS key: kv-server renew {id}")
        }
        Duty::ChangeUnlockKey => {
            format!("{duty}: kv-server new-key FILE, and kv-server rotate FILE")
        }
        Duty::ConfirmUnlockKey => format!("{duty}: kv-server confirm FILE"),
        Duty::ReplaceRecoveryKey | Duty::EnrollRecoveryKey => {
            "somebody has enrolled a recovery key, so pass the current unlock key to kv-server drop-recovery FILE".to_owned()
        }
        Duty::AwaitManagers(nodes) => {
            format!("these nodes are silent, so wait, start them, or `remove` one that is gone for good:{}", names(nodes))
        }
        Duty::AwaitActions(nodes) => format!("do the pending actions of these nodes:{}", names(nodes)),
        _ => duty.to_string(),
    }
}

//! What operators may ask.

use std::path::PathBuf;
use std::time::Duration;

use nodeseal::cluster::Duty;
use nodeseal::console::Shown;
use nodeseal::id::NodeId;
use nodeseal::keyring::Exposed;
use nodeseal_openraft10::MemberRefusal;
use nodeseal_openraft10::order::{Failure, Order as ClusterOrder, Report, Success};
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;
use tokio::time::sleep;

use crate::authority::{node_name, now};
use crate::files::Secret;
use crate::node::{ATTACHMENT, Node, in_time};
use crate::revoked::{ALL_NODES, Cutoffs};
use crate::rows::Command;
use crate::tls::Credentials;
use crate::vault::PROVIDER;
use crate::{Result, members};

/// A type of its own, because an invitation and a removal also concern the certificates.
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
    Move(u64, String),
    Remove(u64),
    /// The name of a client or an operator, and the time before which its certificates are revoked.
    Revoke(String, u64),
    DropRecovery(Secret),
    EnrollRecovery {
        card: Secret,
        key: Secret,
    },
    DeclineRecovery,
    Enroll,
    Unenroll(Secret),
    Check,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Answer {
    Text(String),
    Invited {
        invitation: Secret,
        cutoffs: Cutoffs,
    },
    /// The status of a node that needs a restart.
    Broken(String),
}

/// Returns `None` if another node must answer. `by` names the operator, for the audit files. An order that has changed
/// nothing ends once `is_awaited` returns `false`.
pub(crate) async fn answer(
    node: &Node,
    by: &str,
    order: Order,
    is_awaited: &(dyn Fn() -> bool + Sync),
) -> Result<Option<Answer>> {
    let (manager, text) = (&node.manager, |text: String| Ok(Some(Answer::Text(text))));
    let operate = |order| manager.operate_while(by, order, is_awaited);
    let give = async |order| results(&operate(order).await).and_then(text);
    let revoke = |name, before| node.submit(Command::Revoke([(name, before)].into()));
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
            Ok(Some(answer(format!("{}\n{}", members::describe(node), lines.join("\n")))))
        }
        Order::Duties => {
            in_time(manager.barrier()).await??;
            let lines = manager.duties().await?.into_iter().map(|it| advice(node.id, &it));
            let strays = members::strays(node).into_iter();
            let strays = strays.map(|id| {
                format!("node {id} has a certificate, but is no member: `add` or `remove` it")
            });
            let is_locked_out =
                node.dir.health().problems().any(|(kind, _)| kind == "provider_failed");
            let vault = "Vault would not unlock it: see `status`, and unless you have shut Vault out, `enroll` it";
            let lines = lines.chain(is_locked_out.then(|| vault.to_owned()));
            text(Vec::from_iter(strays.chain(lines)).join("\n"))
        }
        // This node may have been frozen since the order was sent.
        _ if !is_awaited() => Ok(None),
        Order::Renew(identity) => renew(node, identity).await.and_then(|()| text(String::new())),
        Order::Backup { path, alone } if alone || node.dir.health().is_ready() => {
            let path = std::path::absolute(path)?;
            let order = if alone {
                ClusterOrder::BackupAlone { path }
            } else {
                ClusterOrder::Backup { path }
            };
            let mut report = operate(order).await;
            report.nodes.clear();
            let said = report.to_string();
            report.outcome?;
            text(said)
        }
        Order::Backup { .. } => Ok(None),
        _ if !node.dir.health().is_ready() => Ok(None),
        Order::Rotate(key) => give(ClusterOrder::Rotate { new_key: key.0.into() }).await,
        Order::Confirm(key) => give(ClusterOrder::Confirm { new_key: key.0.into() }).await,
        Order::Leak(key) => give(ClusterOrder::Leak { new_key: key.0.into() }).await,
        Order::EnrollRecovery { card, key } => {
            give(ClusterOrder::EnrollRecovery { card: card.0.into(), key: key.0.into() }).await
        }
        Order::DropRecovery(key) => give(ClusterOrder::DropRecovery { key: key.0.into() }).await,
        Order::DeclineRecovery => give(ClusterOrder::DeclineRecovery).await,
        Order::Enroll => give(ClusterOrder::Enroll { provider: PROVIDER.to_owned() }).await,
        Order::Unenroll(key) => {
            give(ClusterOrder::Unenroll { provider: PROVIDER.to_owned(), key: key.0.into() }).await
        }
        Order::Check => give(ClusterOrder::Check).await,
        Order::Invite(id) => {
            let Success::Invited(invitation) =
                operate(ClusterOrder::Invite { id: id.to_string() }).await.outcome?
            else {
                return Err("the cluster has not answered with an invitation".into());
            };
            let (name, cutoffs) = (node_name(id), node.tls.revoked.cutoffs());
            // The certificates of a revoked id stay revoked, also after a restore.
            if cutoffs.contains_key(&name) && !members::strays(node).contains(&id) {
                return Err("this id is or was a member's: choose a new one".into());
            }
            // This revokes nothing new. It records the id, so that a node which never joins is not forgotten.
            let before = cutoffs.get(ALL_NODES).copied().unwrap_or(0);
            let Some(()) = revoke(name, before).await? else { return Ok(None) };
            Ok(Some(Answer::Invited { invitation: Secret(invitation.encode()?), cutoffs }))
        }
        Order::Add(id, address) => give(ClusterOrder::Add { id: id.to_string(), address }).await,
        Order::Move(id, address) => give(ClusterOrder::Move { id: id.to_string(), address }).await,
        // It could not revoke itself afterward.
        Order::Remove(id) if id == node.id => Ok(None),
        Order::Remove(id) => {
            let (name, was_invited) =
                (node_name(id), node.tls.revoked.cutoffs().contains_key(&node_name(id)));
            // If the cluster lacks this name, the node has never run.
            let order = ClusterOrder::Remove {
                id: id.to_string(),
                new_key: None,
                name: Some(name.clone()),
                never_run: true,
            };
            let report = operate(order).await;
            let advice = match report.outcome {
                Err(Failure::Members(MemberRefusal::UnknownId)) if was_invited => String::new(),
                _ => results(&report)?,
            };
            if !matches!(revoke(name, u64::MAX).await, Ok(Some(()))) {
                return Err(
                    format!("node {id} is no member, but not yet revoked, so repeat this").into()
                );
            }
            text(advice)
        }
        Order::Revoke(name, _) if name == by => {
            Err("another operator must revoke your certificate".into())
        }
        Order::Revoke(name, before) => {
            // Any wait for a leader comes before the last look at the operator.
            if !matches!(in_time(manager.barrier()).await, Ok(Ok(()))) || !is_awaited() {
                return Ok(None);
            }
            Ok(revoke(name, before).await?.map(|()| Answer::Text(String::new())))
        }
    }
}

/// Returns what an order has done on each node, and what it leaves to the operator.
fn results(report: &Report) -> Result<String> {
    let results = report.nodes.iter().filter_map(|node| match node.result.as_ref()? {
        Ok(done) => Some(format!("node {}: {}", node.id, Shown(done))),
        Err(why) => Some(format!("node {} has failed: {}", node.id, Shown(why))),
    });
    let advice = report.advice.iter().map(|it| format!("next: {}", Shown(&it.text)));
    let lines = Vec::from_iter(results.chain(advice)).join("\n");
    match &report.outcome {
        Ok(_) => Ok(lines),
        Err(failure) => Err(format!("{failure}\n{lines}").trim_end().into()),
    }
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
            format!("{duty:#}: kv-server new-key FILE, and kv-server rotate FILE")
        }
        Duty::ConfirmUnlockKey => format!("{duty:#}: kv-server confirm FILE"),
        Duty::Replace(Exposed::Provider(_)) => "renew its slot for Vault: kv-server enroll".to_owned(),
        Duty::ReplaceRecoveryKey => {
            "the recovery key is exposed, so pass the current unlock key to kv-server drop-recovery FILE".to_owned()
        }
        Duty::EnrollRecoveryKey => {
            "make a recovery key with `new-recovery` and `enroll-recovery`, or go on without one: kv-server decline-recovery".to_owned()
        }
        Duty::AwaitManagers(nodes) => {
            format!("these nodes are silent, so wait, start them, or `remove` one that is gone for good:{}", names(nodes))
        }
        Duty::AwaitActions(nodes) => format!("do the pending actions of these nodes:{}", names(nodes)),
        _ => format!("{duty:#}"),
    }
}

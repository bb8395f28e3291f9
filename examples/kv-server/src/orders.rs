//! What operators may ask.

use std::path::PathBuf;
use std::time::Duration;

use nodeseal::cluster::{Duty, KeyIntent};
use nodeseal::keyring::Exposed;
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;
use tokio::time::sleep;

use crate::authority::{Role, node_name};
use crate::files::Secret;
use crate::node::{ATTACHMENT, Node, in_time};
use crate::revoked::Cutoffs;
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
    Backup(PathBuf),
    Invite(u64),
    Add(u64, String),
    Dismiss(u64),
    Forget(u64),
    /// The name of a client or an operator, and the time before which its certificates are revoked.
    Revoke(String, u64),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Answer {
    Text(String),
    Invited { lock_record: Secret, cutoffs: Cutoffs },
}

/// Returns `None` if only the leader can answer. `by` names the operator, for the audit files.
pub(crate) async fn answer(node: &Node, by: &str, order: Order) -> Result<Option<Answer>> {
    let (manager, text) = (&node.manager, |text: String| Ok(Some(Answer::Text(text))));
    let change = async |intent| manager.change_keys(by, &intent).await.map(drop);
    let revoke = async |name, before| {
        let written = node.write(Command::Revoke([(name, before)].into())).await?;
        Ok::<_, crate::Error>(written.ok_or("the leader has changed: repeat the command")?)
    };
    match order {
        Order::Status => {
            return text(format!("{}\n{}", members::describe(node), node.dir.health()));
        }
        Order::Duties => {
            in_time(manager.sync()).await??;
            let lines = manager.duties().await?.into_iter().map(|it| advice(node.id, &it));
            return text(Vec::from_iter(lines).join("\n"));
        }
        Order::Rotate(key) => change(KeyIntent::rotate(&key.to_key()?)).await?,
        Order::Confirm(key) => change(KeyIntent::confirm(&key.to_key()?)).await?,
        Order::Leak(key) => change(KeyIntent::leak(&key.to_key()?)).await?,
        Order::Renew(identity) => renew(node, identity).await?,
        Order::Backup(path) => {
            let path = std::path::absolute(path)?;
            manager.backup_without_attachments(&path).await?;
            return text(format!("node {} has written {}", node.id, path.display()));
        }
        _ if !members::leads(node) => return Ok(None),
        Order::Invite(id) => {
            in_time(manager.sync()).await??;
            let cutoffs = node.tls.revoked.cutoffs();
            // A member that came back with an empty directory could vote twice.
            if members::address(node, id).is_some()
                || cutoffs.get(&node_name(id)) == Some(&u64::MAX)
            {
                return Err("this id is or was a member's: choose a new one".into());
            }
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
            revoke(node_name(id), u64::MAX).await?;
            members::forget(node, id).await?;
        }
        Order::Revoke(name, _) if name == by || Role::of(&name)? == Role::Node => {
            return Err(
                "name a client or another operator: for a node, use `renew` or `remove`".into()
            );
        }
        Order::Revoke(name, before) => revoke(name, before).await?,
    }
    text(String::new())
}

/// Replaces this node's TLS key, and waits until the cluster has revoked the old certificate.
async fn renew(node: &Node, identity: Secret) -> Result {
    let (old, new) = (node.tls.credentials(), Credentials::new(identity.0.expose())?);
    let holder = new.holder.clone();
    if new.ca != old.ca || holder.name != old.holder.name || holder.issued <= old.holder.issued {
        return Err(
            "the certificate is another CA's or node's, or older: check --ca and the clock".into(),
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
    match duty {
        Duty::Maintain => "wait for this node's maintenance".to_owned(),
        Duty::Replace(Exposed::Attachment(_)) => {
            format!("replace its TLS key: kv-server renew {id}")
        }
        Duty::ChangeUnlockKey => {
            format!("{duty}: kv-server new-key FILE, and kv-server rotate FILE")
        }
        Duty::ConfirmUnlockKey => format!("{duty}: kv-server confirm FILE"),
        _ => duty.to_string(),
    }
}

//! A manager's work for operators.

use nodeseal::cluster::{
    Cluster, Filter, Found, KeyIntent, NewSecret, Request, SecretInfo, ServiceInfo, TaskState,
};
use nodeseal::grant::Reference;
use nodeseal::id::{SecretId, ServiceId};
use nodeseal::{Reason, UnlockKey};
use sha2::{Digest, Sha256};

use super::Running;
use super::enroll::MANAGERS;
use super::socket::Operator;
use crate::Result;
use crate::api::{Call, Reply};
use crate::authority::{Role, hex};
use crate::labels::{Place, Spec};

impl Running {
    pub(super) async fn operate(&self, operator: &Operator<'_>, call: Call<'_>) -> Result<Reply> {
        let by = &operator.name;
        // This is the wait of a call without a majority. After its first change, a call runs to its end.
        let current = async || -> Result<Cluster> {
            let view = self.current().await?;
            operator.check_waits().map(|()| view)
        };
        match call {
            Call::Init { .. } | Call::Join { .. } | Call::Restore { .. } | Call::ExpectNew => {
                let advice = "run `node ls` to see it, or start a manager with another --dir";
                return Err(format!("the manager is already in a cluster: {advice}").into());
            }
            Call::Unlock { .. } => return Err("the manager is not locked: it needs no key".into()),
            Call::ExpectAutolock(on) => self.expect_autolock(on).await?,
            Call::ExpectRemovable { node } => drop(self.removable(node, true).await?),
            Call::Approve { node } => {
                let node = node.parse()?;
                self.record_order(by, format!("node approve {node}")).await?;
                operator.check_waits()?;
                self.holder.approve(&node);
            }

            Call::Token(role) => {
                let token = self.authority()?.token(role)?;
                self.record_order(by, format!("swarm join-token {}", role.name())).await?;
                return Ok(Reply::Text(token));
            }
            Call::Authority { rotate } => {
                if rotate {
                    current().await?;
                    self.add_authority(by).await?;
                    self.await_authority().await?;
                }
                return Ok(Reply::Text(self.authority()?.pem()?));
            }
            // The library would know that only after a restart, because a manager is created under any policy.
            Call::Autolock { unlock_key: None } if self.settings.require_lock => {
                return Err("this manager requires a lock: first restart every manager without --require-lock".into());
            }
            Call::Autolock { unlock_key } => {
                let key = unlock_key.map(UnlockKey::from_text).transpose()?;
                let intent = key.as_ref().map_or_else(KeyIntent::remove_lock, KeyIntent::lock);
                current().await?;
                self.change_keys(by, &intent).await?;
            }
            Call::NewUnlockKey { unlock_key, leaked } => {
                let intent = if leaked { KeyIntent::leak } else { KeyIntent::replace_pending };
                current().await?;
                self.change_keys(by, &intent(&UnlockKey::from_text(unlock_key)?)).await?;
            }
            Call::ConfirmUnlockKey { unlock_key } => {
                let typed = UnlockKey::from_text(unlock_key)?;
                current().await?;
                self.change_keys(by, &KeyIntent::confirm(&typed)).await?;
            }
            Call::Duties => return self.duties().await,
            Call::NewPayloadKey => {
                self.propose(by, current().await?.new_payload_key(false)?).await?;
                // The routine maintenance would begin to re-seal up to a second later. It also reports any failure.
                let manager = self.manager.clone();
                tokio::spawn(async move { manager.maintain().await });
            }

            Call::Secrets => return Ok(secrets(&current().await?)),
            Call::CreateSecret { name, payload } => {
                let key = current().await?.payload_key().ok_or("no payload key yet")?;
                let secret = NewSecret::new(SecretId::random()?, name);
                self.propose(by, key.create_secret(secret, payload)?).await?;
            }
            Call::RotateSecret { name, payload } => {
                let view = current().await?;
                let secret = secret(&view, name)?;
                let key = view.payload_key().ok_or("no payload key yet")?;
                self.propose(by, key.add_version(&secret.id, secret.next, payload, true)?).await?;
            }
            Call::RemoveSecret { name } => {
                let secret = secret(&current().await?, name)?;
                self.propose(by, Request::remove_secret(secret.id)).await?;
            }

            Call::Services => return Ok(services(&current().await?)),
            Call::CreateService { name, secrets, replicas, command } => {
                let view = current().await?;
                let uses = secrets.into_iter().map(|name| reference(&view, name));
                let command = command.into_iter().map(str::to_owned).collect();
                let (id, labels) = (ServiceId::random()?, Spec { command, replicas }.labels());
                let uses = uses.collect::<Result<_>>()?;
                self.propose(by, Request::create_service(id, name, labels, uses)).await?;
            }
            Call::UpdateService { name, add, remove, replicas } => {
                let view = current().await?;
                let service = service(&view, name)?;
                let removed: Vec<_> =
                    remove.iter().map(|name| Ok(secret(&view, name)?.id)).collect::<Result<_>>()?;
                let mut uses = service.references.clone();
                uses.retain(|uses| !removed.contains(&uses.secret));
                for name in add {
                    uses.push(reference(&view, name)?);
                }
                self.update(by, &service, replicas, uses).await?;
            }
            Call::RemoveService { name } => {
                let service = service(&current().await?, name)?;
                // With no replicas, the leader starts no new tasks.
                self.update(by, &service, Some(0), service.references.clone()).await?;
                for task in self.manager.view().tasks_of(&service.id) {
                    let removed = self.propose(by, Request::remove_task(task.id.clone())).await;
                    // The leader removes the same tasks.
                    if removed.is_err() && self.current().await?.task(&task.id).is_some() {
                        removed?;
                    }
                }
                self.propose(by, Request::remove_service(service.id)).await?;
            }
            Call::Tasks => return Ok(tasks(&current().await?)),

            Call::Nodes => return Ok(self.nodes(&current().await?)),
            Call::Keys => return Ok(Reply::Table(self.all_keys().await?)),
            Call::RemoveNode { node, unlock_key } => {
                self.remove_node(operator, node, unlock_key).await?
            }

            Call::NewDek => {
                // The log follows, in its own time, and then starts a request that was queued.
                let _ = self.keyring(|keyring| keyring.rotate_dek(Reason::Requested)).await??;
            }
            Call::Snapshot => self.manager.raft().trigger().snapshot().await?,
            Call::State => {
                let view = self.manager.view();
                let state = hex(&Sha256::digest(view.encode().expose()));
                return Ok(Reply::Text(format!("{} {state}", view.applied())));
            }
            Call::Backup { to } => return self.backup(operator, to.to_owned()).await,
            Call::Metrics => return Ok(Reply::Text(self.metrics().await?)),
        }
        Ok(Reply::Done)
    }

    /// Replies with the backup's index, and a line for each warning.
    async fn backup(&self, operator: &Operator<'_>, to: String) -> Result<Reply> {
        // A cluster that has lost its majority needs a backup most.
        let is_current = self.current().await.is_ok();
        operator.check_waits()?;
        let recorded = self.record_order(&operator.name, format!("backup {to}")).await;
        let info = self.manager.run(move |replica| replica.backup(to)).await??;
        let mut text = info.index.to_string();
        if !is_current {
            text += "\nno leader answered, so the backup may lack the latest changes";
        }
        if let Err(error) = recorded {
            text += &format!("\nthe audit file has not recorded this backup: {error}");
        }
        if info.exposed {
            text += "\nan exposed key opens the backup: replace that key, then back up again";
        }
        Ok(Reply::Text(text))
    }

    /// Names the operator in this manager's audit file, before a call hands out secrets or access.
    async fn record_order(&self, by: &str, order: String) -> Result<()> {
        let by = by.to_owned();
        Ok(self.manager.run(move |replica| replica.record_order(&by, &order)).await??)
    }

    async fn update(
        &self,
        by: &str,
        service: &ServiceInfo,
        replicas: Option<usize>,
        uses: Vec<Reference>,
    ) -> Result<()> {
        let mut spec = Spec::of(&service.labels);
        spec.replicas = replicas.unwrap_or(spec.replicas);
        let request =
            Request::update_service(service.id.clone(), service.index, spec.labels(), uses);
        self.propose(by, request).await.map(drop)
    }

    fn nodes(&self, view: &Cluster) -> Reply {
        let leader = self.raft_metrics().current_leader;
        let leader = leader.and_then(|leader| self.members().remove(&leader));
        let voters: Vec<_> = {
            let metrics = self.raft_metrics();
            let members = metrics.membership_config.nodes();
            let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
            members
                .filter(|(id, _)| voters.contains(id))
                .map(|(_, node)| node.node.clone())
                .collect()
        };
        table(&["NODE", "ROLE", "STATE", "TASKS"], view.nodes(), |node| {
            let name = node.id.to_string();
            let place = Place::of(&node.labels);
            let leaves = place.as_ref().is_some_and(|place| place.leaves);
            let role = place.map(|place| place.role());
            let state = match role {
                Some(Role::Manager)
                    if leader.as_ref().is_some_and(|leader| leader.node == name) =>
                {
                    "leader"
                }
                Some(Role::Manager) if voters.contains(&name) => "votes",
                Some(Role::Manager) if leaves => "leaves",
                Some(Role::Manager) => "joins",
                _ if self.lead.is_up(&node.id) => "up",
                // Only the leader hears from workers.
                _ if self.network.leads() => "down",
                _ => "",
            };
            let role = role.map_or("", Role::name).to_owned();
            vec![name, role, state.to_owned(), node.tasks.to_string()]
        })
    }
}

fn table<T>(
    names: &[&str],
    rows: impl IntoIterator<Item = T>,
    row: impl Fn(T) -> Vec<String>,
) -> Reply {
    let mut all = vec![names.iter().copied().map(str::to_owned).collect()];
    all.extend(rows.into_iter().map(row));
    Reply::Table(all)
}

fn secrets(view: &Cluster) -> Reply {
    table(&["SECRET", "ID", "VERSION"], view.secrets(&Filter::default()), |secret| {
        vec![secret.name, secret.id.to_string(), secret.current.to_string()]
    })
}

fn services(view: &Cluster) -> Reply {
    let services = view.services().into_iter().filter(|service| service.name != MANAGERS);
    table(&["SERVICE", "ID", "TASKS", "SECRETS"], services, |service| {
        let running = view
            .tasks_of(&service.id)
            .iter()
            .filter(|task| task.state == TaskState::Running)
            .count();
        let tasks = format!("{running}/{}", Spec::of(&service.labels).replicas);
        let uses: Vec<_> = service.references.iter().map(|uses| uses.name.clone()).collect();
        vec![service.name, service.id.to_string(), tasks, uses.join(",")]
    })
}

fn tasks(view: &Cluster) -> Reply {
    let services = view.services().into_iter().filter(|service| service.name != MANAGERS);
    let tasks = services.flat_map(|service| {
        let tasks = view.tasks_of(&service.id);
        tasks.into_iter().map(move |task| (service.name.clone(), task))
    });
    table(&["TASK", "SERVICE", "NODE", "STATE"], tasks, |(service, task)| {
        let node = task.node.map(|node| node.to_string()).unwrap_or_default();
        vec![task.id.to_string(), service, node, format!("{:?}", task.state).to_lowercase()]
    })
}

fn secret(view: &Cluster, word: &str) -> Result<SecretInfo> {
    let found = one(view.find_secret(word), "secret", word)?;
    let whole = found.name.eq_ignore_ascii_case(word) || found.id.as_str() == word;
    // A prefix of an id is not enough to name what is to be changed.
    if whole && !found.internal { Ok(found) } else { Err(not_found("secret", word)) }
}

fn service(view: &Cluster, word: &str) -> Result<ServiceInfo> {
    let found = one(view.find_service(word), "service", word)?;
    let whole = found.name.eq_ignore_ascii_case(word) || found.id.as_str() == word;
    if whole && found.name != MANAGERS { Ok(found) } else { Err(not_found("service", word)) }
}

fn reference(view: &Cluster, word: &str) -> Result<Reference> {
    let secret = secret(view, word)?;
    Ok(Reference::new(secret.id, &secret.name)?)
}

fn one<T>(found: Found<T>, kind: &str, word: &str) -> Result<T> {
    match found {
        Found::One(found) => Ok(found),
        Found::None => Err(not_found(kind, word)),
        Found::Several(count) => {
            Err(format!("{word} is a prefix of {count} ids: use the whole id").into())
        }
    }
}

fn not_found(kind: &str, word: &str) -> crate::Error {
    format!("there is no {kind} {word}: run `{kind} ls` to list them").into()
}

//! A replicated key-value store on openraft 0.10 and nodeseal: one process for each node, with mutual TLS.

mod args;
mod authority;
mod clients;
mod connection;
mod create;
mod files;
mod log;
mod members;
mod node;
mod orders;
mod peers;
mod ports;
mod remote;
mod revoked;
mod rows;
mod server;
mod tls;
mod vault;

use std::cell::LazyCell;
use std::process::ExitCode;

use nodeseal::console::{hide_keys, print, read_file};
use nodeseal::{RecoveryKey, UnlockKey};
use nodeseal_openraft10::parse_arguments;

use args::{Args, Command};
use authority::{Role, node_name};
use clients::Request;
use create::{Invitation, Origin};
use files::Secret;
use orders::{Answer, Order};
use remote::Remote;
use revoked::Revoked;
use tls::Credentials;

type Error = Box<dyn std::error::Error + Send + Sync>;
type Result<T = (), E = Error> = std::result::Result<T, E>;

#[tokio::main]
async fn main() -> ExitCode {
    let result = run(parse_arguments()).await;
    let result = result.map_err(|error| log::line(format!("error: {}", hide_keys(error))));
    log::flush();
    result.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

async fn run(Args { ca, identity, nodes, command }: Args) -> Result {
    let ca = || ca.as_deref().ok_or("pass --ca");
    let issue = |name: &str| authority::issue(ca()?, name);
    // For each client and operator, the cutoff that would revoke all its certificates.
    let issued = || Revoked::open([revoked::beside(ca()?, ".issued")]);
    let role = if matches!(command, Command::Put { .. } | Command::Get { .. }) {
        Role::Client
    } else {
        Role::Operator
    };
    // Only once, because the identity may come from a pipe.
    let remote = LazyCell::new(|| Remote::new(identity.as_deref(), role, &nodes));
    let remote = || remote.as_ref().map_err(ToString::to_string);
    let order = async |order| remote()?.any::<Answer>(&order).await;
    let give = async |it| show(order(it).await?);
    let invite =
        |id, identity, origin| Invitation { id, identity: Secret(identity), origin }.print();
    match command {
        Command::NewCa { file } => authority::create(&file),
        Command::NewKey { file } => {
            files::create_key(&file, UnlockKey::generate()?.to_text().as_bytes())
        }
        Command::NewRecovery { file, card_file } => {
            let key = RecoveryKey::generate()?;
            files::create_key(&file, key.to_text().as_bytes())?;
            // A key without its card is of no use, and would make the repetition fail.
            files::create_key(&card_file, key.card().to_bytes().expose())
                .inspect_err(|_| drop(std::fs::remove_file(&file)))
        }
        Command::Issue { name, .. } if Role::of(&name)? == Role::Node => {
            Err("a node gets its certificate from `found`, `invite`, `restore` or `renew`".into())
        }
        Command::Issue { name, file } => {
            let identity = issue(&name)?;
            issued()?.add(&[(name, authority::now()? + 1)].into())?;
            files::create(&file, identity.expose())
        }
        Command::Found { node, key_file } => {
            let origin =
                Origin::Found { address: node.address, key: Secret::unlock_key(&key_file)? };
            invite(node.id, issue(&node_name(node.id))?, origin)
        }
        Command::Invite { id } => {
            let identity = issue(&node_name(id))?;
            if Credentials::new(identity.expose())?.ca != remote()?.tls.credentials().ca {
                return Err("--ca is not the CA of your --identity".into());
            }
            let Answer::Invited { invitation, cutoffs } = order(Order::Invite(id)).await? else {
                return Err("the node has not answered with an invitation".into());
            };
            invite(id, identity, Origin::Join { invitation, cutoffs })
        }
        Command::Restore { node, backup, backup_key_file, new_key_file } => {
            let (backup_key, new_key) =
                (Secret::any_key(&backup_key_file)?, Secret::unlock_key(&new_key_file)?);
            let origin = Origin::Restore { address: node.address, backup, backup_key, new_key };
            invite(node.id, issue(&node_name(node.id))?, origin)
        }
        Command::Create { dir, vault } => {
            tokio::task::block_in_place(|| create::create(&dir, &vault))
        }
        Command::Run { dir, id, listen, http, with_key, vault } => {
            let dir = vault.add_to(node::describe(&dir, id)?);
            server::run(dir, id, listen, http, with_key || !vault.is_set()).await
        }
        Command::Add { node } => give(Order::Add(node.id, node.address)).await,
        Command::Move { node } => give(Order::Move(node.id, node.address)).await,
        Command::Remove { id } => {
            let answer = order(Order::Remove(id)).await?;
            // Or a list of nodes that still has it would get it the next unlock key.
            remote()?.tls.revoked.add(&[(node_name(id), u64::MAX)].into())?;
            show(answer)
        }
        Command::Status => ask_all(remote()?, &Order::Status).await,
        Command::Duties => ask_all(remote()?, &Order::Duties).await,
        Command::Rotate { new_key_file: it } => give(Order::Rotate(Secret::unlock_key(&it)?)).await,
        Command::Confirm { new_key_file: it } => {
            give(Order::Confirm(Secret::unlock_key(&it)?)).await
        }
        Command::Leak { new_key_file: it } => give(Order::Leak(Secret::unlock_key(&it)?)).await,
        Command::DropRecovery { key_file: it } => {
            give(Order::DropRecovery(Secret::unlock_key(&it)?)).await
        }
        Command::EnrollRecovery { card_file, key_file } => {
            let card = read_file(&card_file, "card").map_err(|it| files::at(&card_file, it))?;
            let (card, key) = (Secret(card), Secret::unlock_key(&key_file)?);
            give(Order::EnrollRecovery { card, key }).await
        }
        Command::DeclineRecovery => give(Order::DeclineRecovery).await,
        Command::Enroll => give(Order::Enroll).await,
        Command::Unenroll { key_file: it } => give(Order::Unenroll(Secret::unlock_key(&it)?)).await,
        Command::Check => give(Order::Check).await,
        Command::Renew { id } => {
            let remote = remote()?;
            let node = nodes.iter().find(|it| it.id == id).ok_or("--nodes lacks this id")?;
            remote.one(node, &Order::Renew(Secret(issue(&node_name(id))?))).await?;
            confirm_revocation(remote).await
        }
        Command::Revoke { name } => {
            let why = "`issue` has not given out this name; for a node, use `renew` or `remove`";
            let last = *issued()?.cutoffs().get(&name).ok_or(why)?;
            order(Order::Revoke(name, last.max(authority::now()?))).await?;
            confirm_revocation(remote()?).await
        }
        Command::Backup { alone: true, .. } if nodes.len() > 1 => {
            Err("each survivor has a log of its own: name one in --nodes".into())
        }
        Command::Backup { path, alone } => match order(Order::Backup { path, alone }).await {
            Ok(answer) => show(answer),
            Err(error) if alone => Err(error),
            Err(error) => {
                Err(format!("{error}\nif the majority is lost for good, use `backup --alone`")
                    .into())
            }
        },
        Command::Put { .. } if identity.as_deref().is_some_and(files::is_stdin) => {
            Err("the standard input is the value: pass the identity as a file or as <(COMMAND)"
                .into())
        }
        Command::Put { name } => {
            let value = String::from_utf8(files::read_stdin()?.expose().to_vec());
            let put = Request::Put(name, value.or(Err("the value is not UTF-8 text"))?);
            remote()?.any::<Option<String>>(&put).await.map(drop)
        }
        Command::Get { name, stale } => {
            let get = if stale { Request::Peek(name) } else { Request::Get(name) };
            let value: Option<String> = remote()?.any(&get).await?;
            Ok(print(&value.ok_or("nothing is stored under this name")?)?)
        }
    }
}

fn show(answer: Answer) -> Result {
    let Answer::Text(text) = answer else {
        return Err("the node has not answered with a text".into());
    };
    Ok(print(&String::from_iter(text.lines().map(|line| format!("{line}\n"))))?)
}

/// Prints each node's answer. It fails if one gives none, or needs a restart.
async fn ask_all(remote: &Remote, order: &Order) -> Result {
    let (mut report, mut silent, mut broken) = (String::new(), 0, 0);
    for node in &remote.nodes {
        match remote.one(node, order).await {
            Ok((text, _)) if text.is_empty() => {
                report += &format!("node {}: nothing is pending\n", node.id);
            }
            Ok((text, needs_restart)) => {
                broken += usize::from(needs_restart);
                report.extend(text.lines().map(|it| format!("node {}: {it}\n", node.id)));
            }
            Err(error) => {
                log::line(error);
                silent += 1;
            }
        }
    }
    print(&report)?;
    match (silent, broken) {
        (0, 0) => Ok(()),
        (0, _) => Err(format!("{broken} of the nodes must be restarted").into()),
        _ => Err(format!("{silent} of the nodes gave no answer").into()),
    }
}

/// A node lists its duties only once it has applied all that is committed, which includes the revocation.
async fn confirm_revocation(remote: &Remote) -> Result {
    let accepts = |error| {
        format!(
            "the old certificate is revoked, so do not repeat this; but {error}, and those accept it until they catch up"
        )
    };
    Ok(ask_all(remote, &Order::Duties).await.map_err(accepts)?)
}

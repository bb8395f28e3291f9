//! Calling the nodes, as an operator or a client.

use std::path::Path;
use std::str::FromStr;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::authority::Role;
use crate::connection::Connection;
use crate::orders::{Answer, Order};
use crate::revoked::Revoked;
use crate::tls::{Credentials, Tls};
use crate::{Error, Result, files};

/// The time for which a call looks for a node that takes it.
const PATIENCE: Duration = Duration::from_secs(10);

/// A node's id and its address.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) address: String,
}

impl FromStr for Member {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (id, address) = text.split_once('@')?;
            let (host, port) = address.rsplit_once(':')?;
            let is_host =
                (1..=253).contains(&host.len()) && host.bytes().all(|it| it.is_ascii_graphic());
            port.parse::<u16>().ok().filter(|port| is_host && *port != 0)?;
            Some(Self { id: id.parse().ok()?, address: address.to_owned() })
        };
        parse().ok_or("write a node as ID@HOST:PORT")
    }
}

pub(crate) struct Remote {
    pub(crate) tls: Tls,
    pub(crate) nodes: Vec<Member>,
}

impl Remote {
    pub(crate) fn new(identity: Option<&Path>, role: Role, nodes: &[Member]) -> Result<Self> {
        let path = identity.filter(|_| !nodes.is_empty()).ok_or("pass --identity and --nodes")?;
        let own =
            Credentials::new(files::read_text(path)?.expose()).map_err(|it| files::at(path, it))?;
        if own.holder.role != role {
            return Err(
                "`put` and `get` need a client's --identity, and the others an operator's".into()
            );
        }
        // The caller too must refuse a node's old certificate, or its thief could be sent the next unlock key.
        let revoked = Revoked::of_caller(path, role, &own.ca)?;
        Ok(Self { tls: Tls::new(own, revoked), nodes: nodes.to_vec() })
    }

    async fn connect(&self, node: &Member) -> Result<Connection> {
        self.tls.clone().connect(node.id, node.address.clone()).await
    }

    /// Asks each node in turn, until one answers. A call that may have arrived is not repeated.
    pub(crate) async fn any<T: DeserializeOwned>(&self, call: &impl Serialize) -> Result<T> {
        let begun = Instant::now();
        loop {
            let mut reasons = String::new();
            for node in &self.nodes {
                let why = match self.connect(node).await {
                    Err(error) => error,
                    Ok(mut to) => match to.call(call).await.map_err(|it| failed(node, &it))? {
                        Some(answer) => return Ok(answer),
                        None => {
                            "it is not ready, has too many callers, or is the node to remove".into()
                        }
                    },
                };
                reasons += &format!("\n{}", failed(node, &why));
            }
            if begun.elapsed() > PATIENCE {
                return Err(format!(
                    "no node has taken the call, so nothing has changed:{reasons}"
                )
                .into());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Gives an order that needs no leader to one node, and returns its text, and whether it needs a restart.
    pub(crate) async fn one(&self, node: &Member, order: &Order) -> Result<(String, bool)> {
        let answer = async { self.connect(node).await?.call(order).await };
        match answer.await.map_err(|it| failed(node, &it))? {
            Some(Answer::Text(text)) => Ok((text, false)),
            Some(Answer::Broken(text)) => Ok((text, true)),
            _ => Err(failed(node, &"it has not answered with a text".into())),
        }
    }
}

fn failed(node: &Member, error: &Error) -> Error {
    let why = match error.downcast_ref().map(std::io::Error::kind) {
        Some(std::io::ErrorKind::UnexpectedEof | std::io::ErrorKind::ConnectionReset) => {
            "it has closed the connection: it has stopped, or refuses this certificate".to_owned()
        }
        _ => error.to_string(),
    };
    format!("node {}: {why}", node.id).into()
}

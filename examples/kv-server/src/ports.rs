//! Accepting connections, within shares of the process's descriptors. So no kind of caller starves another, or the log.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::authority::Role;
use crate::{Result, log, tls};

/// The descriptors that are left to the node's files and its own calls.
const OWN: u64 = 80;
/// More descriptors than these are not used.
const MOST: u64 = 4096;

/// A peer opens this many connections at once, so they count no more than one does.
const FEW: usize = 4;

/// Returns this many sixteenths of the descriptors for callers.
pub(crate) fn share(sixteenths: u64) -> usize {
    let all = getrlimit(Resource::Nofile).current.unwrap_or(MOST).min(MOST).saturating_sub(OWN);
    usize::try_from(all * sixteenths / 16).unwrap_or(0).max(4)
}

/// The connections that each role may have, once its certificate is known.
#[derive(Clone)]
pub(crate) struct Seats([Arc<Semaphore>; 3]);

impl Seats {
    pub(crate) fn new() -> Self {
        Self([2, 1, 8].map(|sixteenths| Arc::new(Semaphore::new(share(sixteenths)))))
    }

    pub(crate) fn take(&self, role: Role) -> Result<OwnedSemaphorePermit> {
        let [nodes, operators, clients] = &self.0;
        let seats = match role {
            Role::Node => nodes,
            Role::Operator => operators,
            Role::Client => clients,
        };
        let why = "this role has too many connections: raise the limit of file descriptors";
        Ok(Arc::clone(seats).try_acquire_owned().or(Err(why))?)
    }
}

pub(crate) async fn bind(address: SocketAddr) -> Result<TcpListener> {
    Ok(TcpListener::bind(address).await.map_err(|error| format!("{address}: {error}"))?)
}

/// Greets up to `most` strangers at once. A further one closes the oldest of the address that has the most, because a refusal
/// would let idle strangers shut everybody out.
pub(crate) async fn accept<F>(
    listener: TcpListener,
    most: usize,
    greet: impl Fn(TcpStream, SocketAddr) -> F,
) where
    F: Future<Output = Result> + Send + 'static,
{
    let mut strangers = VecDeque::<(SocketAddr, JoinHandle<()>)>::new();
    loop {
        let Ok((tcp, from)) = listener.accept().await else {
            // The system may lack descriptors.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        strangers.retain(|(_, task)| !task.is_finished());
        if strangers.len() >= most {
            let mut counts = HashMap::<_, usize>::new();
            strangers.iter().for_each(|(it, _)| *counts.entry(it.ip()).or_default() += 1);
            let oldest =
                (0..strangers.len()).rev().max_by_key(|at| counts[&strangers[*at].0.ip()].max(FEW));
            if let Some((_, task)) = oldest.and_then(|at| strangers.remove(at)) {
                task.abort();
                // Its descriptor is free only then.
                let _ = task.await;
            }
        }
        strangers.push_back((from, spawn(from, greet(tcp, from))));
    }
}

/// Serves a connection in a task of its own, so that its failure ends nothing else.
pub(crate) fn spawn(
    from: SocketAddr,
    served: impl Future<Output = Result> + Send + 'static,
) -> JoinHandle<()> {
    tokio::spawn(async move {
        if let Some(error) = served.await.err().filter(|it| !tls::is_routine(it)) {
            log::line(format!("closed a connection from {from}: {error}"));
        }
    })
}

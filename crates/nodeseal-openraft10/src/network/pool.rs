//! Carrying requests, on links that are kept for the next one.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::BoxFuture;
use nodeseal_raft::node_view::NodeView;

use super::link::Link;
use super::message::{Call, Reply, unexpected};
use super::transport::Transport;
use crate::Types;
use crate::peer::{Member, PeerClient, removed};

/// The most links that are kept. Beyond that, the oldest is dropped.
const IDLE: usize = 64;

/// Without it, each write on a follower would make a connection.
pub(super) struct Pool<C: Types, T: Transport<C>> {
    transport: Arc<T>,
    node_view: NodeView,
    idle: Mutex<Vec<Link<C, T>>>,
}

impl<C: Types, T: Transport<C>> Pool<C, T> {
    pub(super) const fn new(transport: Arc<T>, node_view: NodeView) -> Self {
        Self { transport, node_view, idle: Mutex::new(Vec::new()) }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Link<C, T>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, to: Member<C>) -> Link<C, T> {
        let mut idle = self.idle();
        let found = idle.iter().rposition(|link| link.leads_to(&to)).map(|at| idle.remove(at));
        found.unwrap_or_else(|| Link::new(Arc::clone(&self.transport), to, self.node_view.clone()))
    }

    fn put(&self, link: Link<C, T>) {
        let mut idle = self.idle();
        idle.push(link);
        if idle.len() > IDLE {
            idle.remove(0);
        }
    }
}

impl<C: Types, T: Transport<C>> PeerClient<C> for Pool<C, T> {
    fn probe(&self, to: Member<C>) -> BoxFuture<'_, io::Result<bool>> {
        Box::pin(async move {
            let mut link = self.take(to);
            let stamps = match ask(&mut link, Call::Probe, &[]).await {
                Ok(Reply::Probed { stamps }) => stamps,
                // Such a node has not looked at the receiver's id yet.
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                    ask(&mut link, Call::Hello, &[]).await.map(|_| false)?
                }
                reply => return Err(reply.err().unwrap_or_else(unexpected)),
            };
            self.put(link);
            Ok(stamps)
        })
    }

    fn carry<'a>(
        &'a self,
        to: Member<C>,
        request: &'a [&'a [u8]],
        is_sent: Option<&'a AtomicBool>,
    ) -> BoxFuture<'a, io::Result<Vec<u8>>> {
        Box::pin(async move {
            let (mut link, mut ticket) = (self.take(to), None);
            if let Some(is_sent) = is_sent {
                let Reply::Ticket(given) = ask(&mut link, Call::Prepare, &[]).await? else {
                    return Err(unexpected());
                };
                ticket = Some(given);
                is_sent.store(true, SeqCst);
            }
            let Reply::Peer(answer) = ask(&mut link, Call::Peer { ticket }, request).await? else {
                return Err(unexpected());
            };
            self.put(link);
            Ok(answer)
        })
    }
}

/// Like [`Link::ask`], with the kinds of error that [`PeerClient`] names.
async fn ask<C: Types, T: Transport<C>>(
    link: &mut Link<C, T>,
    call: Call<C::NodeId>,
    tail: &[&[u8]],
) -> io::Result<Reply<C::NodeId>> {
    let reply = link.send(call, tail).await;
    match reply.map_err(|error| io::Error::new(io::ErrorKind::NotConnected, error))? {
        reply if reply.is_too_new() => {
            let why = format!(
                "node {} runs an earlier release of nodeseal: finish the upgrade",
                link.to()
            );
            Err(io::Error::new(io::ErrorKind::Unsupported, why))
        }
        Reply::Failed(why) if why == removed().to_string() => Err(removed()),
        reply => reply.unless_failed(),
    }
}

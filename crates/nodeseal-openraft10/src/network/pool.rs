//! Carrying a manager's requests, on links that are kept for the next one.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::BoxFuture;
use nodeseal_raft::address;
use nodeseal_raft::node_view::NodeView;
use nodeseal_raft::peer_client::{PeerClient, PeerError};

use super::link::Link;
use super::message::{Call, Reply, unexpected};
use super::transport::Transport;
use crate::Types;

/// The most links that are kept. Beyond that, the oldest is dropped.
const IDLE: usize = 64;

/// Links, each with its encoded address.
type Idle<C, T> = Vec<(Vec<u8>, Link<C, T>)>;

/// Without it, each write on a follower would make a connection.
pub(super) struct Pool<C: Types, T: Transport<C>> {
    transport: Arc<T>,
    node_view: NodeView,
    idle: Mutex<Idle<C, T>>,
}

impl<C: Types, T: Transport<C>> Pool<C, T> {
    pub(super) const fn new(transport: Arc<T>, node_view: NodeView) -> Self {
        Self { transport, node_view, idle: Mutex::new(Vec::new()) }
    }

    fn idle(&self) -> MutexGuard<'_, Idle<C, T>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, to: &[u8]) -> io::Result<Link<C, T>> {
        let mut idle = self.idle();
        Ok(match idle.iter().rposition(|(address, _)| address == to) {
            Some(at) => idle.remove(at).1,
            None => {
                Link::new(Arc::clone(&self.transport), address::decode(to)?, self.node_view.clone())
            }
        })
    }

    fn put(&self, to: &[u8], link: Link<C, T>) {
        let mut idle = self.idle();
        idle.push((to.to_vec(), link));
        if idle.len() > IDLE {
            idle.remove(0);
        }
    }
}

impl<C: Types, T: Transport<C>> PeerClient for Pool<C, T> {
    fn probe<'a>(&'a self, to: &'a [u8]) -> BoxFuture<'a, Result<bool, PeerError>> {
        Box::pin(async move {
            let mut link = self.take(to)?;
            let stamps = match ask(&mut link, Call::Probe, &[]).await {
                Ok(Reply::Probed { stamps }) => stamps,
                // Such a node has not looked at the receiver's id yet.
                Err(PeerError::EarlierRelease(_)) => {
                    ask(&mut link, Call::Hello, &[]).await.map(|_| false)?
                }
                reply => return Err(reply.err().unwrap_or_else(|| unexpected().into())),
            };
            self.put(to, link);
            Ok(stamps)
        })
    }

    fn send<'a>(
        &'a self,
        to: &'a [u8],
        request: &'a [&'a [u8]],
        is_sent: Option<&'a AtomicBool>,
    ) -> BoxFuture<'a, Result<Vec<u8>, PeerError>> {
        Box::pin(async move {
            let (mut link, mut ticket) = (self.take(to)?, None);
            if let Some(is_sent) = is_sent {
                let Reply::Ticket(given) = ask(&mut link, Call::Prepare, &[]).await? else {
                    return Err(unexpected().into());
                };
                ticket = Some(given);
                is_sent.store(true, SeqCst);
            }
            let Reply::Peer(answer) = ask(&mut link, Call::Peer { ticket }, request).await? else {
                return Err(unexpected().into());
            };
            self.put(to, link);
            Ok(answer)
        })
    }
}

/// Like [`Link::ask`], but tells the causes of a failure apart.
async fn ask<C: Types, T: Transport<C>>(
    link: &mut Link<C, T>,
    call: Call<C::NodeId>,
    tail: &[&[u8]],
) -> Result<Reply<C::NodeId>, PeerError> {
    match link.send(call, tail).await.map_err(|error| PeerError::Silent(error.to_string()))? {
        reply if reply.is_too_new() => Err(PeerError::EarlierRelease(link.to().to_string())),
        Reply::Failed(why) if why == PeerError::REMOVED => Err(PeerError::Removed),
        Reply::Failed(why) => Err(PeerError::Failed(why)),
        reply => Ok(reply),
    }
}

//! A running node's two ports: one with TLS for nodes, operators and clients, and one with HTTP for probes and metrics.

use std::net::SocketAddr;
use std::time::Duration;

use nodeseal::NodeDir;
use nodeseal::console::read_key;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::block_in_place;
use tokio::time::timeout;

use crate::authority::Role;
use crate::connection::Connection;
use crate::node::Node;
use crate::ports::{self, Seats, accept, bind, share};
use crate::{Result, clients, log, orders, peers};

pub(crate) async fn run(
    dir: NodeDir,
    id: u64,
    listen: SocketAddr,
    http: SocketAddr,
    reads_key: bool,
) -> Result {
    // First, so that a node which is locked or starting answers too.
    let probed = dir.clone();
    tokio::spawn(accept(bind(http).await?, share(1), move |tcp, _| probe(probed.clone(), tcp)));
    let key = if reads_key {
        log::line(format!("node {id} waits for the unlock key on its standard input"));
        let key = block_in_place(read_key);
        Some(key.map_err(|error| format!("the standard input has no key: {error}"))?)
    } else {
        None
    };
    let node = Node::start(id, dir, key).await?;
    let mut terminate = signal(SignalKind::terminate())?;
    let (listener, served, seats) = (bind(listen).await?, node.clone(), Seats::new());
    log::line(format!("node {id} listens on {listen}"));
    // It continues during the stop, in which a leader hands over.
    tokio::spawn(accept(listener, share(4), move |tcp, from| {
        greet(served.clone(), seats.clone(), tcp, from)
    }));
    tokio::select! {
        () = node.keep_sharing_revocations() => {}
        () = node.keep_incarnation() => {}
        _ = terminate.recv() => {}
    }
    Ok(node.manager.stop().await?)
}

/// A caller with a certificate is no stranger, so it gets a task that no stranger can end.
async fn greet(node: Node, seats: Seats, tcp: TcpStream, from: SocketAddr) -> Result {
    let mut connection = node.tls.accept(tcp).await?;
    let role = connection.holders[0].role;
    let seat = match seats.take(role) {
        // The caller then knows that nothing has happened, and asks another node.
        Err(error) if role != Role::Node => {
            connection.read().await?;
            return connection.answer(async { Ok(None::<()>) }).await.and(Err(error));
        }
        seat => seat?,
    };
    ports::spawn(from, async move {
        let _seat = seat;
        serve(node, connection).await
    });
    Ok(())
}

/// The role in the caller's certificate decides which type its frames are read as.
async fn serve(node: Node, mut from: Connection) -> Result {
    let caller = from.holders[0].clone();
    loop {
        match caller.role {
            Role::Node => peers::serve(&node.manager, &mut from).await?,
            Role::Operator => {
                let order = from.receive().await?;
                let is_awaited = from.watch()?;
                from.answer(orders::answer(&node, &caller.name, order, &is_awaited)).await?;
            }
            Role::Client => {
                let request = from.receive().await?;
                from.answer(clients::answer(&node, request)).await?;
            }
        }
    }
}

async fn probe(dir: NodeDir, mut tcp: TcpStream) -> Result {
    let served = timeout(Duration::from_secs(5), async {
        let mut lines = BufReader::new((&mut tcp).take(8192)).lines();
        let first = lines.next_line().await?.unwrap_or_default();
        while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
        let health = dir.health();
        let (status, body) = match first.split([' ', '?']).nth(1).unwrap_or("") {
            "/metrics" => ("200 OK", health.metrics()),
            "/ready" if health.is_ready() => ("200 OK", String::new()),
            "/live" if !health.needs_restart() => ("200 OK", String::new()),
            "/ready" | "/live" => ("503 Service Unavailable", String::new()),
            _ => ("404 Not Found", String::new()),
        };
        let headers = "Content-Type: text/plain; version=0.0.4; charset=utf-8\r\nConnection: close";
        let head =
            format!("HTTP/1.1 {status}\r\n{headers}\r\nContent-Length: {}\r\n\r\n", body.len());
        tcp.write_all((head + &body).as_bytes()).await
    });
    Ok(served.await.map_err(std::io::Error::from)??)
}

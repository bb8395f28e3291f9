//! Both sides of a transport over HTTP. It has no TLS, so it is safe only on a loopback that nobody else uses.

use std::io;

use axum::body::{Body, Bytes, to_bytes};
use axum::{Router, http::Request, routing::post};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use nodeseal_openraft10::{Network, Transport, WithKeys};
use openraft::BasicNode;

use crate::rows::{Rows, Types};

pub type Manager = nodeseal_openraft10::Manager<Types, Network<Http>, WithKeys<Types, Rows>>;

pub struct Http(Client<HttpConnector, Body>);

impl Transport<Types> for Http {
    type Connection = String; // a URL, because the client has a pool of its own

    async fn connect(&self, _id: &u64, node: &BasicNode) -> io::Result<String> {
        Ok(format!("http://{}/raft", node.addr))
    }

    async fn call(&self, url: &mut String, request: &[u8]) -> io::Result<Vec<u8>> {
        let request = Request::post(&*url).body(Body::from(request.to_vec()));
        let sent = self.0.request(request.map_err(io::Error::other)?);
        let (head, body) = sent.await.map_err(io::Error::other)?.into_parts();
        if !head.status.is_success() {
            return Err(io::Error::other(head.status.to_string()));
        }
        Ok(to_bytes(Body::new(body), 16 << 20).await.map_err(io::Error::other)?.into())
    }
}

pub fn transport() -> Http {
    Http(Client::builder(TokioExecutor::new()).build_http())
}

pub fn routes(manager: Manager) -> Router {
    Router::new().route("/raft", post(async move |request: Bytes| manager.answer(&request).await))
}

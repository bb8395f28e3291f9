//! Blocking gRPC calls over a plugin's socket.

use std::error::Error;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::uri::PathAndQuery;
use nodeseal::keyring::WayError;
use prost::Message;
use tokio::runtime;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use crate::messages::shown;

/// The socket of a plugin. Each call has its own connection, so the plugin can restart between calls.
#[derive(Debug, Clone)]
pub(crate) struct Plugin(pub(crate) PathBuf);

impl Plugin {
    /// Returns the socket's path, also from an endpoint as Kubernetes writes it.
    pub(crate) fn path(&self) -> Result<&Path, WayError> {
        let given = self.0.as_os_str().as_bytes();
        let path = given.strip_prefix(b"unix://").unwrap_or(given);
        if path.starts_with(b"@") || given.starts_with(b"unix:///@") {
            let why = "an abstract socket has no permissions, so any process could use or replace the KMS plugin";
            return Err(WayError::Refused(format!("{why}: let it listen on a path")));
        }
        Ok(Path::new(OsStr::from_bytes(path)))
    }

    /// Calls a method and waits for its answer.
    pub(crate) fn call<Q: Message + 'static, A: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: Q,
        within: Duration,
    ) -> Result<A, WayError> {
        let path = self.path()?;
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| WayError::Gone(error.to_string()))?;
        runtime.block_on(async {
            let answer = tokio::time::timeout(within, Self::ask(path, method, request)).await;
            let answer = answer.map_err(|_| WayError::TimedOut)?;
            answer.map_err(|status| self.explain(&status))
        })
    }

    async fn ask<Q: Message + 'static, A: Message + Default + 'static>(
        path: &Path,
        method: &'static str,
        request: Q,
    ) -> Result<A, Status> {
        let address = [b"unix://", path.as_os_str().as_bytes()].concat();
        let endpoint = Endpoint::from_shared(address).map_err(|e| Status::from_error(e.into()))?;
        let mut client = Grpc::new(endpoint.connect_lazy());
        client.ready().await.map_err(|error| Status::from_error(error.into()))?;
        let method = PathAndQuery::from_static(method);
        let answer = client.unary(Request::new(request), method, ProstCodec::default()).await?;
        Ok(answer.into_inner())
    }

    fn explain(&self, status: &Status) -> WayError {
        let said = shown(status.message());
        // A status that the plugin sent has no source.
        let disconnected = status.source().is_some();
        match status.code() {
            code if disconnected || code == Code::Unavailable => {
                WayError::Gone(format!("{said}; check the KMS plugin at {}", self.0.display()))
            }
            Code::Cancelled | Code::DeadlineExceeded => WayError::TimedOut,
            code => {
                WayError::Refused(format!("the KMS plugin answered {code:?}, see its log: {said}"))
            }
        }
    }
}

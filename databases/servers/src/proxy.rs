//! The programs that stand between clients and a server.

use std::process::Child;

/// A running PgBouncer or gRPC proxy.
#[derive(Debug)]
pub struct Proxy {
    /// The URL for clients.
    pub url: String,
    pub(crate) process: Child,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

//! Sends a request to a proxy in one piece. The HTTP client writes it word by word, and a simple proxy reads only once.

use std::mem;

use ureq::Error;
use ureq::unversioned::transport::{Buffers, ConnectionDetails, Connector, NextTimeout, Transport};

#[derive(Debug)]
pub(crate) struct Gather;

/// A connection that keeps what is written until an answer is awaited.
pub(crate) struct Gathering<T> {
    inner: T,
    unsent: Vec<u8>,
}

impl<In: Transport> Connector<In> for Gather {
    type Out = Gathering<In>;

    fn connect(
        &self,
        _: &ConnectionDetails<'_>,
        inner: Option<In>,
    ) -> Result<Option<Self::Out>, Error> {
        Ok(inner.map(|inner| Gathering { inner, unsent: Vec::new() }))
    }
}

impl<T: Transport> Transport for Gathering<T> {
    fn buffers(&mut self) -> &mut dyn Buffers {
        self.inner.buffers()
    }

    fn transmit_output(&mut self, len: usize, _: NextTimeout) -> Result<(), Error> {
        self.unsent.extend_from_slice(&self.inner.buffers().output()[..len]);
        Ok(())
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        for part in mem::take(&mut self.unsent).chunks(self.buffers().output().len()) {
            self.buffers().output()[..part.len()].copy_from_slice(part);
            self.inner.transmit_output(part.len(), timeout)?;
        }
        self.inner.await_input(timeout)
    }

    fn is_open(&mut self) -> bool {
        self.inner.is_open()
    }
}

impl<T> std::fmt::Debug for Gathering<T> {
    /// Leaves out the bytes, which may hold the proxy's password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gathering").finish_non_exhaustive()
    }
}

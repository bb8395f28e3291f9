//! A caller that shares no code with the program.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A hello to node 1, which every node answers for another node: a version, the call's id, the receiver, and the first variant.
pub(crate) const HELLO: &[u8] = &[1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0];

#[derive(Serialize)]
pub(crate) enum Request<'a> {
    Put(&'a str, &'a str),
    Get(&'a str),
    Peek(&'a str),
}

#[derive(Deserialize)]
enum Reply<T> {
    Working,
    Done(T),
    Failed(String),
}

pub(crate) struct Caller(pub(crate) StreamOwned<ClientConnection, TcpStream>);

impl Caller {
    /// Trusts the last certificate in `trusted`, and presents the key and first certificate in `own`.
    pub(crate) fn connect(
        address: &str,
        id: u64,
        trusted: &[u8],
        own: Option<&[u8]>,
    ) -> io::Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::pem_slice_iter(trusted).last().unwrap().unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider);
        let config =
            config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let config = match own {
            None => config.with_no_client_auth(),
            Some(own) => {
                let certificate = CertificateDer::from_pem_slice(own).unwrap();
                let key = PrivateKeyDer::from_pem_slice(own).unwrap();
                config.with_client_auth_cert(vec![certificate], key).unwrap()
            }
        };
        let tls = ClientConnection::new(config.into(), format!("node-{id}").try_into().unwrap());
        let tcp = TcpStream::connect(address)?;
        tcp.set_nodelay(true)?;
        tcp.set_read_timeout(Some(Duration::from_secs(5)))?;
        Ok(Self(StreamOwned::new(tls.unwrap(), tcp)))
    }

    fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut len = [0; 4];
        self.0.read_exact(&mut len)?;
        let mut frame = vec![0; u32::from_le_bytes(len) as usize];
        self.0.read_exact(&mut frame).map(|()| frame)
    }

    /// Sends a frame, and returns the next one.
    pub(crate) fn exchange(&mut self, frame: &[u8]) -> io::Result<Vec<u8>> {
        self.0.write_all(&[&u32::try_from(frame.len()).unwrap().to_le_bytes(), frame].concat())?;
        self.read()
    }

    pub(crate) fn call<T: DeserializeOwned>(&mut self, call: &impl Serialize) -> io::Result<T> {
        let mut frame = self.exchange(&postcard::to_stdvec(call).unwrap())?;
        loop {
            match postcard::from_bytes(&frame).unwrap() {
                Reply::Working => frame = self.read()?,
                Reply::Done(reply) => return Ok(reply),
                Reply::Failed(why) => return Err(io::Error::other(why)),
            }
        }
    }

    /// Returns the start of a request to node 1, as its cluster's nodes write it. The id is no secret: a refusal names it.
    fn head(&mut self) -> Vec<u8> {
        let head =
            |id: &str| postcard::to_stdvec(&(2_u8, [0_u8; 8], vec![id], "1", false, 1_u8)).unwrap();
        let mut id = None;
        crate::until(|| {
            let reply = self.exchange(&[head("other"), vec![0]].concat()).unwrap();
            let is_id = |word: &&str| word.len() == 32;
            id = String::from_utf8_lossy(&reply).split([' ', ':']).find(is_id).map(str::to_owned);
            id.is_some()
        });
        head(&id.unwrap())
    }

    /// Returns the request that forwards a key command to node 1, with a valid ticket.
    pub(crate) fn forwarding(&mut self, command: &[u8]) -> Vec<u8> {
        let head = self.head();
        let ticket = self.exchange(&[&head[..], &[0]].concat()).unwrap();
        assert_eq!(ticket[9], 3);
        [&head[..], &[7], &ticket[10..], command].concat()
    }

    /// Forwards a key command to node 1, and returns `false` if that has failed.
    pub(crate) fn forward(&mut self, command: &[u8]) -> bool {
        let (head, request) = (self.head(), self.forwarding(command));
        let mut reply = self.exchange(&request).unwrap();
        // The node is still working.
        while reply[9] == 1 {
            reply = self.exchange(&[&head, &reply[9..]].concat()).unwrap();
        }
        reply[9] != 0
    }

    /// Returns the outer `None` if another node must answer.
    pub(crate) fn ask(&mut self, request: &Request<'_>) -> io::Result<Option<Option<String>>> {
        self.call(request)
    }
}

/// Returns `true` if the node has ended the connection, and `false` if it has answered or is only slow.
pub(crate) fn is_closed<T>(result: io::Result<T>) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, InvalidData, UnexpectedEof};
    result.is_err_and(|it| {
        matches!(it.kind(), UnexpectedEof | ConnectionReset | BrokenPipe | InvalidData)
    })
}

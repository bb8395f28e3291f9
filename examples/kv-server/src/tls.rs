//! Mutual TLS, with the certificates of one CA.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::Result;
use crate::authority::{Holder, Role, node_name};
use crate::connection::Connection;
use crate::revoked::Revoked;

/// The limit for connecting, with the handshake.
const CONNECT: Duration = Duration::from_secs(2);

/// A key and its certificate, ready for use.
#[derive(Clone)]
pub(crate) struct Credentials {
    pub(crate) holder: Holder,
    pub(crate) ca: CertificateDer<'static>,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

impl Credentials {
    /// Reads an identity from [`issue`](crate::authority::issue).
    pub(crate) fn new(identity: &[u8]) -> Result<Self> {
        // The parser's errors may quote the file.
        const NO_IDENTITY: &str = "this is no file from `kv-server issue`";
        let key = || PrivateKeyDer::from_pem_slice(identity).or(Err(NO_IDENTITY));
        let certificates = CertificateDer::pem_slice_iter(identity).map_while(Result::ok);
        let [own, ca] = Vec::from_iter(certificates).try_into().or(Err(NO_IDENTITY))?;
        let (holder, mut roots) = (Holder::of(&own)?, RootCertStore::empty());
        roots.add(ca.clone())?;
        let provider = Arc::new(aws_lc_rs::default_provider());
        let callers =
            WebPkiClientVerifier::builder_with_provider(roots.clone().into(), provider.clone());
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(callers.build()?);
        let mut server = server.with_single_cert(vec![own.clone()], key()?)?;
        // A resumed session would show the certificate of its time.
        server.send_tls13_tickets = 0;
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let client = client.with_client_auth_cert(vec![own], key()?)?;
        Ok(Self {
            holder,
            ca,
            acceptor: Arc::new(server).into(),
            connector: Arc::new(client).into(),
        })
    }
}

#[derive(Clone)]
pub(crate) struct Tls {
    credentials: watch::Sender<Credentials>,
    pub(crate) revoked: Revoked,
}

impl Tls {
    pub(crate) fn new(credentials: Credentials, revoked: Revoked) -> Self {
        Self { credentials: watch::Sender::new(credentials), revoked }
    }

    pub(crate) fn credentials(&self) -> Credentials {
        self.credentials.borrow().clone()
    }

    /// Uses a new certificate, and revokes the old one, which closes its connections with other nodes.
    pub(crate) fn replace(&self, credentials: Credentials) -> Result {
        let holder = credentials.holder.clone();
        self.credentials.send_replace(credentials);
        self.revoked.admit(&holder)
    }

    pub(crate) async fn connect(self, id: u64, address: String) -> Result<Connection> {
        let (name, own) = (node_name(id).try_into()?, self.credentials());
        let connected = timeout(CONNECT, async {
            let tcp = TcpStream::connect(address).await?;
            tcp.set_nodelay(true)?;
            own.connector.connect(name, tcp).await
        });
        self.admit(connected.await.map_err(io::Error::from)??.into(), own.holder)
    }

    pub(crate) async fn accept(&self, tcp: TcpStream) -> Result<Connection> {
        tcp.set_nodelay(true)?;
        let own = self.credentials();
        let accepted = timeout(CONNECT, own.acceptor.accept(tcp));
        self.admit(accepted.await.map_err(io::Error::from)??.into(), own.holder)
    }

    fn admit(&self, stream: TlsStream<TcpStream>, own: Holder) -> Result<Connection> {
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let other = Holder::of(certificate.ok_or("there is no certificate")?)?;
        self.revoked.admit(&other)?;
        // The operator who replaces this node's certificate still gets the reply.
        let holders = if other.role == Role::Node { vec![other, own] } else { vec![other] };
        Ok(Connection { stream, revoked: self.revoked.clone(), holders })
    }
}

/// Returns `true` if the other side has left or is idle, as happens all the time.
pub(crate) fn is_routine(error: &crate::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionReset, TimedOut, UnexpectedEof};
    let kind = error.downcast_ref().map(io::Error::kind);
    matches!(kind, Some(UnexpectedEof | TimedOut | BrokenPipe | ConnectionReset))
}

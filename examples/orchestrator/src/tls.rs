//! Connections between nodes: TLS with a certificate on both sides.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use nodeseal::keyring::Exposed;
use nodeseal::secret::{GuardedBytes, SecretBytes};
use nodeseal::{Keyring, Protection};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig,
    SignatureScheme,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::authority::{self, Role, hex};
use crate::messages::Ask;
use crate::{Result, wire};

/// The time within which a connection must be established.
const CONNECT: Duration = Duration::from_secs(2);
/// Attachments of a node's key file.
const KEY: &str = "tls-key";
const PAPERS: &str = "tls-papers";

/// A node's certificate, and those of the authorities that it trusts, the newest first.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Papers {
    pub(crate) chain: Vec<Vec<u8>>,
    pub(crate) roots: Vec<Vec<u8>>,
    /// The time in which they need no renewal, in seconds since 1970. Before it the certificate is not valid yet: it
    /// was made by a clock that was ahead.
    pub(crate) fresh: Range<u64>,
}

impl Papers {
    /// Returns an error if they are due for renewal. New papers are due only if the clocks of the two nodes differ, and
    /// other nodes would refuse them.
    pub(crate) fn check_fresh(&self) -> Result<()> {
        let is_fresh = self.fresh.contains(&UnixTime::now().as_secs());
        is_fresh.then_some(()).ok_or_else(|| {
            "the certificate is not valid at this node's time: compare the clocks".into()
        })
    }
}

/// The node at the other end, as its certificate says.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(crate) node: String,
    pub(crate) role: Role,
    pub(crate) public_key: Vec<u8>,
    /// See [`authority::pin`].
    pub(crate) pin: String,
    /// The newest authority that the local node knew, if it has certified the caller.
    pub(crate) root: Option<Vec<u8>>,
}

/// A node's credentials, which can be replaced while they are in use.
pub(crate) struct Tls {
    key: RwLock<Arc<GuardedBytes>>,
    current: RwLock<Option<Arc<Current>>>,
    /// The papers are in use but not in the key file: a full disk must not keep revocations from a node.
    unstored: AtomicBool,
}

struct Current {
    papers: Papers,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

/// A connection to a node.
pub(crate) struct Connection {
    stream: TlsStream<TcpStream>,
    pub(crate) peer: Option<Caller>,
}

impl Tls {
    /// Passes a new node's credentials to `create`, as the attachments of its key file.
    pub(crate) fn create<T>(
        key: &SecretBytes,
        papers: &Papers,
        create: impl FnOnce(&[(&str, &[u8])]) -> nodeseal::Result<T>,
    ) -> Result<T> {
        // In one write: with a key and no papers, a node would never be answered.
        let papers = postcard::to_stdvec(papers)?;
        Ok(create(&[(KEY, key.expose()), (PAPERS, &papers)])?)
    }

    pub(crate) fn load(keyring: &Keyring) -> Result<Self> {
        let key = keyring.attachment(KEY).ok_or("the key file lacks the node's TLS key")?;
        let tls =
            Self { key: RwLock::new(key), current: RwLock::default(), unstored: false.into() };
        let papers = keyring.attachment(PAPERS);
        let papers = papers.map(|papers| wire::decode(papers.expose())).transpose()?;
        // A crash can leave a new key with the papers of the previous one: a manager then makes new ones.
        if let Some(papers) = papers {
            let _ = tls.take(papers);
        }
        Ok(tls)
    }

    /// Returns credentials that are not stored in a key file.
    pub(crate) fn with(key: &SecretBytes, papers: Papers) -> Result<Self> {
        let key = Arc::new(GuardedBytes::from(key.expose()));
        let tls =
            Self { key: RwLock::new(key), current: RwLock::default(), unstored: false.into() };
        tls.take(papers)?;
        Ok(tls)
    }

    /// Reports whether the key of a node is to be replaced: somebody else may know it, and the next one will be locked.
    /// In a key file that is not locked every key counts as exposed.
    pub(crate) fn is_exposed(keyring: &Keyring) -> bool {
        let status = keyring.status();
        status.protection == Protection::Locking
            && status.exposed().contains(&Exposed::Attachment(KEY.to_owned()))
    }

    /// Switches to new papers, and to a new key if there is one. Both are still used after a restart.
    pub(crate) fn replace(
        &self,
        keyring: &Keyring,
        key: Option<SecretBytes>,
        papers: Papers,
    ) -> Result<()> {
        papers.check_fresh()?;
        let encoded = postcard::to_stdvec(&papers)?;
        let attached = key.map_or(Ok(()), |key| keyring.attach(KEY, key.expose()));
        // Even after an error, the key file can have the new key. Others are told about the key that it has, so that
        // key must be presented, whether or not its papers can be stored.
        if let Some(key) = keyring.attachment(KEY) {
            *self.key.write().unwrap_or_else(PoisonError::into_inner) = key;
        }
        let taken = self.take(papers);
        attached?;
        taken?;
        let stored = keyring.attach_public(PAPERS, &encoded);
        self.unstored.store(stored.is_err(), Ordering::Relaxed);
        Ok(stored?)
    }

    fn key(&self) -> Arc<GuardedBytes> {
        Arc::clone(&self.key.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn take(&self, papers: Papers) -> Result<()> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let chain: Vec<_> = papers.chain.iter().cloned().map(CertificateDer::from).collect();
        let key = || PrivatePkcs8KeyDer::from(self.key().expose().to_vec());
        let roots = roots(&papers.roots)?;
        // Without a certificate a node can only join.
        let clients =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
                .allow_unauthenticated()
                .build()?;
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain.clone(), key().into())?;
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key().into())?;
        let current = Current { papers, server: Arc::new(server), client: Arc::new(client) };
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(current));
        Ok(())
    }

    fn current(&self) -> io::Result<Arc<Current>> {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner).clone();
        current.ok_or_else(|| io::Error::other("this node has no certificate yet"))
    }

    /// Reports whether the newest authority has certified a node.
    pub(crate) fn is_certified(&self, caller: &Caller) -> bool {
        self.current().is_ok_and(|current| caller.root.as_ref() == current.papers.roots.first())
    }

    /// Reports whether this node needs new papers.
    pub(crate) fn is_stale(&self) -> bool {
        self.unstored.load(Ordering::Relaxed)
            || self.current().map_or(true, |current| current.papers.check_fresh().is_err())
    }

    /// Returns the certificate of the newest authority that has certified this node.
    pub(crate) fn root(&self) -> Option<Vec<u8>> {
        self.current().ok()?.papers.roots.first().cloned()
    }

    /// Returns the public key.
    pub(crate) fn public_key(&self) -> Result<Vec<u8>> {
        let key = rcgen::KeyPair::try_from(self.key().expose())?;
        Ok(rcgen::PublicKeyData::subject_public_key_info(&key))
    }

    /// Accepts a connection, from a node or from a caller without a certificate.
    pub(crate) async fn accept(&self, stream: TcpStream) -> io::Result<Connection> {
        stream.set_nodelay(true)?;
        let current = self.current()?;
        let accepted = TlsAcceptor::from(Arc::clone(&current.server)).accept(stream);
        let stream = TlsStream::from(timeout(CONNECT, accepted).await??);
        Ok(Connection::new(stream, &current.papers))
    }

    /// Connects to the manager `node`, or to any manager if it is `None`.
    pub(crate) async fn connect(
        &self,
        address: &str,
        node: Option<&str>,
    ) -> io::Result<Connection> {
        let current = self.current()?;
        let name = node.map_or_else(|| "manager".to_owned(), |node| format!("{node}.manager"));
        let stream = connect(address, name, Arc::clone(&current.client)).await?;
        Ok(Connection::new(stream, &current.papers))
    }
}

impl Connection {
    fn new(stream: TlsStream<TcpStream>, papers: &Papers) -> Self {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let peer = caller(chain, papers.roots.first().map_or(&[], Vec::as_slice));
        Self { stream, peer }
    }

    /// Connects to a manager of the cluster of a join token, without a certificate.
    pub(crate) async fn join(address: &str, root: String) -> Result<Self> {
        Self::without_certificate(address, Some(root)).await.map_err(|error| {
            let advice = "check that a manager of the token's cluster runs there, and is unlocked";
            format!("cannot join through {address}: {error}; {advice}").into()
        })
    }

    /// Connects to any peer, for messages that need no protection.
    pub(crate) async fn to_anyone(address: &str) -> io::Result<Self> {
        Self::without_certificate(address, None).await.map_err(io::Error::other)
    }

    async fn without_certificate(address: &str, root: Option<String>) -> Result<Self> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier = Pinned { root, provider: Arc::clone(&provider) };
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        let stream = connect(address, "manager".to_owned(), Arc::new(client)).await?;
        Ok(Self { stream, peer: None })
    }

    /// Returns the certificate that the other side presented.
    pub(crate) fn certificate(&self) -> Vec<u8> {
        let shown = self.stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        shown.map(|certificate| certificate.to_vec()).unwrap_or_default()
    }

    /// Sends a message and returns the answer. Drop the connection after an error, and if this is canceled.
    pub(crate) async fn ask<T: DeserializeOwned>(&mut self, message: &Ask<'_>) -> io::Result<T> {
        wire::decode(self.ask_secret(message).await?.expose())
    }

    /// Like [`Connection::ask`], for answers with secrets: they are decoded in place.
    pub(crate) async fn ask_secret(&mut self, message: &Ask<'_>) -> io::Result<SecretBytes> {
        self.send(message).await?;
        self.receive().await
    }

    pub(crate) async fn receive(&mut self) -> io::Result<SecretBytes> {
        wire::receive(&mut self.stream).await
    }

    /// Reads a message of at most `max` bytes.
    pub(crate) async fn receive_up_to(&mut self, max: usize) -> io::Result<SecretBytes> {
        wire::receive_up_to(max, &mut self.stream).await
    }

    pub(crate) async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        wire::send(&mut self.stream, message).await
    }
}

async fn connect(
    address: &str,
    name: String,
    config: Arc<ClientConfig>,
) -> io::Result<TlsStream<TcpStream>> {
    let name = ServerName::try_from(name).map_err(io::Error::other)?;
    let connected = async {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        TlsConnector::from(config).connect(name, stream).await
    };
    Ok(timeout(CONNECT, connected).await??.into())
}

fn roots(certificates: &[Vec<u8>]) -> Result<Arc<RootCertStore>> {
    let mut roots = RootCertStore::empty();
    for der in certificates {
        roots.add(CertificateDer::from(der.clone()))?;
    }
    Ok(Arc::new(roots))
}

/// Reads a certificate that TLS has verified.
fn caller(chain: &[CertificateDer<'_>], newest_root: &[u8]) -> Option<Caller> {
    let (first, rest) = chain.split_first()?;
    let certificate = webpki::EndEntityCert::try_from(first).ok()?;
    let mut names = certificate.valid_dns_names().filter_map(|name| name.split_once('.'));
    let (node, role) = names.next()?;
    let role = [Role::Manager, Role::Worker].into_iter().find(|known| known.name() == role)?;
    let root = CertificateDer::from(newest_root);
    let anchors: Vec<_> = webpki::anchor_from_trusted_cert(&root).into_iter().collect();
    let (algorithms, usage) = (webpki::ALL_VERIFICATION_ALGS, webpki::KeyUsage::client_auth());
    let certified = certificate
        .verify_for_usage(algorithms, &anchors, rest, UnixTime::now(), usage, None, None)
        .is_ok();
    let public_key = certificate.subject_public_key_info().to_vec();
    let pin = authority::pin(&public_key);
    let root = certified.then(|| newest_root.to_vec());
    Some(Caller { node: node.to_owned(), role, public_key, pin, root })
}

/// Trusts the authority whose certificate has this hash, which is all that a new node knows of the cluster, or anyone.
#[derive(Debug)]
struct Pinned {
    root: Option<String>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(pinned) = &self.root else { return Ok(ServerCertVerified::assertion()) };
        let root = rest.iter().find(|root| hex(&Sha256::digest(root)) == *pinned);
        let root = root.ok_or(CertificateError::UnknownIssuer)?;
        let mut roots = RootCertStore::empty();
        roots.add(root.clone())?;
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&self.provider))
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?
            .verify_server_cert(certificate, rest, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("TLS 1.2 is not supported".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

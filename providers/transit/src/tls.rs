//! TLS for the HTTP client, whose own cannot accept a self-signed certificate that calls itself a CA.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nodeseal::keyring::WayError;
use rustls::InconsistentKeys::KeyMismatch;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme, StreamOwned,
};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, Transport,
    TransportAdapter,
};

use crate::{files, refused};

/// Adds TLS to the connections for `https`.
#[derive(Debug)]
pub(crate) struct Tls {
    config: Arc<ClientConfig>,
    /// What to do if the server's certificate is not trusted.
    pub(crate) advice: &'static str,
}

impl Tls {
    /// `client` has the files of a client certificate and its key.
    pub(crate) fn new(
        ca_file: Option<&Path>,
        client: Option<&(PathBuf, PathBuf)>,
    ) -> Result<Self, WayError> {
        let mut roots = RootCertStore::empty();
        let (listed, advice, if_none) = if let Some(path) = ca_file {
            let blocks = files::certificates("CA", path)?;
            let listed = Vec::from_iter(blocks.iter().flatten().cloned());
            // A damaged block matters only if the server needs it.
            let advice = match roots.add_parsable_certificates(listed.clone()) {
                (added, _) if added < blocks.len() => "the CA file has a damaged certificate",
                _ => "check the CA file and the host's name",
            };
            (listed, advice, "the CA file has no certificate in PEM or DER, or only damaged ones")
        } else {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            (
                Vec::new(),
                "name a CA file, or check the host's name",
                "the system trusts no CA: name a CA file",
            )
        };
        let crypto = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let by_ca = WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(&crypto));
        let verifier =
            Arc::new(Verifier { by_ca: by_ca.build().map_err(|_| refused(if_none))?, listed });
        let config = ClientConfig::builder_with_provider(Arc::clone(&crypto))
            .with_safe_default_protocol_versions();
        let config = config.map_err(|error| refused(&error.to_string()))?;
        let config = config.dangerous().with_custom_certificate_verifier(verifier);
        let config = if let Some((certificate, key)) = client {
            let chain = Option::from_iter(files::certificates("client certificate", certificate)?);
            let chain = chain
                .ok_or_else(|| refused("the client certificate file has a damaged certificate"))?;
            let key = crypto.key_provider.load_private_key(files::private_key(key)?);
            let own = CertifiedKey::new(
                chain,
                key.map_err(|error| refused(&format!("the client key file: {error}")))?,
            );
            // Other errors are left to the server, which also takes a certificate of version 1, as `openssl x509 -req` makes.
            if let Err(
                Error::InconsistentKeys(KeyMismatch)
                | Error::InvalidCertificate(CertificateError::BadEncoding),
            ) = own.keys_match()
            {
                return Err(refused(
                    "the client certificate file has no certificate for the client key, in PEM or DER",
                ));
            }
            config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
        } else {
            config.with_no_client_auth()
        };
        Ok(Self { config: config.into(), advice })
    }
}

/// Also trusts a certificate that the CA file lists itself, as Vault's own client does.
#[derive(Debug)]
struct Verifier {
    by_ca: Arc<WebPkiServerVerifier>,
    listed: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.by_ca.verify_server_cert(own, chain, name, ocsp, now) {
            // The dates are checked first, and have errors of their own. `Other` is for a CA that is used as a server.
            Err(Error::InvalidCertificate(
                CertificateError::Other(_)
                | CertificateError::UnknownIssuer
                | CertificateError::UnsupportedSignatureAlgorithmContext { .. },
            )) if self.listed.contains(own) => {
                verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_ca.verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_ca.verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_ca.supported_verify_schemes()
    }
}

impl<In: Transport> Connector<In> for Tls {
    type Out = Either<In, Stream>;

    fn connect(
        &self,
        to: &ConnectionDetails<'_>,
        plain: Option<In>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let plain = match plain {
            Some(plain) if to.needs_tls() => plain,
            other => return Ok(other.map(Either::A)),
        };
        let host = to.uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let name = host.try_into().map_err(|_| ureq::Error::Tls("the host's name is malformed"))?;
        let mut socket = TransportAdapter::new(plain.boxed(), to.current_time.clone());
        socket.set_timeout(to.timeout);
        let mut connection = ClientConnection::new(Arc::clone(&self.config), name)?;
        connection.complete_io(&mut socket)?;
        let buffers =
            LazyBuffers::new(to.config.input_buffer_size(), to.config.output_buffer_size());
        Ok(Some(Either::B(Stream { buffers, tls: StreamOwned::new(connection, socket) })))
    }
}

pub(crate) struct Stream {
    buffers: LazyBuffers,
    tls: StreamOwned<ClientConnection, TransportAdapter>,
}

impl Transport for Stream {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, len: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.tls.sock.set_timeout(timeout);
        self.tls.write_all(&self.buffers.output()[..len])?;
        Ok(self.tls.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.tls.sock.set_timeout(timeout);
        let len = self.tls.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(len);
        Ok(len > 0)
    }

    fn is_open(&mut self) -> bool {
        self.tls.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl std::fmt::Debug for Stream {
    /// Leaves out the buffers, which hold tokens.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stream").finish_non_exhaustive()
    }
}

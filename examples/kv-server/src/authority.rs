//! The operator's certificate authority (CA). Its key is in one file, which no node has.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use nodeseal::secret::SecretBytes;
use pem::{EncodeConfig, LineEnding, Pem, encode_config};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, PublicKeyData};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::{Result, files};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Role {
    Node,
    Operator,
    Client,
}

impl Role {
    /// A certificate's name begins with its role.
    pub(crate) fn of(name: &str) -> Result<Self> {
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let is_valid = name.len() < 64 && name.chars().all(is_plain) && !name.ends_with('-');
        match name.split_once('-').filter(|_| is_valid) {
            Some(("node", _)) => Ok(Self::Node),
            Some(("operator", _)) => Ok(Self::Operator),
            Some(("client", _)) => Ok(Self::Client),
            _ => {
                Err("a name is like operator-alice or client-web, with up to 63 of a-z, 0-9 and -"
                    .into())
            }
        }
    }
}

pub(crate) fn node_name(id: u64) -> String {
    format!("node-{id}")
}

/// The owner of a certificate.
#[derive(Clone)]
pub(crate) struct Holder {
    pub(crate) name: String,
    pub(crate) role: Role,
    /// The certificate's serial number, which is the time of its issue.
    pub(crate) issued: u64,
}

impl Holder {
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Result<Self> {
        let certificate = webpki::EndEntityCert::try_from(certificate)?;
        let name = certificate.valid_dns_names().next().ok_or("the certificate has no name")?;
        let mut serial = certificate.serial().iter();
        let issued = serial.try_fold(0_u64, |sum, it| Some(sum.checked_mul(256)? + u64::from(*it)));
        let issued = issued.ok_or("the certificate's serial number is no time")?;
        Ok(Self { name: name.to_owned(), role: Role::of(name)?, issued })
    }
}

/// Returns the microseconds since 1970.
pub(crate) fn now() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_micros().try_into()?)
}

pub(crate) fn create(path: &Path) -> Result {
    let (key, mut params) = (KeyPair::generate()?, CertificateParams::default());
    params.distinguished_name.push(DnType::CommonName, "kv-server CA");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let certificate = params.self_signed(&key)?.pem();
    files::create(path, pem(&key, &certificate).expose())
}

/// Returns a new *identity* as PEM: a key, its certificate, and the CA's certificate.
pub(crate) fn issue(ca: &Path, name: &str) -> Result<SecretBytes> {
    let (issuer, root) = load(files::read_text(ca)?.expose()).map_err(|it| files::at(ca, it))?;
    let (key, mut params) = (KeyPair::generate()?, CertificateParams::new([name.to_owned()])?);
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(now()?.into());
    params.extended_key_usages = match Role::of(name)? {
        Role::Node => vec![ClientAuth, ServerAuth],
        Role::Operator | Role::Client => vec![ClientAuth],
    };
    Ok(pem(&key, &(params.signed_by(&key, &issuer)?.pem() + &root)))
}

/// Also returns the CA's certificate as PEM.
fn load(file: &[u8]) -> Result<(Issuer<'static, KeyPair>, String)> {
    const NO_CA: &str = "this is no file from `kv-server new-ca`";
    // The parser's errors may quote the file.
    let key = KeyPair::try_from(&PrivateKeyDer::from_pem_slice(file).or(Err(NO_CA))?)?;
    let der = CertificateDer::pem_slice_iter(file).last().and_then(Result::ok).ok_or(NO_CA)?;
    if *webpki::EndEntityCert::try_from(&der)?.subject_public_key_info()
        != key.subject_public_key_info()
    {
        return Err(NO_CA.into());
    }
    // No text of the file goes into an identity, because it has the CA's key.
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    let root = encode_config(&Pem::new("CERTIFICATE", &*der), config);
    Ok((Issuer::from_ca_cert_der(&der, key)?, root))
}

fn pem(key: &KeyPair, certificates: &str) -> SecretBytes {
    let mut text = SecretBytes::from(key.serialize_pem());
    text.extend_from_slice(certificates.as_bytes());
    text
}

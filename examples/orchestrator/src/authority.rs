//! The cluster's certificate authority. Its key is a secret of the cluster, granted to the managers.

use std::ops::Range;

use nodeseal::id::NodeId;
use nodeseal::secret::SecretBytes;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData, SubjectPublicKeyInfo,
};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use time::{Duration, OffsetDateTime};

use crate::Result;

/// Generations of the authority that are kept, the newest included. A path of certificates has no more steps, and
/// webpki follows at most six.
const REMEMBERED: usize = 6;
/// Seconds for which certificates can be valid.
const LIFETIMES: Range<u64> = 60..10 * 365 * 24 * 60 * 60;
/// Certificates are valid from a moment before they are made, because clocks differ.
const SKEW: Duration = Duration::minutes(1);

/// The role of a node, as its certificate states it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Role {
    /// It votes, and has the cluster's whole state.
    Manager,
    /// It runs tasks.
    Worker,
}

impl Role {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Manager => "manager",
            Self::Worker => "worker",
        }
    }
}

/// The authority as the payload of its secret.
pub(crate) struct Authority(SecretBytes);

#[derive(Serialize, Deserialize)]
struct Parts<'a> {
    cluster: &'a str,
    generation: u64,
    /// The version of the payload key when it was made: a node that knew the previous one may know the previous
    /// authority.
    payload_key: u64,
    /// Seconds for which a node's certificate is valid.
    lifetime: u64,
    /// PKCS #8.
    key: &'a [u8],
    /// The authority's own certificates, the newest first.
    roots: Vec<&'a [u8]>,
    /// For each root but the oldest: its key, certified by the previous root. With them, nodes that still trust an
    /// older root can verify the newest one.
    crosses: Vec<&'a [u8]>,
    /// The secret parts of the join tokens for managers and workers.
    tokens: [&'a [u8]; 2],
}

impl Authority {
    pub(crate) fn create(cluster: &str, lifetime: u64, payload_key: u64) -> Result<Self> {
        Self::make(cluster, lifetime, payload_key, None)
    }

    pub(crate) const fn from_payload(payload: SecretBytes) -> Self {
        Self(payload)
    }

    pub(crate) fn payload(&self) -> &[u8] {
        self.0.expose()
    }

    /// Returns the next generation: a new key, and new join tokens.
    pub(crate) fn next(&self, payload_key: u64) -> Result<Self> {
        let parts = self.parts()?;
        Self::make(parts.cluster, parts.lifetime, payload_key, Some(&parts))
    }

    /// Returns the version of the payload key under which it was made.
    pub(crate) fn payload_key(&self) -> Result<u64> {
        Ok(self.parts()?.payload_key)
    }

    fn make(
        cluster: &str,
        lifetime: u64,
        payload_key: u64,
        last: Option<&Parts<'_>>,
    ) -> Result<Self> {
        let generation = last.map_or(1, |last| last.generation + 1);
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, format!("{cluster} {generation}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let root = params.self_signed(&key)?;
        let cross = match last {
            Some(last) => Some(params.signed_by(&key, &last.issuer()?)?),
            None => None,
        };
        let (mut roots, mut crosses) = (vec![&**root.der()], Vec::new());
        if let (Some(last), Some(cross)) = (last, &cross) {
            crosses.push(&**cross.der());
            crosses.extend(last.crosses.iter().take(REMEMBERED - 2));
            roots.extend(last.roots.iter().take(REMEMBERED - 1));
        }
        let tokens = [random()?, random()?];
        let tokens = [tokens[0].expose(), tokens[1].expose()];
        let key = SecretBytes::from_vec(key.serialize_der());
        let key = key.expose();
        let parts =
            Parts { cluster, generation, payload_key, lifetime, key, roots, crosses, tokens };
        let mut payload = SecretBytes::new();
        payload.resize(postcard::experimental::serialized_size(&parts)?);
        postcard::to_slice(&parts, payload.expose_mut())?;
        Ok(Self(payload))
    }

    fn parts(&self) -> Result<Parts<'_>> {
        Ok(postcard::from_bytes(self.0.expose())?)
    }

    /// Certifies a node's public key. Returns the chain that the node presents.
    pub(crate) fn certify(&self, node: &str, role: Role, key: &[u8]) -> Result<Vec<Vec<u8>>> {
        let parts = self.parts()?;
        let names = vec![format!("{node}.{}", role.name()), role.name().to_owned()];
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name.push(DnType::CommonName, node);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        let now = OffsetDateTime::now_utc();
        params.not_before = now - SKEW;
        params.not_after = now + Duration::seconds(i64::try_from(parts.lifetime)?);
        let certificate =
            params.signed_by(&SubjectPublicKeyInfo::from_der(key)?, &parts.issuer()?)?;
        let mut chain = vec![certificate.der().to_vec()];
        chain.extend(parts.crosses.iter().map(|der| der.to_vec()));
        chain.extend(parts.roots.first().map(|der| der.to_vec()));
        Ok(chain)
    }

    /// Returns its certificates, the newest first.
    pub(crate) fn roots(&self) -> Result<Vec<Vec<u8>>> {
        Ok(self.parts()?.roots.iter().map(|der| der.to_vec()).collect())
    }

    /// Returns the period in which a certificate that is made now needs no renewal. It is a small part of the lifetime,
    /// so that a node has the rest to try again.
    pub(crate) fn fresh(&self) -> Result<Range<u64>> {
        let now = OffsetDateTime::now_utc();
        let from = u64::try_from((now - SKEW).unix_timestamp())?;
        Ok(from..u64::try_from(now.unix_timestamp())? + self.parts()?.lifetime / 20)
    }

    /// Returns its newest certificate.
    pub(crate) fn pem(&self) -> Result<String> {
        let root = self.parts()?.roots.first().ok_or("no root")?.to_vec();
        Ok(pem::encode(&pem::Pem::new("CERTIFICATE", root)))
    }

    /// Returns the token with which a new node joins: it names the cluster's certificate, and proves that the node was
    /// invited.
    pub(crate) fn token(&self, role: Role) -> Result<String> {
        let parts = self.parts()?;
        let root = hex(&Sha256::digest(parts.roots.first().ok_or("no root")?));
        Ok(format!("{}-{root}-{}", role.name(), hex(parts.tokens[role as usize])))
    }

    /// Reports whether a token is for nodes of this role.
    pub(crate) fn admits(&self, role: Role, token: &str) -> Result<bool> {
        // Compares hashes, so that the time it takes reveals nothing about the token.
        Ok(Sha256::digest(self.token(role)?) == Sha256::digest(token))
    }
}

impl Parts<'_> {
    fn issuer(&self) -> Result<Issuer<'static, KeyPair>> {
        let root = CertificateDer::from(self.roots.first().ok_or("no root")?.to_vec());
        Ok(Issuer::from_ca_cert_der(&root, KeyPair::try_from(self.key)?)?)
    }
}

/// Finds the join token for nodes of this role in a file as people save it: in quotes, after a name, or amid other text.
pub(crate) fn find_token(role: Role, saved: &[u8]) -> Result<SecretBytes> {
    let text = nodeseal::key::decode_saved(saved).0;
    let lines =
        std::str::from_utf8(text.expose())?.lines().filter(|it| !it.trim_start().starts_with('#'));
    // JSON escapes its line breaks.
    let words = lines
        .flat_map(|line| line.split("\\n"))
        .flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && c != '-'));
    let mut tokens = words.filter(|word| read_token(role, word).is_ok_and(|root| root.len() == 64));
    let token = tokens.next().ok_or_else(|| no_token(role))?;
    if tokens.any(|other| Sha256::digest(other) != Sha256::digest(token)) {
        return Err("the input has several join tokens: pass only the current one".into());
    }
    Ok(token.as_bytes().into())
}

fn no_token(role: Role) -> crate::Error {
    let role = role.name();
    format!("this is not a {role}'s join token: get one with `swarm join-token {role}`").into()
}

/// Returns the SHA-256 of the authority's certificate, from a join token for nodes of this role.
pub(crate) fn read_token(role: Role, token: &str) -> Result<String> {
    let mut parts = token.split('-');
    let root = parts.next().filter(|first| *first == role.name()).and_then(|_| parts.next());
    root.map(str::to_owned).ok_or_else(|| no_token(role))
}

/// Checks the number of seconds for which certificates are to be valid.
pub(crate) fn check_lifetime(lifetime: u64) -> Result<()> {
    let is_right = LIFETIMES.contains(&lifetime);
    if is_right { Ok(()) } else { Err("certificates must last a minute to ten years".into()) }
}

/// Checks a node's name, which becomes part of a DNS name in its certificate.
pub(crate) fn check_name(name: &str) -> Result<NodeId> {
    let is_label = name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    if !is_label || name.len() > 40 || name.ends_with('-') {
        return Err(
            "a node's name must be 1 to 40 of a-z, 0-9 and -, with a letter or digit at both ends"
                .into(),
        );
    }
    Ok(NodeId::new(name)?)
}

/// Returns the hash by which the cluster knows a node's key: that of the public key in a certificate.
pub(crate) fn pin(public_key: &[u8]) -> String {
    hex(&Sha256::digest(public_key))
}

/// Generates a node's key, and returns it in PKCS #8, with its public key.
pub(crate) fn generate_key() -> Result<(SecretBytes, Vec<u8>)> {
    let key = KeyPair::generate()?;
    let public = key.subject_public_key_info();
    Ok((SecretBytes::from_vec(key.serialize_der()), public))
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn random() -> Result<SecretBytes> {
    let mut bytes = SecretBytes::new();
    bytes.resize(16);
    getrandom::fill(bytes.expose_mut())?;
    Ok(bytes)
}

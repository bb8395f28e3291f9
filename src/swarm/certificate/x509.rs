//! Parsing X.509 certificates, and issuing a manager's certificate as Swarm does (RFC 5280, 4.1).

use core::ops::Range;
use core::time::Duration;

use p256::ecdsa::signature::{Signer, Verifier};
use p256::ecdsa::{DerSignature, SigningKey, VerifyingKey};
use pkcs5::der::asn1::{AnyRef, BitStringRef, GeneralizedTime, UtcTime};
use pkcs5::der::{self, DateTime, Decode, Encode, Reader, SliceReader, Tag, Tagged};
use sha1::{Digest, Sha1};

use crate::crypto::random;
use crate::crypto::stack::{DEEP, wiped};
use crate::error::{Error, Result};
use crate::secret::SecretBytes;
use crate::swarm::certificate::contains;
use crate::swarm::der::{INTEGER, OCTET_STRING, SEQUENCE, tlv};
use crate::swarm::ec_key;

const BOOLEAN: u8 = 0x01;
const BIT_STRING: u8 = 0x03;
const OBJECT: u8 = 0x06;
const PRINTABLE_STRING: u8 = 0x13;
const SET: u8 = 0x31;
const DNS_NAME: u8 = 0x82;
const KEY_ID: u8 = 0x80;
const EXTENSIONS: u8 = 0xa3;

// DER fragments common to all manager certificates.
const VERSION_3: &[u8] = &[0xa0, 3, INTEGER, 1, 2];
const ECDSA_WITH_SHA256: &[u8] = &[SEQUENCE, 10, OBJECT, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
const P256_KEY: &[u8] = &[
    SEQUENCE, 19, OBJECT, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1, OBJECT, 8, 0x2a, 0x86, 0x48, 0xce,
    0x3d, 3, 1, 7,
];
/// Digital signature and key encipherment.
const KEY_USAGE: &[u8] = &[BIT_STRING, 2, 5, 0xa0];
/// Server and client authentication.
const EXTENDED_KEY_USAGE: &[u8] =
    &[SEQUENCE, 20, OBJECT, 8, 0x2b, 6, 1, 5, 5, 7, 3, 1, OBJECT, 8, 0x2b, 6, 1, 5, 5, 7, 3, 2];
const NO_CA: &[u8] = &[SEQUENCE, 0];
const ROLE: &[u8] = b"swarm-manager";
const WORKER: &[u8] = b"swarm-worker";
const CA: &[u8] = b"swarm-ca";

/// Length of a point of P-256, not compressed, in bytes.
const POINT_LEN: usize = 65;
/// From this year on, times are written in their long form.
const LONG_FORM: u16 = 2050;
/// The longest time, in bytes: `20500101000000Z` with its tag and length.
const MAX_TIME: usize = 17;

/// A partially parsed certificate.
pub(crate) struct Certificate<'a> {
    /// The signed part, whole and without its tag and length.
    whole: &'a [u8],
    signed: &'a [u8],
    signature: &'a [u8],
    issuer: Range<usize>,
    subject: Range<usize>,
    key: Range<usize>,
    pub(crate) not_before: DateTime,
    pub(crate) not_after: DateTime,
}

/// The subject of a manager's certificate.
#[derive(Clone, Copy)]
pub(crate) struct Manager<'a> {
    pub(crate) cluster: &'a [u8],
    pub(crate) node: &'a [u8],
    /// The public point of its key.
    pub(crate) point: &'a [u8],
}

impl<'a> Certificate<'a> {
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] for anything but a certificate.
    pub(crate) fn parse(der: &'a [u8]) -> Result<Self> {
        Self::take_apart(der).map_err(|_| Error::corrupted("not an X.509 certificate"))
    }

    fn take_apart(der: &'a [u8]) -> der::Result<Self> {
        let parts = sequence(der)?;
        let mut reader = SliceReader::new(parts)?;
        let whole = slice(parts, next(&mut reader)?);
        let signed = sequence(whole)?;
        next(&mut reader)?;
        let signature = BitStringRef::decode(&mut reader)?.raw_bytes();
        let mut fields = SliceReader::new(signed)?;
        // The version, which v1 certificates omit.
        if Tag::peek(&fields)? != Tag::Integer {
            next(&mut fields)?;
        }
        // The serial number and the algorithm.
        next(&mut fields)?;
        next(&mut fields)?;
        let issuer = next(&mut fields)?;
        let validity = next(&mut fields)?;
        let mut times = SliceReader::new(sequence(slice(signed, validity))?)?;
        let (not_before, not_after) = (time(&mut times)?, time(&mut times)?);
        let (subject, key) = (next(&mut fields)?, next(&mut fields)?);
        Ok(Self { whole, signed, signature, issuer, subject, key, not_before, not_after })
    }

    /// Returns `true` if it is a worker's.
    pub(crate) fn is_workers(&self) -> bool {
        contains(slice(self.signed, self.subject.clone()), WORKER)
    }

    /// Returns the key, if it is one for ECDSA on P-256, as Swarm's own are.
    pub(crate) fn p256_key(&self) -> Option<VerifyingKey> {
        let key = slice(self.signed, self.key.clone());
        let point = key.get(key.len().checked_sub(POINT_LEN)?..)?;
        VerifyingKey::from_sec1_bytes(point).ok().filter(|_| contains(key, P256_KEY))
    }

    /// Returns `true` if `other` names this CA as its issuer.
    pub(crate) fn is_issuer_of(&self, other: &Certificate<'_>) -> bool {
        slice(other.signed, other.issuer.clone()) == slice(self.signed, self.subject.clone())
    }

    /// Returns `true` if this CA signed `other`. Also returns `true`, without checking, if the CA's key is not of the
    /// type that Swarm uses.
    pub(crate) fn has_signed(&self, other: &Certificate<'_>) -> bool {
        let Some(key) = self.p256_key() else { return true };
        DerSignature::try_from(other.signature)
            .is_ok_and(|signature| key.verify(other.whole, &signature).is_ok())
    }

    /// Signs a manager's certificate with this CA's PKCS#8 `key`. It is valid for `long` starting at `from`, and has
    /// the same fields as those that Swarm issues.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Unsupported`] where a key is not one for ECDSA on P-256, as Swarm's own are;
    /// [`Error::Random`].
    pub(crate) fn sign(
        &self,
        key: &SecretBytes,
        manager: Manager<'_>,
        from: Duration,
        long: Duration,
    ) -> Result<Vec<u8>> {
        let unsupported = || Error::unsupported("key of a certificate", "not ECDSA on P-256");
        if manager.point.len() != POINT_LEN {
            return Err(unsupported());
        }
        let mut serial: [u8; 20] = random::array()?;
        // Keep the number positive and its encoding minimal.
        serial[0] = serial[0] & 0x3f | 0x40;
        let validity = [from, from.saturating_add(long)].map(encoded);
        let [Some(from), Some(to)] = validity else {
            return Err(Error::corrupted("a certificate date is out of range"));
        };
        let signed = self.unsigned(manager, &serial, &[&from, &to]);
        let signature = wiped::<DEEP, _>(|| {
            let scalar =
                ec_key::scalar(key.expose()).and_then(|scalar| key.expose().get(scalar))?;
            let key = SigningKey::from_slice(scalar).ok()?;
            Some::<DerSignature>(key.sign(signed.expose()))
        });
        let signature = signature.ok_or_else(unsupported)?;
        let signature = tlv(BIT_STRING, &[&[0], signature.as_bytes()]);
        Ok(tlv(SEQUENCE, &[signed.expose(), ECDSA_WITH_SHA256, signature.expose()])
            .expose()
            .to_vec())
    }

    /// Writes the part that is signed, as Swarm does.
    fn unsigned(&self, manager: Manager<'_>, serial: &[u8], validity: &[&[u8]]) -> SecretBytes {
        let name = |attribute: u8, text: &[u8]| {
            let text = tlv(PRINTABLE_STRING, &[text]);
            let pair = tlv(SEQUENCE, &[&[OBJECT, 3, 0x55, 4, attribute], text.expose()]);
            tlv(SET, &[pair.expose()])
        };
        let subject = [name(10, manager.cluster), name(11, ROLE), name(3, manager.node)];
        let subject = subject.each_ref().map(SecretBytes::expose);
        let point = tlv(BIT_STRING, &[&[0], manager.point]);

        let id = Sha1::digest(manager.point);
        let own_id = tlv(OCTET_STRING, &[&id]);
        let names = [ROLE, manager.node, CA].map(|name| tlv(DNS_NAME, &[name]));
        let names = tlv(SEQUENCE, &names.each_ref().map(SecretBytes::expose));
        let issuer_id = self.key_id().map(|id| tlv(SEQUENCE, &[tlv(KEY_ID, &[id]).expose()]));
        let extensions = [
            extension(15, true, KEY_USAGE),
            extension(37, false, EXTENDED_KEY_USAGE),
            extension(19, true, NO_CA),
            extension(14, false, own_id.expose()),
            issuer_id.map_or_else(SecretBytes::new, |id| extension(35, false, id.expose())),
            extension(17, false, names.expose()),
        ];
        let extensions = tlv(SEQUENCE, &extensions.each_ref().map(SecretBytes::expose));
        tlv(
            SEQUENCE,
            &[
                VERSION_3,
                tlv(INTEGER, &[serial]).expose(),
                ECDSA_WITH_SHA256,
                slice(self.signed, self.subject.clone()),
                tlv(SEQUENCE, validity).expose(),
                tlv(SEQUENCE, &subject).expose(),
                tlv(SEQUENCE, &[P256_KEY, point.expose()]).expose(),
                tlv(EXTENSIONS, &[extensions.expose()]).expose(),
            ],
        )
    }

    /// Returns the subject key identifier.
    fn key_id(&self) -> Option<&[u8]> {
        let head = [OBJECT, 3, 0x55, 0x1d, 14, OCTET_STRING, 22, OCTET_STRING, 20];
        let at = self.signed.windows(head.len()).position(|window| window == head)?;
        self.signed.get(at + head.len()..)?.get(..20)
    }
}

fn extension(id: u8, critical: bool, value: &[u8]) -> SecretBytes {
    let critical: &[u8] = if critical { &[BOOLEAN, 1, 0xff] } else { &[] };
    let value = tlv(OCTET_STRING, &[value]);
    tlv(SEQUENCE, &[&[OBJECT, 3, 0x55, 0x1d, id], critical, value.expose()])
}

/// Returns the contents of a sequence.
fn sequence(der: &[u8]) -> der::Result<&[u8]> {
    let any = AnyRef::from_der(der)?;
    any.tag().assert_eq(Tag::Sequence)?;
    Ok(any.value())
}

/// Returns the byte range of the next element.
fn next(reader: &mut SliceReader<'_>) -> der::Result<Range<usize>> {
    let start = usize::try_from(reader.position())?;
    AnyRef::decode(reader)?;
    Ok(start..usize::try_from(reader.position())?)
}

fn slice(bytes: &[u8], range: Range<usize>) -> &[u8] {
    bytes.get(range).unwrap_or_default()
}

fn time(reader: &mut SliceReader<'_>) -> der::Result<DateTime> {
    match Tag::peek(reader)? {
        Tag::UtcTime => UtcTime::decode(reader).map(|time| time.to_date_time()),
        _ => GeneralizedTime::decode(reader).map(|time| time.to_date_time()),
    }
}

fn encoded(time: Duration) -> Option<Vec<u8>> {
    // Whole seconds, as the format has them.
    let time = DateTime::from_unix_duration(Duration::from_secs(time.as_secs())).ok()?;
    let mut buffer = [0; MAX_TIME];
    let bytes = if time.year() < LONG_FORM {
        UtcTime::from_date_time(time).ok()?.encode_to_slice(&mut buffer)
    } else {
        GeneralizedTime::from_date_time(time).encode_to_slice(&mut buffer)
    };
    bytes.ok().map(<[u8]>::to_vec)
}

/// Returns `true` if the public point in a PKCS#8 key on P-256 is not that of its scalar. Nothing authenticates either.
pub(crate) fn is_corrupted_key(key: &SecretBytes) -> bool {
    let Some(point) = ec_key::point(key.expose()).filter(|point| point.len() == POINT_LEN) else {
        return false;
    };
    let derived = wiped::<DEEP, _>(|| {
        let scalar = ec_key::scalar(key.expose()).and_then(|scalar| key.expose().get(scalar))?;
        Some(*SigningKey::from_slice(scalar).ok()?.verifying_key())
    });
    derived.is_some_and(|derived| VerifyingKey::from_sec1_bytes(point).ok() != Some(derived))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swarm::certificate::read;
    use crate::swarm::layout::Layout;
    use crate::swarm::tests::capture::{self, Capture};

    /// Compares the signed part of each capture's certificate, byte for byte.
    #[test]
    fn a_certificate_is_what_swarm_makes() {
        for name in capture::all() {
            let capture = Capture::unpack(&name);
            let layout = Layout::new(&capture.dir());
            let open = |path| read(&crate::fs::RealFs::default(), path).unwrap().unwrap();
            let (der, root) = (open(&layout.certificate()), open(&layout.root_certificate()));
            let whole = sequence(&der).unwrap();
            let first = slice(whole, next(&mut SliceReader::new(whole).unwrap()).unwrap());
            let signed = sequence(first).unwrap();
            let mut reader = SliceReader::new(signed).unwrap();
            let mut fields = Vec::new();
            while !reader.is_finished() {
                fields.push(slice(signed, next(&mut reader).unwrap()));
            }
            let [_, serial, _, _, validity, subject, key, _] = fields[..] else { panic!("{name}") };
            // Three names of 25, 13 and 25 letters.
            let manager = Manager {
                cluster: &subject[13..38],
                node: &subject[subject.len() - 25..],
                point: &key[key.len() - POINT_LEN..],
            };
            let root = Certificate::parse(&root).unwrap();
            let made = root.unsigned(manager, &serial[2..], &[&validity[2..]]);
            assert_eq!(made.expose(), first, "{name}");

            assert!(root.has_signed(&Certificate::parse(&der).unwrap()), "{name}");
            let mut altered = der.clone();
            altered[120] ^= 1;
            assert!(!root.has_signed(&Certificate::parse(&altered).unwrap()), "{name}");
        }
    }
}

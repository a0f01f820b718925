//! X.509 certificates of any version, and the signatures on them.

use std::time::Duration;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use x509_cert::der::asn1::{AnyRef, BitStringRef};
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::{DB, rfc5280};
use x509_cert::der::{self, Decode, Encode, Reader, SliceReader, Tag, Tagged};
use x509_cert::ext::pkix::{BasicConstraints, KeyUsage};
use x509_cert::name::Name;
use x509_cert::time::Time;
use x509_cert::{TbsCertificate, Version};

use crate::algorithms::SIGNATURES;
use crate::error::Rejection;

/// The extensions that may be critical: they are enforced, or restrict only host names, purposes and policies,
/// which are not checked.
const UNDERSTOOD: [ObjectIdentifier; 5] = [
    rfc5280::ID_CE_BASIC_CONSTRAINTS,
    rfc5280::ID_CE_KEY_USAGE,
    rfc5280::ID_CE_EXT_KEY_USAGE,
    rfc5280::ID_CE_SUBJECT_ALT_NAME,
    rfc5280::ID_CE_CERTIFICATE_POLICIES,
];

/// The contents of a DER sequence, without its header.
fn contents(sequence: &[u8]) -> der::Result<&[u8]> {
    let any = AnyRef::from_der(sequence)?;
    any.tag().assert_eq(Tag::Sequence)?;
    Ok(any.value())
}

/// The encoded elements of a DER sequence.
pub(crate) fn elements(sequence: &[u8]) -> der::Result<Vec<&[u8]>> {
    let mut reader = SliceReader::new(contents(sequence)?)?;
    let mut found: Vec<&[u8]> = Vec::new();
    while !reader.is_finished() {
        found.push(reader.tlv_bytes()?);
    }
    Ok(found)
}

/// The envelope that certificates and revocation lists share.
#[derive(Debug)]
pub(crate) struct Signed {
    /// The bytes that the signature covers, as they were received.
    pub content: Vec<u8>,
    /// The contents of the `AlgorithmIdentifier`, by which rustls names an algorithm.
    algorithm: Vec<u8>,
    signature: Vec<u8>,
}

impl Signed {
    pub fn parse(bytes: &[u8]) -> der::Result<Self> {
        let [content, algorithm, signature] = elements(bytes)?[..] else {
            return Err(der::ErrorKind::Failed.into());
        };
        Ok(Self {
            content: content.to_vec(),
            algorithm: contents(algorithm)?.to_vec(),
            signature: BitStringRef::from_der(signature)?.as_bytes().ok_or(der::ErrorKind::Failed)?.to_vec(),
        })
    }

    fn verifiers(&self) -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
        SIGNATURES.all.iter().copied().filter(|known| *known.signature_alg_id() == *self.algorithm)
    }

    pub fn is_signed_by(&self, issuer: &Certificate) -> bool {
        issuer.has_signed(self.verifiers(), &self.content, &self.signature)
    }

    /// The name of the signature's algorithm, if it cannot be verified.
    pub fn unsupported_algorithm(&self) -> Option<String> {
        let oid = || SliceReader::new(&self.algorithm)?.decode::<ObjectIdentifier>();
        self.verifiers().next().is_none().then(|| oid().map_or_else(|why| why.to_string(), describe_oid))
    }
}

fn describe_oid(oid: ObjectIdentifier) -> String {
    DB.by_oid(&oid).map_or_else(|| oid.to_string(), str::to_owned)
}

/// The first common name in a distinguished name, or the empty string.
fn common_name(name: &Name) -> String {
    name.common_name().ok().flatten().map(|name| name.value().into_owned()).unwrap_or_default()
}

/// A distinguished name for messages. The peer chooses it, so control characters are escaped.
pub(crate) fn describe_name(name: &Name) -> String {
    let text = Some(common_name(name)).filter(|it| !it.is_empty()).unwrap_or_else(|| name.to_string());
    text.escape_debug().take(200).collect()
}

/// Whether two names are equal, whichever string types encode them.
pub(crate) fn is_same_name(one: &Name, other: &Name) -> bool {
    one.len() == other.len()
        && one.iter().zip(other.iter()).all(|(one, other)| {
            one.oid == other.oid && one.value.value().eq_ignore_ascii_case(other.value.value())
        })
}

pub(crate) fn describe_time(time: Time) -> String {
    time.to_date_time().to_string()
}

/// A parsed certificate.
#[derive(Debug)]
pub(crate) struct Certificate {
    pub der: CertificateDer<'static>,
    pub signed: Signed,
    pub fields: TbsCertificate,
    /// The encoded `SubjectPublicKeyInfo`.
    pub public_key: Vec<u8>,
    constraints: Option<BasicConstraints>,
    usage: Option<KeyUsage>,
}

impl Certificate {
    pub fn parse(bytes: &[u8]) -> der::Result<Self> {
        let signed = Signed::parse(bytes)?;
        let fields = TbsCertificate::from_der(&signed.content)?;
        Ok(Self {
            der: bytes.to_vec().into(),
            public_key: fields.subject_public_key_info().to_der()?,
            constraints: fields.get_extension()?.map(|(_, value)| value),
            usage: fields.get_extension()?.map(|(_, value)| value),
            signed,
            fields,
        })
    }

    pub fn common_name(&self) -> String {
        common_name(self.fields.subject())
    }

    /// The subject, for messages.
    pub fn name(&self) -> String {
        describe_name(self.fields.subject())
    }

    pub fn issuer_name(&self) -> String {
        describe_name(self.fields.issuer())
    }

    pub fn names_as_issuer(&self, issuer: &Self) -> bool {
        is_same_name(self.fields.issuer(), issuer.fields.subject())
    }

    /// Whether the certificate ends a chain. A signature that cannot be verified does not matter here, because a
    /// root is trusted for being listed.
    pub fn is_self_signed(&self) -> bool {
        self.names_as_issuer(self)
            && (self.signed.unsupported_algorithm().is_some() || self.signed.is_signed_by(self))
    }

    /// Whether one of `algorithms` verifies the signature with this certificate's key.
    pub fn has_signed(
        &self,
        algorithms: impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm>,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let parts = elements(&self.public_key).unwrap_or_default();
        let Some(Ok(kind)) = parts.first().map(|kind| contents(kind)) else { return false };
        let key = self.fields.subject_public_key_info().subject_public_key.raw_bytes();
        algorithms
            .filter(|algorithm| *algorithm.public_key_alg_id() == *kind)
            .any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
    }

    /// Whether this certificate may issue one that has `intermediates` authorities below it, itself included. Like
    /// OpenSSL, it lets a root do without basic constraints if it is of version 1 or has a key usage.
    pub fn may_issue(&self, intermediates: usize, is_root: bool) -> bool {
        self.usage.is_none_or(|usage| usage.key_cert_sign())
            && match &self.constraints {
                Some(BasicConstraints { ca, path_len_constraint: most }) => {
                    *ca && most.is_none_or(|most| intermediates <= most.into())
                }
                None => is_root && (self.fields.version() == Version::V1 || self.usage.is_some()),
            }
    }

    /// Whether this is an authority below which no other may stand.
    pub fn forbids_intermediates(&self) -> bool {
        self.may_issue(0, false) && !self.may_issue(1, false)
    }

    pub fn may_sign_revocations(&self) -> bool {
        self.usage.is_none_or(|usage| usage.crl_sign())
    }

    /// Checks the validity period against `now`, the time since the Unix epoch.
    pub fn check_validity(&self, now: Duration) -> Result<(), Rejection> {
        let from = self.fields.validity().not_before;
        let until = self.fields.validity().not_after;
        if now < from.to_unix_duration() {
            Err(Rejection::NotYetValid(describe_time(from)))
        } else if now > until.to_unix_duration() {
            Err(Rejection::Expired(describe_time(until)))
        } else {
            Ok(())
        }
    }

    /// Refuses extensions whose restrictions would otherwise be ignored.
    pub fn check_extensions(&self) -> Result<(), Rejection> {
        let unknown = self.fields.extensions().into_iter().flatten().find(|extension| {
            extension.critical && !UNDERSTOOD.contains(&extension.extn_id)
                || extension.extn_id == rfc5280::ID_CE_NAME_CONSTRAINTS
        });
        unknown.map_or(Ok(()), |it| Err(Rejection::UnsupportedExtension(describe_oid(it.extn_id))))
    }
}

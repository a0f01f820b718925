//! Certificate revocation lists.

use std::collections::HashMap;
use std::time::Duration;

use x509_cert::crl::RevokedCert;
use x509_cert::der::{self, Decode};
use x509_cert::name::Name;
use x509_cert::time::Time;

use crate::certificate::{Certificate, Signed, describe_time, elements, is_same_name};
use crate::error::Rejection;

/// The DER tags that tell a list's optional fields apart.
const INTEGER: u8 = 0x02;
const SEQUENCE: u8 = 0x30;

#[derive(Debug)]
pub(crate) struct RevocationList {
    signed: Signed,
    issuer: Name,
    issued: Time,
    next_update: Option<Time>,
    /// The time of revocation, by serial number.
    revoked: HashMap<Vec<u8>, Time>,
}

impl RevocationList {
    /// Parses a list of version 1 or 2. `openssl ca -gencrl` writes version 1 unless it numbers its lists, and
    /// `x509_cert` reads only version 2.
    pub fn parse(bytes: &[u8]) -> der::Result<Self> {
        let signed = Signed::parse(bytes)?;
        let mut fields = elements(&signed.content)?;
        fields.retain(|field| !field.starts_with(&[INTEGER]));
        let [_algorithm, issuer, issued, ref optional @ ..] = fields[..] else {
            return Err(der::ErrorKind::Failed.into());
        };
        let entries = match optional.iter().find(|field| field.starts_with(&[SEQUENCE])) {
            Some(entries) => Vec::from_der(entries)?,
            None => Vec::new(),
        };
        let entry = |entry: &RevokedCert| (entry.serial_number.as_bytes().to_vec(), entry.revocation_date);
        Ok(Self {
            issuer: Name::from_der(issuer)?,
            issued: Time::from_der(issued)?,
            next_update: optional.first().and_then(|field| Time::from_der(field).ok()),
            revoked: entries.iter().map(entry).collect(),
            signed,
        })
    }

    pub fn is_issued_by(&self, issuer: &Certificate) -> bool {
        is_same_name(&self.issuer, issuer.fields.subject())
            && issuer.may_sign_revocations()
            && self.signed.is_signed_by(issuer)
    }

    pub fn is_current(&self, now: Duration) -> bool {
        self.issued.to_unix_duration() <= now
            && self.next_update.is_none_or(|at| now <= at.to_unix_duration())
    }

    /// Refuses a certificate of this list's issuer if it is listed.
    pub fn check(&self, certificate: &Certificate) -> Result<(), Rejection> {
        let revoked = self.revoked.get(certificate.fields.serial_number().as_bytes());
        revoked.map_or(Ok(()), |at| Err(Rejection::Revoked(describe_time(*at))))
    }
}

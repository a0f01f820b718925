//! A certificate authority with a P-256 key.

use jiff::tz::Offset;
use jiff::{Timestamp, ToSpan};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use serde::{Deserialize, Serialize};

/// An authority ends by rotation, so that only the nodes' certificates have an expiry to watch.
const AUTHORITY_DAYS: u16 = 36_500;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Authority {
    name: String,
    key: String,
    certificate: String,
}

/// The validity starts yesterday, which allows for slow clocks, and ends at a midnight.
fn parameters(name: &str, host_names: Vec<String>, days: u16) -> anyhow::Result<CertificateParams> {
    let midnight = |days: i32| -> anyhow::Result<_> {
        let date = Offset::UTC.to_datetime(Timestamp::now()).date().checked_add(days.days())?;
        Ok(date_time_ymd(date.year().into(), date.month() as u8, date.day() as u8))
    };
    let mut parameters = CertificateParams::new(host_names)?;
    parameters.distinguished_name.push(DnType::CommonName, name);
    (parameters.not_before, parameters.not_after) = (midnight(-1)?, midnight(i32::from(days) + 1)?);
    Ok(parameters)
}

fn authority_parameters(name: &str) -> anyhow::Result<CertificateParams> {
    let mut parameters = parameters(name, Vec::new(), AUTHORITY_DAYS)?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(parameters)
}

impl Authority {
    pub fn generate(name: String) -> anyhow::Result<Self> {
        let key = KeyPair::generate()?;
        let certificate = authority_parameters(&name)?.self_signed(&key)?.pem();
        Ok(Self { name, key: key.serialize_pem(), certificate })
    }

    /// The authority's own certificate in PEM format.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// A new key and its certificate in PEM format.
    pub fn issue(&self, node: &str, days: u16) -> anyhow::Result<String> {
        let issuer = Issuer::new(authority_parameters(&self.name)?, KeyPair::from_pem(&self.key)?);
        let mut parameters = parameters(node, vec![node.to_owned()], days)?;
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate()?;
        Ok(key.serialize_pem() + &parameters.signed_by(&key, &issuer)?.pem())
    }
}

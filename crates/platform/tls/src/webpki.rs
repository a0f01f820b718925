//! Verifies the certificates that `lockstep tls create` issues, with rustls's own verifier.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, RootCertStore};

use crate::algorithms::{SIGNATURES, default_provider};
use crate::certificate::Certificate;
use crate::node::{CONSOLE_AUTHORITY_PREFIX, NODE_AUTHORITY_PREFIX};

/// The peer's side of a connection, which its certificate's extended key usage must allow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Peer {
    Client,
    Server,
}

/// Whether `lockstep tls create` has made this authority. Any other may have issued certificates that rustls refuses,
/// such as those of version 1.
pub(crate) fn is_lockstep_authority(authority: &Certificate) -> bool {
    let name = authority.common_name();
    [NODE_AUTHORITY_PREFIX, CONSOLE_AUTHORITY_PREFIX].iter().any(|prefix| name.starts_with(prefix))
        && authority.is_self_signed()
        && authority.forbids_intermediates()
        && authority.check_extensions().is_ok()
}

/// Checks that one of `authorities` has issued `certificate`. Host names are not compared.
///
/// rustls ignores a root's validity period and path length, so it gets only the current roots, and no intermediates.
pub(crate) fn verify(
    authorities: &[Certificate],
    certificate: &CertificateDer<'_>,
    now: UnixTime,
    peer: Peer,
) -> Result<(), rustls::Error> {
    let is_current = |root: &&Certificate| root.check_validity(Duration::from_secs(now.as_secs())).is_ok();
    let mut roots = RootCertStore::empty();
    for root in authorities.iter().filter(is_current) {
        roots.add(root.der.clone())?;
    }
    match peer {
        Peer::Server => {
            let certificate = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(&certificate, &roots, &[], now, SIGNATURES.all)
        }
        Peer::Client => {
            let builder =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::new(default_provider()));
            // Without revocation lists, building fails only if there is no root.
            let verifier = builder.build().map_err(|_| CertificateError::UnknownIssuer)?;
            verifier.verify_client_cert(certificate, &[], now).map(drop)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use rustls::pki_types::pem::PemObject;

    use super::*;

    #[test]
    fn the_certificates_of_release_0_2_0_are_verified_by_rustls() {
        let read = |node: &str, file: &str| {
            let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../testing/interop/fixtures/88b32ef");
            let archive = format!("{fixtures}/tls-and-rules-{node}.tar.gz");
            let path = format!("etc/lockstep/tls/{file}");
            let output = Command::new("tar").args(["-xzOf", &archive, &path]).output().unwrap();
            Certificate::parse(&CertificateDer::from_pem_slice(&output.stdout).unwrap()).unwrap()
        };
        for (trusted, own, other) in
            [("ca.pem", "node.pem", "console.pem"), ("console-ca.pem", "console.pem", "node.pem")]
        {
            let roots = [read("a", trusted)];
            let own = read("b", own);
            let other = read("b", other);
            assert!(is_lockstep_authority(&roots[0]));
            let now = UnixTime::since_unix_epoch(own.fields.validity().not_after.to_unix_duration());
            let later = UnixTime::since_unix_epoch(Duration::from_secs(now.as_secs() + 1));
            for peer in [Peer::Client, Peer::Server] {
                assert_eq!(verify(&roots, &own.der, now, peer), Ok(()));
                assert!(verify(&roots, &own.der, later, peer).is_err());
                assert_eq!(
                    verify(&roots, &other.der, now, peer),
                    Err(CertificateError::UnknownIssuer.into())
                );
            }
        }
    }
}

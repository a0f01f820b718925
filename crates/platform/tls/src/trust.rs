//! Decides whether a certificate is trusted, by OpenSSL's rules.
//!
//! rustls's own verifier follows the rules of the web, and refuses what private installations commonly use:
//! certificates of version 1, without a subject alternative name, or self-signed with `CA:TRUE`.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

use crate::certificate::Certificate;
use crate::error::Rejection;
use crate::revocation::RevocationList;

/// The most certificates that a peer may present, and the longest chain.
pub(crate) const CHAIN_MAX: usize = 10;

/// The most intermediate authorities that one search follows. It bounds the work that a peer can cause.
const STEPS_MAX: usize = 12;

/// The rules that decide whether a peer is accepted. They follow from this host's files, never from what the peer
/// presents.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Rules {
    /// Those of [`Search`].
    OpenSsl,
    /// Those of rustls. A [`Search`] only explains a rejection.
    WebPki,
}

/// The trusted certificates and the limits on a chain.
#[derive(Debug)]
pub(crate) struct TrustStore {
    pub rules: Rules,
    pub authorities: Vec<Certificate>,
    /// The file of `authorities`, for messages.
    pub path: PathBuf,
    /// The most intermediate authorities in a chain.
    pub depth: usize,
    /// The directory of revocation lists and its contents. `None` turns the check off.
    pub revocations: Option<(PathBuf, Vec<RevocationList>)>,
}

/// One verification of a peer's certificate.
pub(crate) struct Search<'a> {
    store: &'a TrustStore,
    /// The other certificates that the peer has presented. They are not trusted.
    presented: &'a [Certificate],
    /// The time since the Unix epoch.
    now: Duration,
    needs_revocation_lists: bool,
    steps: Cell<usize>,
}

impl TrustStore {
    /// Starts a verification. With `needs_revocation_lists`, and revocation turned on, an issuer without a current
    /// list is not trusted.
    pub fn search<'a>(
        &'a self,
        presented: &'a [Certificate],
        now: Duration,
        needs_revocation_lists: bool,
    ) -> Search<'a> {
        Search { store: self, presented, now, needs_revocation_lists, steps: Cell::new(0) }
    }

    /// The intermediate authorities above `certificate`, which a peer that knows only the root needs.
    pub fn intermediates_of<'a>(&'a self, certificate: &'a Certificate) -> Vec<&'a Certificate> {
        let issuer = |below: &&'a Certificate| {
            let has_issued = |it: &&Certificate| below.names_as_issuer(it) && below.signed.is_signed_by(it);
            (!below.is_self_signed()).then(|| self.authorities.iter().find(has_issued))?
        };
        let above = std::iter::successors(Some(certificate), issuer).skip(1).take(CHAIN_MAX - 1);
        above.filter(|authority| !authority.is_self_signed()).collect()
    }
}

impl Search<'_> {
    /// Looks for a valid chain from `certificate` to a trusted root.
    pub fn verify(&self, certificate: &Certificate) -> Result<(), Rejection> {
        self.verify_at(certificate, 0)
    }

    /// Verifies a certificate that has `level` others below it in the chain.
    fn verify_at(&self, certificate: &Certificate, level: usize) -> Result<(), Rejection> {
        certificate.check_validity(self.now)?;
        certificate.check_extensions()?;
        if certificate.is_self_signed() {
            if !self.store.authorities.iter().any(|known| known.der == certificate.der) {
                return Err(Rejection::UnknownSelfSigned(self.store.path.clone()));
            }
            return self.check_revocation(certificate, certificate);
        }
        if let Some(algorithm) = certificate.signed.unsupported_algorithm() {
            return Err(Rejection::UnsupportedSignature(algorithm));
        }
        // Several authorities can have one name, for example after a renewal.
        let known = self.store.authorities.iter().chain(self.presented);
        let named: Vec<&Certificate> = known.filter(|issuer| certificate.names_as_issuer(issuer)).collect();
        let mut first_failure: Option<Rejection> = None;
        for issuer in named.iter().filter(|issuer| certificate.signed.is_signed_by(issuer)) {
            match self.verify_issuer(certificate, issuer, level) {
                Ok(()) => return Ok(()),
                Err(why) => _ = first_failure.get_or_insert(why),
            }
        }
        let issuer = certificate.issuer_name();
        Err(first_failure.unwrap_or_else(|| match named[..] {
            [] => Rejection::UnknownIssuer { issuer, authorities: self.store.path.clone() },
            _ => Rejection::BadSignature(issuer),
        }))
    }

    /// Verifies the chain through `issuer`, whose key has signed `certificate`.
    fn verify_issuer(
        &self,
        certificate: &Certificate,
        issuer: &Certificate,
        level: usize,
    ) -> Result<(), Rejection> {
        let is_root = issuer.is_self_signed();
        if !is_root {
            self.steps.set(self.steps.get() + 1);
            if level >= self.store.depth.min(CHAIN_MAX) || self.steps.get() > STEPS_MAX {
                return Err(Rejection::TooDeep(self.store.depth));
            }
        }
        if !issuer.may_issue(level, is_root) {
            return Err(Rejection::IssuerNotAuthority(issuer.name()));
        }
        self.verify_at(issuer, level + 1).map_err(|why| match why {
            Rejection::TooDeep(_) | Rejection::Authority { .. } => why,
            why => Rejection::Authority { name: issuer.name(), why: Box::new(why) },
        })?;
        self.check_revocation(certificate, issuer)
    }

    fn check_revocation(&self, certificate: &Certificate, issuer: &Certificate) -> Result<(), Rejection> {
        let Some((directory, lists)) = &self.store.revocations else { return Ok(()) };
        let lists: Vec<&RevocationList> = lists.iter().filter(|list| list.is_issued_by(issuer)).collect();
        lists.iter().try_for_each(|list| list.check(certificate))?;
        if !self.needs_revocation_lists || lists.iter().any(|list| list.is_current(self.now)) {
            Ok(())
        } else if lists.is_empty() {
            Err(Rejection::NoRevocationList { issuer: issuer.name(), directory: directory.clone() })
        } else {
            Err(Rejection::StaleRevocationList(issuer.name()))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{SystemTime, UNIX_EPOCH};

    use certificates::{CURRENT, ECDSA, Identity};
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;

    use super::{Certificate, RevocationList, Rules, TrustStore};

    #[test]
    fn no_damaged_certificate_is_trusted() {
        let directory = tempfile::tempdir().unwrap();
        let key = |name| Identity::new(directory.path(), name, ECDSA).unwrap();
        let root = key("root").self_signed().unwrap();
        let own = key("web").issued_by(&root, CURRENT, "keyUsage=digitalSignature").unwrap();
        let [root, own] =
            [root, own].map(|it| CertificateDer::from_pem_file(it.certificate()).unwrap().to_vec());
        let authorities = vec![Certificate::parse(&root).unwrap()];
        let store =
            TrustStore { rules: Rules::OpenSsl, authorities, path: "ca".into(), depth: 1, revocations: None };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let is_trusted = |bytes: &[u8]| {
            assert!(RevocationList::parse(bytes).is_err());
            Certificate::parse(bytes).is_ok_and(|it| store.search(&[], now, true).verify(&it).is_ok())
        };
        for good in [own, root] {
            assert!(is_trusted(&good));
            for at in 0..good.len() {
                assert!(!is_trusted(&good[..at]));
                for mask in [0x01, 0x20, 0xff] {
                    let mut damaged = good.clone();
                    damaged[at] ^= mask;
                    assert!(!is_trusted(&damaged), "byte {at} ^ {mask:#x}");
                }
            }
        }
    }
}

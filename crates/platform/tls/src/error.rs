//! Why TLS cannot be set up, or a peer is refused.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::{AlertDescription, CertificateError, OtherError};

/// Why a certificate is not accepted. Each message continues "the certificate 'NAME' ...".
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Rejection {
    #[error("is malformed: {0}")]
    Malformed(String),
    #[error("expired on {0}")]
    Expired(String),
    #[error("is not valid before {0}; check the clocks")]
    NotYetValid(String),
    #[error("is not trusted: it is self-signed, and not in {}", .0.display())]
    UnknownSelfSigned(PathBuf),
    #[error("is not trusted: its issuer '{issuer}' is not in {}", authorities.display())]
    UnknownIssuer { issuer: String, authorities: PathBuf },
    #[error("is not trusted: no key of its issuer '{0}' has made its signature")]
    BadSignature(String),
    #[error("is signed with an unsupported algorithm ({0}); issue it again with SHA-256")]
    UnsupportedSignature(String),
    #[error("is not trusted: its issuer '{0}' may not issue it")]
    IssuerNotAuthority(String),
    #[error("has more intermediate authorities than the certificate depth, {0}, allows")]
    TooDeep(usize),
    #[error("has the unsupported extension {0}")]
    UnsupportedExtension(String),
    #[error("was revoked on {0}")]
    Revoked(String),
    #[error("cannot be checked: {} has no revocation list of '{issuer}'", directory.display())]
    NoRevocationList { issuer: String, directory: PathBuf },
    #[error("cannot be checked: the revocation list of '{0}' has expired or is not valid yet")]
    StaleRevocationList(String),
    #[error("is not one that `lockstep tls create` issues: {0}")]
    NotIssuedByLockstep(String),
    #[error("depends on the authority '{name}', which {why}")]
    Authority { name: String, why: Box<Rejection> },
}

/// Why a TLS connection cannot be made or continued.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// One of this host's files is missing or unusable. `role` says what it should hold.
    #[error("cannot use the TLS {role} {}: {why}", path.display())]
    File { role: &'static str, path: PathBuf, why: String },
    #[error("the TLS setting {name} has the unsupported value '{value}'")]
    Setting { name: &'static str, value: String },
    #[error("this host's TLS certificate '{name}' in {} {why}", path.display())]
    OwnCertificate { name: String, path: PathBuf, why: Rejection },
    #[error("the peer's TLS certificate '{name}' {why}")]
    PeerCertificate { name: String, why: Rejection },
    #[error("the peer has presented no TLS certificate")]
    NoPeerCertificate,
    #[error("the peer refuses this host's TLS certificate '{name}' in {}: {why}", path.display())]
    Refused { name: String, path: PathBuf, why: &'static str },
    #[error("the peer cannot use its own TLS certificate, key or authorities; see its log")]
    PeerNotReady,
    #[error("the peer does not use TLS, which this host requires")]
    PeerInClear,
    #[error("the peer uses TLS, which is not enabled on this host")]
    PeerUsesTls,
    #[error(
        "the peer closed the connection during the TLS handshake: it does not use TLS, or cannot read its \
         certificate"
    )]
    Closed,
    #[error("the peer did not finish the TLS handshake in time; it may not use TLS")]
    TimedOut,
    #[error("TLS failed: {0}")]
    Protocol(rustls::Error),
}

impl Error {
    /// Whether the peer may simply lack TLS, as opposed to a fault in either side's certificate.
    pub const fn is_peer_without_tls(&self) -> bool {
        matches!(self, Self::PeerInClear | Self::Closed | Self::TimedOut)
    }

    /// The TLS error that an I/O error wraps, if any.
    pub fn within(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::new(io::ErrorKind::PermissionDenied, error)
    }
}

impl Rejection {
    pub(crate) fn is_expiry(&self) -> bool {
        match self {
            Self::Authority { why, .. } => why.is_expiry(),
            other => matches!(other, Self::Expired(_)),
        }
    }

    /// The error from which rustls derives the alert that tells the peer about this rejection.
    pub(crate) fn alert(&self) -> CertificateError {
        match self {
            Self::Malformed(_) => CertificateError::BadEncoding,
            Self::Expired(_) => CertificateError::Expired,
            Self::NotYetValid(_) => CertificateError::NotValidYet,
            Self::UnknownSelfSigned(_)
            | Self::UnknownIssuer { .. }
            | Self::BadSignature(_)
            | Self::IssuerNotAuthority(_)
            | Self::TooDeep(_) => CertificateError::UnknownIssuer,
            Self::Revoked(_) => CertificateError::Revoked,
            Self::Authority { why, .. } => why.alert(),
            Self::UnsupportedSignature(_)
            | Self::UnsupportedExtension(_)
            | Self::NotIssuedByLockstep(_)
            | Self::NoRevocationList { .. }
            | Self::StaleRevocationList(_) => CertificateError::Other(OtherError(Arc::new(self.clone()))),
        }
    }
}

/// What a peer's alert says about this host's certificate. `None` if the alert has another subject.
pub(crate) const fn meaning(alert: AlertDescription) -> Option<&'static str> {
    Some(match alert {
        AlertDescription::UnknownCA => "it does not trust the certificate or its issuer",
        AlertDescription::CertificateRevoked => "it has been revoked",
        AlertDescription::CertificateExpired => {
            "by the peer's clock, it, an authority or a revocation list has expired"
        }
        AlertDescription::DecryptError => "its signature does not match an authority that the peer trusts",
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate => "the peer's log has the reason",
        _ => return None,
    })
}

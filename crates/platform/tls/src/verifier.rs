//! Connects the trust store to rustls's handshake.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};

use crate::algorithms::SIGNATURES;
use crate::certificate::Certificate;
use crate::error::{Error, Rejection};
use crate::trust::{CHAIN_MAX, Rules, TrustStore};
use crate::webpki::{self, Peer};

/// Verifies the peer of one connection. It keeps the reason for a rejection, because rustls can either send the
/// matching alert or return a detailed error, but not both.
#[derive(Debug)]
pub(crate) struct Verifier {
    store: Arc<TrustStore>,
    rejection: OnceLock<Error>,
}

impl Verifier {
    pub fn new(store: &Arc<TrustStore>) -> Arc<Self> {
        Arc::new(Self { store: Arc::clone(store), rejection: OnceLock::new() })
    }

    pub fn rejection(&self) -> Option<Error> {
        self.rejection.get().cloned()
    }

    fn reject(&self, name: String, why: Rejection) -> rustls::Error {
        let alert = why.alert();
        let _ = self.rejection.set(Error::PeerCertificate { name, why });
        alert.into()
    }

    fn parse(&self, der: &CertificateDer<'_>) -> Result<Certificate, rustls::Error> {
        Certificate::parse(der).map_err(|why| self.reject("?".into(), Rejection::Malformed(why.to_string())))
    }

    fn verify(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
        peer: Peer,
    ) -> Result<(), rustls::Error> {
        let refusal = match self.store.rules {
            Rules::OpenSsl => None,
            Rules::WebPki => match webpki::verify(&self.store.authorities, own, now, peer) {
                Ok(()) => return Ok(()),
                Err(why) => Some(Rejection::NotIssuedByLockstep(why.to_string())),
            },
        };
        let certificate = self.parse(own)?;
        let others: Vec<Certificate> =
            others.iter().take(CHAIN_MAX).map(|der| self.parse(der)).collect::<Result<_, _>>()?;
        let search = self.store.search(&others, Duration::from_secs(now.as_secs()), peer == Peer::Client);
        // rustls's reasons name no certificate, date or file, so the search's come first.
        match search.verify(&certificate).err().or(refusal) {
            Some(why) => Err(self.reject(certificate.name(), why)),
            None => Ok(()),
        }
    }

    fn verify_tls12(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if self.store.rules == Rules::WebPki {
            return rustls::crypto::verify_tls12_signature(message, der, signed, &SIGNATURES);
        }
        let of_scheme = SIGNATURES.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let algorithms = of_scheme.flat_map(|(_, algorithms)| algorithms.iter().copied());
        let is_valid = self.parse(der)?.has_signed(algorithms, message, signed.signature());
        is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if self.store.rules == Rules::WebPki {
            return rustls::crypto::verify_tls13_signature(message, der, signed, &SIGNATURES);
        }
        let key = self.parse(der)?.public_key;
        rustls::crypto::verify_tls13_signature_with_raw_key(message, &key.into(), signed, &SIGNATURES)
    }
}

/// The methods that rustls's two verifier traits have in common.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            self.verify_tls12(message, der, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            self.verify_tls13(message, der, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            SIGNATURES.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify(own, others, now, Peer::Server).map(|()| ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.verify(own, others, now, Peer::Client).map(|()| ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

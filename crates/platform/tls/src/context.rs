//! Loads a host's files into rustls's configuration.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use rustls::{AlertDescription, ClientConfig, ClientConnection, ServerConfig, ServerConnection};

use crate::algorithms;
use crate::certificate::{Certificate, describe_time};
use crate::error::{self, Error};
use crate::files::{Files, Settings};
use crate::revocation::RevocationList;
use crate::session::Session;
use crate::trust::TrustStore;
use crate::verifier::Verifier;

/// Provides the [`Context`] for each new connection. It reads the files every time, so that a renewed certificate
/// or a new authority needs no restart, and parses them only when they have changed.
#[derive(Default)]
pub struct Loader(Mutex<Option<(Settings, Files, Arc<Context>)>>);

impl std::fmt::Debug for Loader {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Loader")
    }
}

impl Loader {
    /// # Errors
    /// If a file is missing or unusable, or a setting is unsupported.
    pub fn load(&self, settings: &Settings) -> Result<Arc<Context>, Error> {
        let files: Files = Files::read(settings)?;
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, _, context)) = last.as_ref().filter(|last| (&last.0, &last.1) == (settings, &files)) {
            return Ok(Arc::clone(context));
        }
        let context: Arc<Context> = Arc::new(Context::new(settings, &files)?);
        *last = Some((settings.clone(), files, Arc::clone(&context)));
        Ok(context)
    }
}

/// A host's identity and what it trusts.
#[derive(Debug)]
pub struct Context {
    provider: Arc<CryptoProvider>,
    identity: Arc<SingleCertAndKey>,
    certificate: Certificate,
    /// The file of `certificate`, for messages.
    path: PathBuf,
    store: Arc<TrustStore>,
}

impl Context {
    fn new(settings: &Settings, files: &Files) -> Result<Self, Error> {
        let provider: CryptoProvider =
            algorithms::provider(settings.cipher_list.as_deref(), settings.curve.as_deref())?;
        let store: TrustStore = trust_store(settings, files)?;
        let mut others: Vec<Certificate> = files.certificate.certificates()?;
        let certificate: Certificate = others.remove(0);
        let key: Arc<dyn SigningKey> =
            provider.key_provider.load_private_key(files.key.private_key()?).map_err(|_| {
                files.key.error("it must be RSA of 2048 to 4096 bits, ECDSA on P-256 or P-384, or Ed25519")
            })?;
        if key.public_key().is_some_and(|public| *public != *certificate.public_key) {
            let why: String =
                format!("it does not belong to the certificate {}", settings.certificate.display());
            return Err(files.key.error(why));
        }
        let above: Vec<&Certificate> =
            if others.is_empty() { store.intermediates_of(&certificate) } else { others.iter().collect() };
        let chain: Vec<CertificateDer<'static>> =
            std::iter::once(&certificate).chain(above).map(|each| each.der.clone()).collect();
        Ok(Self {
            provider: Arc::new(provider),
            identity: Arc::new(CertifiedKey::new(chain, key).into()),
            certificate,
            path: settings.certificate.clone(),
            store: Arc::new(store),
        })
    }

    /// Checks that this host's certificate is valid at `time`. An invalid one is presented nevertheless, so that
    /// the peer can report what is wrong.
    ///
    /// # Errors
    /// If it has expired by then, or is not valid yet.
    pub fn check_validity(&self, time: SystemTime) -> Result<(), Error> {
        let time: Duration = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        self.certificate.check_validity(time).map_err(|why| Error::OwnCertificate {
            name: self.certificate.name(),
            path: self.path.clone(),
            why,
        })
    }

    /// Says when this host's certificate ends.
    pub fn describe_expiry(&self) -> String {
        let end: String = describe_time(self.certificate.fields.validity().not_after);
        format!(
            "the TLS certificate '{}' in {} expires on {end}",
            self.certificate.name(),
            self.path.display()
        )
    }

    /// Starts the client's side of a connection.
    pub(crate) fn connect(self: &Arc<Self>, server: std::net::IpAddr) -> Result<Session, Error> {
        let verifier: Arc<Verifier> = Verifier::new(&self.store);
        let mut config: ClientConfig = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_safe_default_protocol_versions()
            .map_err(Error::Protocol)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&verifier) as _)
            .with_client_cert_resolver(Arc::clone(&self.identity) as _);
        config.resumption = Resumption::disabled();
        let connection: ClientConnection =
            ClientConnection::new(Arc::new(config), ServerName::from(server)).map_err(Error::Protocol)?;
        Ok(Session::new(connection.into(), Arc::clone(self), verifier))
    }

    /// Starts the server's side of a connection.
    ///
    /// # Errors
    /// If rustls rejects the algorithms.
    pub fn accept(self: &Arc<Self>) -> Result<Session, Error> {
        let verifier: Arc<Verifier> = Verifier::new(&self.store);
        let mut config: ServerConfig = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_safe_default_protocol_versions()
            .map_err(Error::Protocol)?
            .with_client_cert_verifier(Arc::clone(&verifier) as _)
            .with_cert_resolver(Arc::clone(&self.identity) as _);
        config.ignore_client_order = true;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        let connection: ServerConnection =
            ServerConnection::new(Arc::new(config)).map_err(Error::Protocol)?;
        Ok(Session::new(connection.into(), Arc::clone(self), verifier))
    }

    /// Explains an alert that the peer has sent.
    pub(crate) fn explain(&self, alert: AlertDescription) -> Error {
        match error::meaning(alert) {
            Some(why) => self.check_validity(SystemTime::now()).err().unwrap_or_else(|| Error::Refused {
                name: self.certificate.name(),
                path: self.path.clone(),
                why,
            }),
            None if alert == AlertDescription::InternalError => Error::PeerNotReady,
            None => Error::Protocol(rustls::Error::AlertReceived(alert)),
        }
    }
}

fn trust_store(settings: &Settings, files: &Files) -> Result<TrustStore, Error> {
    let mut authorities: Vec<Certificate> = Vec::new();
    for file in &files.authorities {
        authorities.extend(file.certificates()?);
    }
    let mut lists: Vec<RevocationList> = Vec::new();
    for file in
        files.authorities.iter().chain(&files.revocation_lists).filter(|_| settings.revocations.is_some())
    {
        lists.extend(file.revocation_lists()?);
    }
    Ok(TrustStore {
        authorities,
        path: settings.authorities.clone(),
        depth: settings.depth,
        revocations: settings.revocations.clone().map(|directory| (directory, lists)),
    })
}

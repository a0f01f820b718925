//! Loads a host's files into rustls's configuration.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use observe::{Subject, condition};
use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use rustls::{AlertDescription, ClientConfig, ClientConnection, ServerConfig, ServerConnection};

use crate::algorithms;
use crate::certificate::{Certificate, describe_time};
use crate::error::{self, Error};
use crate::files::{Files, Settings};
use crate::revocation::RevocationList;
use crate::session::Session;
use crate::trust::{Rules, TrustStore};
use crate::verifier::Verifier;
use crate::webpki;

const EXPIRY_NOTICE: Duration = Duration::from_secs(14 * 24 * 3600);

/// Provides the [`Context`] for each new connection. It reads the files every time, so that a renewed certificate
/// or a new authority needs no restart, and parses them only when they have changed.
#[derive(Default)]
pub struct Loader {
    /// Whether the connections are between Lockstep's own programs, and need not accept what GlusterFS does.
    is_for_nodes: bool,
    last: Mutex<Option<(Settings, Files, Arc<Context>)>>,
}

impl std::fmt::Debug for Loader {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Loader")
    }
}

impl Loader {
    pub(crate) fn for_nodes() -> Self {
        Self { is_for_nodes: true, ..Self::default() }
    }

    /// # Errors
    /// If a file is missing or unusable, or a setting is unsupported.
    pub fn load(&self, settings: &Settings) -> Result<Arc<Context>, Error> {
        let files = Files::read(settings)?;
        let mut last = self.last.lock();
        if let Some((_, _, context)) = last.as_ref().filter(|last| (&last.0, &last.1) == (settings, &files)) {
            return Ok(Arc::clone(context));
        }
        let context = Arc::new(Context::new(settings, &files, self.is_for_nodes)?);
        *last = Some((settings.clone(), files, Arc::clone(&context)));
        Ok(context)
    }
}

/// What an administrator compares between hosts.
#[derive(Debug)]
pub struct Summary {
    pub name: String,
    pub issuer: String,
    pub expires: String,
    pub authorities: Vec<String>,
}

/// A host's identity and what it trusts.
#[derive(Debug)]
pub struct Context {
    provider: Arc<CryptoProvider>,
    identity: Arc<SingleCertAndKey>,
    certificate: Certificate,
    /// The authorities that are presented with `certificate`.
    intermediates: Vec<Certificate>,
    /// The file of `certificate`, for messages.
    path: PathBuf,
    store: Arc<TrustStore>,
}

impl Context {
    fn new(settings: &Settings, files: &Files, is_for_nodes: bool) -> Result<Self, Error> {
        let provider = algorithms::provider(settings.cipher_list.as_deref(), settings.curve.as_deref())?;
        let store = trust_store(settings, files, is_for_nodes)?;
        let mut others = files.certificate.certificates()?;
        let certificate = others.remove(0);
        let key: Arc<dyn SigningKey> =
            provider.key_provider.load_private_key(files.key.private_key()?).map_err(|_| {
                files.key.error("it must be RSA of 2048 to 4096 bits, ECDSA on P-256 or P-384, or Ed25519")
            })?;
        if key.public_key().is_some_and(|public| *public != *certificate.public_key) {
            let why = format!("it does not belong to the certificate {}", settings.certificate.display());
            return Err(files.key.error(why));
        }
        let above: Vec<&Certificate> =
            if others.is_empty() { store.intermediates_of(&certificate) } else { others.iter().collect() };
        let chain: Vec<CertificateDer<'static>> =
            std::iter::once(&certificate).chain(above).map(|each| each.der.clone()).collect();
        Ok(Self {
            provider: Arc::new(provider),
            intermediates: chain.iter().skip(1).filter_map(|der| Certificate::parse(der).ok()).collect(),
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
        let time = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        self.certificate.check_validity(time).map_err(|why| Error::OwnCertificate {
            name: self.certificate.name(),
            path: self.path.clone(),
            why,
        })
    }

    /// Adds a condition about `item` to `subject` if a host's files are unusable, or its certificate ends soon.
    pub fn raise(loaded: Result<Arc<Self>, Error>, subject: &mut Subject, item: &str) {
        let now = SystemTime::now();
        match loaded.and_then(|context| context.check_validity(now).map(|()| context)) {
            Err(why) => subject.raise_for(&condition::TLS_UNUSABLE, item, why.to_string()),
            Ok(context) if context.check_validity(now + EXPIRY_NOTICE).is_err() => {
                subject.raise_for(&condition::TLS_EXPIRING, item, context.describe_expiry());
            }
            Ok(context) => {
                if let Some(why) = context.authority_fault(now) {
                    subject.raise_for(&condition::TLS_UNUSABLE, item, why);
                } else if let Some(why) = context.authority_fault(now + EXPIRY_NOTICE) {
                    subject.raise_for(&condition::TLS_EXPIRING, item, format!("in 14 days: {why}"));
                }
            }
        }
    }

    /// Describes an authority above this host's certificate that has expired by `time`.
    fn authority_fault(&self, time: SystemTime) -> Option<String> {
        let time = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        let why = self.store.search(&self.intermediates, time, false).verify(&self.certificate).err()?;
        why.is_expiry().then(|| {
            Error::OwnCertificate { name: self.certificate.name(), path: self.path.clone(), why }.to_string()
        })
    }

    /// Says when this host's certificate ends.
    pub fn describe_expiry(&self) -> String {
        let end = describe_time(self.certificate.fields.validity().not_after);
        format!(
            "the TLS certificate '{}' in {} expires on {end}",
            self.certificate.name(),
            self.path.display()
        )
    }

    /// Names this host's certificate, its issuer and its end, and the authorities that it trusts.
    pub fn summary(&self) -> Summary {
        Summary {
            name: self.certificate.name(),
            issuer: self.certificate.issuer_name(),
            expires: describe_time(self.certificate.fields.validity().not_after),
            authorities: self.store.authorities.iter().map(Certificate::name).collect(),
        }
    }

    /// Whether this host's authorities lead to the certificate of `other`, whatever its purpose.
    pub fn trusts(&self, other: &Self) -> bool {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.store.search(&other.intermediates, now, false).verify(&other.certificate).is_ok()
    }

    /// Makes a connection in memory, to find out whether this host and `server` would accept each other now.
    ///
    /// # Errors
    /// The reason of the side that refuses first.
    pub fn try_handshake(self: &Arc<Self>, server: &Arc<Self>) -> io::Result<()> {
        let mut from: Session = self.connect(Ipv4Addr::LOCALHOST.into())?;
        let mut to: Session = server.accept()?;
        while from.has_unsent() {
            let mut flight: Vec<u8> = Vec::new();
            from.send(&mut flight)?;
            to.decrypt(&flight, &mut Vec::new())?;
            std::mem::swap(&mut from, &mut to);
        }
        Ok(())
    }

    /// The configuration for a client that drives rustls itself.
    ///
    /// # Errors
    /// If rustls rejects the algorithms.
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, Error> {
        self.client_config_with(Verifier::new(&self.store))
    }

    /// The configuration for a server that drives rustls itself. It demands a client certificate.
    ///
    /// # Errors
    /// If rustls rejects the algorithms.
    pub fn server_config(&self) -> Result<Arc<ServerConfig>, Error> {
        self.server_config_with(Verifier::new(&self.store))
    }

    fn client_config_with(&self, verifier: Arc<Verifier>) -> Result<Arc<ClientConfig>, Error> {
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_safe_default_protocol_versions()
            .map_err(Error::Protocol)?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(Arc::clone(&self.identity) as _);
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }

    fn server_config_with(&self, verifier: Arc<dyn ClientCertVerifier>) -> Result<Arc<ServerConfig>, Error> {
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_safe_default_protocol_versions()
            .map_err(Error::Protocol)?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::clone(&self.identity) as _);
        config.ignore_client_order = true;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    /// Starts the client's side of a connection.
    ///
    /// # Errors
    /// If rustls rejects the algorithms.
    pub fn connect(self: &Arc<Self>, server: IpAddr) -> Result<Session, Error> {
        let verifier = Verifier::new(&self.store);
        let config = self.client_config_with(Arc::clone(&verifier))?;
        let connection = ClientConnection::new(config, ServerName::from(server)).map_err(Error::Protocol)?;
        Ok(Session::new(connection.into(), Arc::clone(self), verifier))
    }

    /// Starts the server's side of a connection.
    ///
    /// # Errors
    /// If rustls rejects the algorithms.
    pub fn accept(self: &Arc<Self>) -> Result<Session, Error> {
        let verifier = Verifier::new(&self.store);
        let config = self.server_config_with(Arc::clone(&verifier) as _)?;
        let connection = ServerConnection::new(config).map_err(Error::Protocol)?;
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

fn trust_store(settings: &Settings, files: &Files, is_for_nodes: bool) -> Result<TrustStore, Error> {
    let mut authorities: Vec<Certificate> = Vec::new();
    for file in &files.authorities {
        authorities.extend(file.certificates()?);
    }
    let mut lists: Vec<RevocationList> = Vec::new();
    if settings.revocations.is_some() {
        for file in files.authorities.iter().chain(&files.revocation_lists) {
            lists.extend(file.revocation_lists()?);
        }
    }
    let is_own = is_for_nodes && authorities.iter().all(webpki::is_lockstep_authority);
    Ok(TrustStore {
        rules: if is_own { Rules::WebPki } else { Rules::OpenSsl },
        authorities,
        path: settings.authorities.clone(),
        depth: settings.depth,
        revocations: settings.revocations.clone().map(|directory| (directory, lists)),
    })
}

//! The certificate that browsers see.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use http_server::TlsSource;
use parking_lot::Mutex;
use rustls::ServerConfig;

use crate::error::Error;

const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// Follows the files. While they are unusable, as in the middle of a renewal, the last good pair stays in use.
pub fn source(chain: PathBuf, key: PathBuf) -> Result<TlsSource, Error> {
    let loaded = Mutex::new((load(&chain, &key)?, Instant::now()));
    Ok(Arc::new(move || {
        let mut loaded = loaded.lock();
        if loaded.1.elapsed() > RELOAD_INTERVAL {
            loaded.1 = Instant::now();
            match load(&chain, &key) {
                Ok(config) => loaded.0 = config,
                Err(error) => tracing::warn!(%error, "the console keeps its previous certificate"),
            }
        }
        Some(Arc::clone(&loaded.0))
    }))
}

#[expect(deprecated, reason = "the provider with post-quantum algorithms needs the far larger AWS-LC")]
fn load(chain: &Path, key: &Path) -> Result<Arc<ServerConfig>, Error> {
    let (certificates, secret) = tls::read_identity(chain, key).map_err(Error::Pem)?;
    ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(certificates, secret))
        .map(Arc::new)
        .map_err(|why| Error::file(key, format!("the key cannot be used with {} ({why})", chain.display())))
}

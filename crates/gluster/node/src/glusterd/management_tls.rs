//! TLS on `glusterd`'s port and between the servers of a pool, which the file `secure-access` turns on.

use std::path::Path;
use std::sync::Arc;

use anyhow::ensure;
use gluster_rpc::{SECURE_ACCESS, TlsConfig, secure_access};
use observe::{Subject, condition};

/// Whether this `glusterd` uses TLS, which is decided when it starts.
#[derive(Clone, Debug, Default)]
pub struct ManagementTls {
    config: Option<Arc<TlsConfig>>,
    /// A setting that asks for TLS, but does not turn it on in GlusterFS either.
    ineffective: Option<String>,
}

impl ManagementTls {
    /// Looks for `secure-access`. `options` are those of glusterd.vol, `directory` is the working directory, and
    /// `requested` is the value of `--secure-mgmt`.
    ///
    /// # Errors
    /// If the file is unusable, or `--secure-mgmt` contradicts it. The server's other processes follow only the
    /// file, so they could not reach this one.
    pub fn read(
        options: &[(String, String)],
        directory: &Path,
        requested: Option<bool>,
    ) -> anyhow::Result<Self> {
        let is_on = secure_access()?.is_some();
        let (state, remedy) = if is_on { ("off", "remove") } else { ("on", "create") };
        ensure!(requested != Some(!is_on), "--secure-mgmt={state}: {remedy} {SECURE_ACCESS} instead");
        let misplaced = directory.join("secure-access");
        let ineffective = match TlsConfig::if_enabled(options) {
            _ if is_on => None,
            Some(_) => Some("transport.socket.ssl-enabled in glusterd.vol".to_owned()),
            None => misplaced.exists().then(|| misplaced.display().to_string()),
        };
        Ok(Self { config: is_on.then(|| Arc::new(TlsConfig::new(options))), ineffective })
    }

    /// The configuration for a new connection, or `None` for clear text.
    pub fn config(&self) -> Option<Arc<TlsConfig>> {
        self.config.clone()
    }

    /// Adds the conditions about this server's files to the pool's entry in `lockstep status`.
    pub fn raise(&self, subject: &mut Subject) {
        if let Some(config) = &self.config {
            config.raise(subject, "glusterd");
        }
        let reason = match (Path::new(SECURE_ACCESS).exists(), &self.config, &self.ineffective) {
            (true, None, _) => format!("{SECURE_ACCESS} was created after glusterd started"),
            (false, Some(_), _) => format!("{SECURE_ACCESS} was removed after glusterd started"),
            (false, None, Some(setting)) => {
                format!("{setting} needs {SECURE_ACCESS}, and a restart of glusterd")
            }
            _ => return,
        };
        subject.raise(&condition::TLS_NOT_APPLIED, reason);
    }
}

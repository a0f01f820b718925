//! A machine's cluster configuration and key, as its files say now.

use std::path::Path;

use cluster_conf::Settings;
use conf::Sources;

use crate::host::Storage;
use crate::key::{self, KeyError};
use crate::wire::{Codec, Key};

#[derive(Debug, thiserror::Error)]
pub enum ConfigurationError {
    #[error("{0}")]
    Settings(String),
    #[error(transparent)]
    Key(#[from] KeyError),
}

pub struct Configured {
    pub settings: Settings,
    pub key: Key,
}

impl Configured {
    /// Reads the files below `root`, and logs the warnings.
    ///
    /// # Errors
    /// If one is invalid or unreadable.
    pub fn read(storage: &dyn Storage, root: &Path) -> Result<Self, ConfigurationError> {
        let mut sources = Sources::new();
        let settings = Settings::read(&mut sources, storage, root)
            .map_err(|why| ConfigurationError::Settings(why.render(&sources, false)))?;
        settings.warnings.iter().for_each(|warning| eprint!("{}", warning.render(&sources, false)));
        let key = if settings.is_secured {
            Some(key::read(
                storage,
                &root.join(settings.key_file.strip_prefix("/").unwrap_or(&settings.key_file)),
            )?)
        } else {
            tracing::warn!(
                "`secauth: off`: any host that can reach this one can pose as a cluster node; run `lockstep cluster keygen` and set `secauth: on`"
            );
            None
        };
        Ok(Self { settings, key })
    }

    pub fn codec(&self) -> Codec {
        Codec::new(self.settings.name_digest(), self.key)
    }
}

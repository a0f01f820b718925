//! A session's connections to both volumes.

use std::path::Path;
use std::sync::Arc;

use anyhow::{anyhow, bail};
use gluster_api::geo::Session;
use gluster_geo::Volumes;
use gluster_mount::sites::{RemoteVolume, Sites, Tunnel};

use super::tunnel::SshTunnel;

pub struct Link {
    pub sites: Sites,
    pub gateway: String,
    remote: RemoteVolume,
}

impl Link {
    /// `volfile` is the primary's.
    pub fn open(
        session: &Session,
        working_directory: &Path,
        gateway: &str,
        volfile: &str,
    ) -> anyhow::Result<Self> {
        let (ssh, name) =
            (Arc::new(SshTunnel::new(session, working_directory, gateway)), &session.secondary.volume);
        let explain = |error: std::io::Error| match ssh.message() {
            message if message.is_empty() || error.kind() == std::io::ErrorKind::NotFound => {
                anyhow!("{gateway}: {error}")
            }
            message => anyhow!("{gateway}: {message}"),
        };
        let mut remote = RemoteVolume::connect(&*ssh, gateway, name).map_err(explain)?;
        let tunnel: Arc<dyn Tunnel> = ssh.clone();
        let sites = Sites::connect(
            [&session.primary, volfile],
            [name, &remote.volfile().map_err(explain)?],
            &tunnel,
        )?;
        let link = Self { sites, gateway: gateway.to_owned(), remote };
        link.check_available()?;
        if link.sites.primary.has_shards && !link.sites.secondary.has_shards {
            bail!("the primary has features.shard on, and the secondary needs it too");
        }
        Ok(link)
    }

    pub fn check_available(&self) -> anyhow::Result<()> {
        let sites = [("primary", &self.sites.primary), ("secondary", &self.sites.secondary)];
        sites.iter().try_for_each(|(which, site)| {
            site.outage().map_or(Ok(()), |why| Err(anyhow!("the {which} is not available: {why}")))
        })
    }

    /// Whether both volumes still have the volfiles of this link.
    pub fn is_current(&mut self, volfile: &str) -> bool {
        self.sites.primary.volfile == volfile
            && self.remote.volfile().is_ok_and(|text| text == self.sites.secondary.volfile)
    }

    pub const fn volumes(&self) -> Volumes<'_> {
        Volumes { primary: self.sites.primary.file_system(), secondary: self.sites.secondary.file_system() }
    }
}

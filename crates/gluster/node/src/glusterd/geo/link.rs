//! A session's connections to both volumes.

use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use gluster_api::geo::Session;
use gluster_connections::sites::Sites;
use gluster_connections::tunnel::Tunnel;
use gluster_geo::Volumes;

use super::gateways::Recorder;
use super::login::{Identity, Login};
use super::tunnel::{self, Route};
use crate::glusterd::settings::Settings;

pub struct Link {
    pub sites: Sites,
    pub gateway: String,
    tunnel: Arc<dyn Tunnel>,
    recorder: Option<Recorder>,
}

impl Link {
    /// Logs in to `gateway` with the session's key. `volfile` is the primary's.
    pub fn open(
        settings: &Settings,
        session: &Session,
        gateway: &str,
        volfile: &str,
    ) -> anyhow::Result<Self> {
        Self::through(&Login::open(settings, session, gateway, Identity::Session)?, session, volfile)
    }

    pub fn through(login: &Arc<Login>, session: &Session, volfile: &str) -> anyhow::Result<Self> {
        let link = Self::unchecked(login, session, volfile)?;
        link.check_available()?;
        if link.sites.primary.has_shards && !link.sites.secondary.has_shards {
            bail!("the primary has features.shard on, and the secondary needs it too");
        }
        Ok(link)
    }

    /// Like [`Self::through`], but the primary may be stopped.
    pub fn unchecked(login: &Arc<Login>, session: &Session, volfile: &str) -> anyhow::Result<Self> {
        let gateway = login.gateway.clone();
        let name = &session.secondary.volume;
        let Route { tunnel, detour } = tunnel::open(login, session)?;
        let remote_volfile =
            tunnel.volfile().with_context(|| format!("cannot fetch the volfile of {name} from {gateway}"))?;
        let sites = Sites::connect([&session.primary, volfile], [name, &remote_volfile], &tunnel)?;
        if let (Some(outage), Some(detour)) = (sites.secondary.outage(), detour) {
            bail!("the secondary is not available: {outage}. {detour}");
        }
        Ok(Self { sites, gateway, tunnel, recorder: None })
    }

    /// Has the secondary's servers recorded now and, if that fails, whenever the link is checked.
    pub fn with_recorder(self, recorder: Recorder) -> Self {
        recorder.record(&self.sites.secondary.hosts);
        Self { recorder: Some(recorder), ..self }
    }

    pub fn check_available(&self) -> anyhow::Result<()> {
        let sites = [("primary", &self.sites.primary), ("secondary", &self.sites.secondary)];
        sites.iter().try_for_each(|(which, site)| {
            site.outage().map_or(Ok(()), |why| Err(anyhow!("the {which} is not available: {why}")))
        })
    }

    /// Whether both volumes still have the volfiles of this link.
    pub fn is_current(&mut self, volfile: &str) -> bool {
        if let Some(recorder) = &self.recorder {
            recorder.record(&self.sites.secondary.hosts);
        }
        self.sites.primary.volfile == volfile
            && self.tunnel.volfile().is_ok_and(|text| text == self.sites.secondary.volfile)
    }

    pub const fn volumes(&self) -> Volumes<'_> {
        Volumes { primary: self.sites.primary.file_system(), secondary: self.sites.secondary.file_system() }
    }
}

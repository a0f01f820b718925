//! Chooses the server of the secondary's site through which a session connects.

use std::sync::Arc;

use anyhow::ensure;
use gluster_api::geo::Session;

use super::link::Link;
use super::supervisor::GeoSupervisor;

/// The servers through which one session can reach its secondary.
pub struct Gateways {
    supervisor: Arc<GeoSupervisor>,
    /// The first is tried next.
    hosts: Vec<String>,
}

impl Gateways {
    pub const fn new(supervisor: Arc<GeoSupervisor>) -> Self {
        Self { supervisor, hosts: Vec::new() }
    }

    /// Opens a link to the volume that the session was created for. After a failure, the next call tries
    /// another gateway. `volfile` is the primary's.
    pub fn open(&mut self, session: &Session, volfile: &str) -> anyhow::Result<Link> {
        self.learn(&session.secondary.host);
        let opened = Link::open(session, &self.supervisor.local.settings.directory, &self.hosts[0], volfile);
        let link = opened.inspect_err(|_| self.hosts.rotate_left(1))?;
        ensure!(
            link.sites.secondary.volume_id() == Some(session.secondary_id),
            "the secondary is not the volume that the session was created for: create the session again, with force"
        );
        for host in &link.sites.secondary.hosts {
            self.learn(host);
        }
        Ok(link)
    }

    fn learn(&mut self, host: &str) {
        if !self.hosts.iter().any(|known| known == host) {
            self.hosts.push(host.to_owned());
        }
    }
}

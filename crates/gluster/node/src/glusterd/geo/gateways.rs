//! Chooses the server of the secondary's site through which a session connects.
//!
//! The Raft log records the secondary's servers, so any server of the primary knows them, also after a restart.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{anyhow, ensure};
use gluster_api::geo::{Secondary, Session};
use gluster_engine::pool::{Change, GeoChange, Pool};
use uuid::Uuid;

use super::link::Link;
use super::supervisor::GeoSupervisor;

/// The secondary's volfile names the gateways, and must not decide the size of the Raft log.
const GATEWAYS_MAX: usize = 64;
const HOST_BYTES_MAX: usize = 255;

/// The number of gateways whose failures an error repeats, and that a command tries.
const REPORTED_MAX: usize = 4;

/// The servers through which one session can reach its secondary.
pub struct Gateways {
    supervisor: Arc<GeoSupervisor>,
    /// The servers that the last link has found. A pool with servers of an earlier release cannot record them.
    found: Vec<String>,
    /// The position among the [`candidates`] of the gateway to try next.
    next: usize,
    /// Why gateways have failed since the last success, by position. All are reported together, so that the
    /// session's status does not change with each attempt.
    failures: BTreeMap<usize, String>,
}

/// The host in the session's name, and then the other `servers` of the secondary.
fn candidates<'a>(session: &'a Session, servers: &'a [String]) -> Vec<&'a str> {
    let named = session.secondary.host.as_str();
    let others = servers.iter().map(String::as_str).filter(|host| *host != named);
    [named].into_iter().chain(others).collect()
}

/// The distinct `hosts` that are safe as arguments of ssh(1).
fn usable(hosts: &[String]) -> Vec<String> {
    let mut usable: Vec<String> = Vec::new();
    for host in hosts.iter().filter(|host| host.len() <= HOST_BYTES_MAX) {
        let is_plain = Secondary::parse(&format!("{host}::v")).is_some_and(|parsed| parsed.host == *host);
        if is_plain && !usable.contains(host) && usable.len() < GATEWAYS_MAX {
            usable.push(host.clone());
        }
    }
    usable
}

/// The change that records `hosts` as a session's gateways, if they are new and every server can apply it.
pub fn update(pool: &Pool, session: Uuid, hosts: &[String]) -> Option<Change> {
    let session = pool.sessions.iter().find(|it| it.id == session)?;
    let hosts = usable(hosts);
    let is_new = hosts != session.gateways;
    let change = Change::Geo(GeoChange::SetGateways { id: session.id, hosts });
    (is_new && change.protocol() <= pool.protocol()).then_some(change)
}

/// Records in the Raft log the servers that a running session's link has found.
pub struct Recorder {
    supervisor: Arc<GeoSupervisor>,
    session: Uuid,
}

impl Recorder {
    /// After a failure, the next call tries again.
    pub fn record(&self, hosts: &[String]) {
        if let Some(change) = update(&self.supervisor.local.pool(), self.session, hosts) {
            let _ = self.supervisor.consensus.propose(change);
        }
    }
}

fn summary<'a>(failures: impl Iterator<Item = &'a String>) -> anyhow::Error {
    anyhow!(failures.take(REPORTED_MAX).cloned().collect::<Vec<_>>().join("; "))
}

/// For a command: tries the host in the session's name and then the `known` gateways, until `open` succeeds.
pub fn try_each<T>(
    session: &Session,
    known: &[String],
    open: impl Fn(&str) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let mut failures = Vec::new();
    for gateway in candidates(session, known).into_iter().take(REPORTED_MAX) {
        match open(gateway) {
            Ok(opened) => return Ok(opened),
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    failures.dedup();
    Err(summary(failures.iter()))
}

impl Gateways {
    pub const fn new(supervisor: Arc<GeoSupervisor>) -> Self {
        Self { supervisor, found: Vec::new(), next: 0, failures: BTreeMap::new() }
    }

    /// Opens a link to the volume that the session was created for. After a failure, the next call tries
    /// another gateway. `volfile` is the primary's.
    pub fn open(&mut self, session: &Session, volfile: &str) -> anyhow::Result<Link> {
        let servers = if self.found.is_empty() { &session.gateways } else { &self.found };
        let candidates = candidates(session, servers);
        let position = self.next % candidates.len();
        match self.open_through(candidates[position], session, volfile) {
            Ok(link) => {
                self.found = usable(&link.sites.secondary.hosts);
                self.failures.clear();
                Ok(link)
            }
            Err(error) => {
                let failure = format!("{error:#}");
                self.next = position + 1;
                self.failures.remove(&position);
                if !self.failures.values().any(|known| *known == failure) {
                    self.failures.insert(position, failure);
                }
                Err(summary(self.failures.values()))
            }
        }
    }

    fn open_through(&self, gateway: &str, session: &Session, volfile: &str) -> anyhow::Result<Link> {
        let link = Link::open(&self.supervisor.local.settings, session, gateway, volfile)?;
        ensure!(
            link.sites.secondary.volume_id() == Some(session.secondary_id),
            "the secondary is not the volume that the session was created for: create the session again, with force"
        );
        Ok(link.with_recorder(Recorder { supervisor: Arc::clone(&self.supervisor), session: session.id }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secondarys_volfile_yields_only_plain_hosts_and_not_too_many() {
        let hosts = ["far2", "-oProxyCommand=x", "a b", "root@far", "fd00::1", "far2", ""].map(String::from);
        assert_eq!(usable(&hosts), ["far2", "fd00::1"]);
        let many: Vec<String> = (0..1000).map(|number| format!("far{number}")).collect();
        assert_eq!(usable(&many).len(), GATEWAYS_MAX);
    }
}

//! Collects the state of a volume's processes from the servers, for `volume status`, `profile` and `top`,
//! and for the commands that wait for bricks.

use std::sync::Arc;
use std::time::Duration;

use gluster_api::bitrot::ServerScrub;
use gluster_api::rebalance::{NodeReport, NodeState};
use gluster_api::{
    BrickSpec, BrickStatistics, BrickTable, ProcessRole, ProcessStatus, Refusal, StatisticsQuery,
    TableValues, Volume, VolumeState,
};
use gluster_engine::pool::{NewBrick, Pool};
use threads::Instant;

use super::configuration::SETTLE_TIMEOUT;
use super::confirmation;
use super::local_server::LocalServer;
use super::peer_monitor::PeerMonitor;
use super::peers::{PeerReply, PeerRequest};
use super::servers::Servers;

/// The interval at which a command polls the bricks' status.
const POLL: Duration = Duration::from_millis(50);

/// Merges the servers' answers. A server that is down is left out.
pub struct Queries {
    local: Arc<LocalServer>,
    servers: Arc<Servers>,
    peer_monitor: Arc<PeerMonitor>,
}

impl Queries {
    pub fn new(local: Arc<LocalServer>, servers: Arc<Servers>, peer_monitor: Arc<PeerMonitor>) -> Self {
        Self { local, servers, peer_monitor }
    }

    /// `volume status`: the bricks in volume order, then the daemons, this server's first.
    pub fn status(&self, pool: &Pool, name: &str, in_depth: bool) -> Result<Vec<ProcessStatus>, Refusal> {
        let volume = pool.volume(name)?;
        if volume.state != VolumeState::Started {
            let doubt =
                confirmation::doubt_about_stop(volume, |id| self.peer_monitor.down_bricks(id).is_some());
            let doubt = doubt.map(|doubt| format!("\nWarning: {doubt}")).unwrap_or_default();
            return Refusal::new(format!("Volume {name} is not started{doubt}"));
        }
        let mut all = self.processes_of(volume, in_depth);
        let position = |process: &ProcessStatus| match &process.role {
            ProcessRole::Brick(spec) => {
                let spec = spec.to_string();
                volume.bricks.iter().position(|brick| brick.to_string() == spec).unwrap_or(usize::MAX - 1)
            }
            _ => usize::MAX,
        };
        all.sort_by_key(position);
        for process in &mut all {
            if process.server == self.local.id {
                process.host = "localhost".into();
            }
        }
        Ok(all)
    }

    /// Reads one of a brick's tables through the brick's server.
    pub fn brick_table(
        &self,
        volume: &Volume,
        spec: &BrickSpec,
        table: BrickTable,
    ) -> Result<TableValues, Refusal> {
        let brick = volume.bricks.iter().find(|brick| BrickSpec::from(*brick) == *spec);
        let brick = brick.ok_or_else(|| Refusal(format!("No brick {spec} in volume {}", volume.name)))?;
        let request =
            PeerRequest::BrickTable { volume: volume.name.clone(), path: brick.path.clone(), table };
        match self.servers.request(brick.server, request) {
            Ok(PeerReply::BrickTable(values)) => Ok(values),
            Ok(PeerReply::Refused(refusal)) => Err(refusal),
            _ => Refusal::new(format!("{brick}: its server is down, or runs an earlier release")),
        }
    }

    /// Collects a volume's processes from all reachable servers.
    pub fn processes_of(&self, volume: &Volume, in_depth: bool) -> Vec<ProcessStatus> {
        let mut servers = vec![self.local.id];
        let pool = self.local.pool();
        // Every server runs a quota daemon.
        let others = pool.peers.iter().map(|peer| peer.id).filter(|_| volume.wants_quota_daemon());
        for server in volume.bricks.iter().map(|brick| brick.server).chain(others) {
            if !servers.contains(&server) {
                servers.push(server);
            }
        }
        let request = |_| PeerRequest::Status { volume: volume.name.clone(), in_depth };
        let replies = self.servers.request_all(servers.into_iter(), request);
        let processes = replies.into_iter().filter_map(|(_, reply)| match reply {
            Ok(PeerReply::Status(processes)) => Some(processes),
            _ => None,
        });
        processes.flatten().collect()
    }

    /// Collects the statistics of all running bricks in volume order, or only of the given brick.
    pub fn statistics(
        &self,
        pool: &Pool,
        name: &str,
        brick: Option<&BrickSpec>,
        query: StatisticsQuery,
    ) -> Result<Vec<BrickStatistics>, Refusal> {
        let volume = pool.volume(name)?;
        if matches!(query, StatisticsQuery::Periods { .. }) && !volume.is_profiled() {
            return Refusal::new(format!("Profile on Volume {name} is not started"));
        }
        if volume.state != VolumeState::Started {
            return Refusal::new(format!("Volume {name} is not started."));
        }
        let is_wanted = |spec: &BrickSpec| brick.is_none_or(|brick| brick == spec);
        let specs: Vec<BrickSpec> = volume.bricks.iter().map(BrickSpec::from).collect();
        if !specs.iter().any(is_wanted) {
            let brick = brick.map(ToString::to_string).unwrap_or_default();
            return Refusal::new(format!("Incorrect brick {brick} for volume {name}"));
        }
        let mut servers: Vec<_> = volume.bricks.iter().map(|brick| brick.server).collect();
        servers.sort_unstable();
        servers.dedup();
        let request = |_| PeerRequest::Statistics { volume: name.to_owned(), query: query.clone() };
        let replies = self.servers.request_all(servers.into_iter(), request);
        let collected = replies.into_iter().filter_map(|(_, reply)| match reply {
            Ok(PeerReply::Statistics(bricks)) => Some(bricks),
            _ => None,
        });
        let mut collected: Vec<BrickStatistics> =
            collected.flatten().filter(|collected| is_wanted(&collected.brick)).collect();
        collected.sort_by_key(|collected| specs.iter().position(|spec| *spec == collected.brick));
        Ok(collected)
    }

    /// Collects the scrubbing of each server that has a brick, with this server first. The bricks first begin a scrub
    /// if it `starts` one.
    pub fn scrubs(&self, pool: &Pool, name: &str, starts: bool) -> Result<Vec<ServerScrub>, Refusal> {
        let volume = pool.volume(name)?;
        volume.require_bitrot()?;
        if starts && volume.is_scrub_paused() {
            return Refusal::new(format!("Scrub is paused for volume {name}"));
        }
        let mut servers: Vec<_> = volume.bricks.iter().map(|brick| brick.server).collect();
        servers.sort_unstable_by_key(|server| (*server != self.local.id, *server));
        servers.dedup();
        let request = |_| PeerRequest::Scrub { volume: name.to_owned(), starts };
        let scrub = |(server, reply)| {
            let own = volume.bricks.iter().filter(|brick| brick.server == server);
            let silent = |why: String| ServerScrub {
                host: pool.peer(server).map_or("", |peer| peer.name()).to_owned(),
                logs: String::new(),
                bricks: own.map(|brick| (brick.path.clone(), Err(why.clone()))).collect(),
            };
            match reply {
                Ok(PeerReply::Scrub(own)) if server == self.local.id => {
                    ServerScrub { host: "localhost".into(), ..own }
                }
                Ok(PeerReply::Scrub(other)) => other,
                Ok(PeerReply::Refused(refusal)) => silent(refusal.0),
                _ => silent("its server is down, or runs an earlier release".into()),
            }
        };
        Ok(self.servers.request_all(servers.into_iter(), request).into_iter().map(scrub).collect())
    }

    /// Collects the progress of the volume's rebalance or remove-brick from each reachable server that takes
    /// part, with this server last. Empty if the volume has neither task.
    pub fn task_report(&self, name: &str) -> Result<Vec<NodeReport>, Refusal> {
        let pool = self.local.pool();
        let volume = pool.volume(name)?;
        let mut servers = volume.task.as_ref().map(|task| task.servers.clone()).unwrap_or_default();
        servers.sort_by_key(|server| *server == self.local.id);
        let replies = self
            .servers
            .request_all(servers.into_iter(), |_| PeerRequest::NodeState { volume: name.to_owned() });
        let nodes = replies.into_iter().filter_map(|(server, reply)| {
            let Ok(PeerReply::NodeState(state)) = reply else { return None };
            let host = if server == self.local.id { "localhost" } else { pool.peer(server)?.name() };
            // The server may not have applied the latest change yet.
            Some(NodeReport {
                server,
                host: host.to_owned(),
                state: NodeState::current(volume, server, state),
            })
        });
        Ok(nodes.collect())
    }

    /// Refuses unless all bricks of the volume are online. A rebalance needs every brick, and an unreachable
    /// server may still be running an earlier rebalance or remove-brick.
    pub fn check_online(&self, volume: &Volume, advice: &str) -> Result<(), Refusal> {
        let processes = self.processes_of(volume, false);
        for brick in &volume.bricks {
            match processes.iter().find(|process| process.role == ProcessRole::Brick(brick.into())) {
                None => return Refusal::new(format!("Host node of the brick {brick} is down")),
                Some(process) if process.pid.is_none() => {
                    return Refusal::new(format!("Found stopped brick {brick}. {advice}"));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// The volume's bricks on the reachable servers whose process `matches`.
    fn bricks_that(&self, name: &str, matches: impl Fn(&ProcessStatus) -> bool) -> Vec<String> {
        let processes = self.local.pool().volume(name).map(|volume| self.processes_of(volume, false));
        let brick = |process: &ProcessStatus| match &process.role {
            ProcessRole::Brick(brick) if matches(process) => Some(brick.to_string()),
            _ => None,
        };
        processes.unwrap_or_default().iter().filter_map(brick).collect()
    }

    /// Waits until `is_done` holds for every brick on the reachable servers, or until `SETTLE_TIMEOUT`. Returns the
    /// bricks for which it does not.
    pub fn wait_for(&self, name: &str, is_done: impl Fn(&ProcessStatus) -> bool) -> Vec<String> {
        let until = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let late = self.bricks_that(name, |process| !is_done(process));
            if late.is_empty() || Instant::now() >= until {
                return late;
            }
            threads::sleep(POLL);
        }
    }

    /// If the volume is started, waits until these new bricks are listening. Returns a remark if some are not.
    pub fn wait_for_new(&self, name: &str, bricks: &[NewBrick]) -> Option<String> {
        if !self.local.pool().volume(name).is_ok_and(|volume| volume.state == VolumeState::Started) {
            return None;
        }
        let is_new = |role: &ProcessRole| match role {
            ProcessRole::Brick(spec) => bricks.iter().any(|new| new.to_string() == spec.to_string()),
            _ => false,
        };
        let down = self.wait_for(name, |process| process.pid.is_some() || !is_new(&process.role));
        (!down.is_empty()).then(|| {
            format!(
                "These bricks are in the volume now, but are not running: {}. See the glusterd log on their servers",
                down.join(", ")
            )
        })
    }
}

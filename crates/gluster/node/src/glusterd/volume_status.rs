//! `volume status`: collects a volume's processes from the servers of the pool.

use gluster_api::{
    BrickSpec, BrickTable, ProcessRole, ProcessStatus, Refusal, TableValues, Volume, VolumeState,
};
use gluster_engine::pool::Pool;

use super::brick_ops;
use super::peers::{PeerReply, PeerRequest};
use super::server::Glusterd;

impl Glusterd {
    /// `volume status`: the bricks in volume order, then the daemons, this server's first.
    pub(super) fn status(
        &self,
        pool: &Pool,
        name: &str,
        in_depth: bool,
    ) -> Result<Vec<ProcessStatus>, Refusal> {
        let volume = pool.volume(name)?;
        if volume.state != VolumeState::Started {
            return Refusal::new(format!("Volume {name} is not started"));
        }
        let mut all = self.processes_of(volume, in_depth);
        let position = |process: &ProcessStatus| match &process.role {
            ProcessRole::Brick(spec) => {
                let spec = spec.to_string();
                volume.bricks.iter().position(|brick| brick.to_string() == spec).unwrap_or(usize::MAX - 1)
            }
            ProcessRole::SelfHeal | ProcessRole::Quota => usize::MAX,
        };
        all.sort_by_key(position);
        for process in &mut all {
            if process.server == self.id {
                process.host = "localhost".into();
            }
        }
        Ok(all)
    }

    /// Reads one of a brick's tables through the brick's server.
    pub(super) fn brick_table(
        &self,
        volume: &Volume,
        spec: &BrickSpec,
        table: BrickTable,
    ) -> Result<TableValues, Refusal> {
        let brick = volume.bricks.iter().find(|brick| BrickSpec::from(*brick) == *spec);
        let brick = brick.ok_or_else(|| Refusal(format!("No brick {spec} in volume {}", volume.name)))?;
        let request =
            PeerRequest::BrickTable { volume: volume.name.clone(), path: brick.path.clone(), table };
        match self.request(brick.server, request) {
            Ok(PeerReply::BrickTable(values)) => Ok(values),
            Ok(PeerReply::Refused(refusal)) => Err(refusal),
            _ => Refusal::new(format!("{brick}: its server is down, or runs an earlier release")),
        }
    }

    pub(super) fn local_brick_table(
        &self,
        name: &str,
        path: &str,
        table: BrickTable,
    ) -> Result<TableValues, Refusal> {
        let pool = self.pool();
        let brick = self.local_bricks(pool.volume(name)?).find(|brick| brick.path == path);
        let brick = brick.ok_or_else(|| Refusal(format!("{path} is not a brick of volume {name}")))?;
        brick_ops::table(&self.processes.brick_socket(name, brick), path, table)
            .map_err(|error| Refusal(format!("{brick}: {error}")))
    }

    /// Collects a volume's processes from all reachable servers.
    pub(super) fn processes_of(&self, volume: &Volume, in_depth: bool) -> Vec<ProcessStatus> {
        let mut servers = vec![self.id];
        let pool = self.pool();
        // Every server runs a quota daemon.
        let others = pool.peers.iter().map(|peer| peer.id).filter(|_| volume.wants_quota_daemon());
        for server in volume.bricks.iter().map(|brick| brick.server).chain(others) {
            if !servers.contains(&server) {
                servers.push(server);
            }
        }
        let request = |_| PeerRequest::Status { volume: volume.name.clone(), in_depth };
        let replies = self.request_all(servers.into_iter(), request);
        let processes = replies.into_iter().filter_map(|(_, reply)| match reply {
            Ok(PeerReply::Status(processes)) => Some(processes),
            _ => None,
        });
        processes.flatten().collect()
    }
}

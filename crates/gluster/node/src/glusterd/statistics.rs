//! Collects brick statistics for `volume profile` and `volume top`.

use gluster_api::{BrickSpec, BrickStatistics, Refusal, StatisticsQuery, VolumeState};
use gluster_engine::pool::Pool;

use super::brick_ops;
use super::peers::{PeerReply, PeerRequest};
use super::server::Glusterd;

impl Glusterd {
    /// Collects the statistics of all running bricks in volume order, or only of the given brick.
    pub(super) fn statistics(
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
        let replies = self.request_all(servers.into_iter(), request);
        let collected = replies.into_iter().filter_map(|(_, reply)| match reply {
            Ok(PeerReply::Statistics(bricks)) => Some(bricks),
            _ => None,
        });
        let mut collected: Vec<BrickStatistics> =
            collected.flatten().filter(|collected| is_wanted(&collected.brick)).collect();
        collected.sort_by_key(|collected| specs.iter().position(|spec| *spec == collected.brick));
        Ok(collected)
    }

    /// Queries this server's running bricks of a volume.
    pub(super) fn local_statistics(
        &self,
        name: &str,
        query: &StatisticsQuery,
    ) -> Result<Vec<BrickStatistics>, Refusal> {
        let pool = self.pool();
        let own = pool.volume(name)?.bricks.iter().filter(|brick| brick.server == self.id);
        let collected = own.filter(|brick| self.processes.brick(name, brick).is_some()).filter_map(|brick| {
            let socket = self.processes.brick_socket(name, brick);
            brick_ops::statistics(&socket, brick.into(), query)
                .inspect_err(|error| {
                    tracing::warn!(
                        "cannot query brick {brick} for its statistics at {}: {error}",
                        socket.display()
                    )
                })
                .ok()
        });
        Ok(collected.collect())
    }
}

//! Collects brick statistics for `volume profile` and `volume top`.

use gluster_engine::Refusal;
use gluster_engine::admin::{BrickStatistics, Place, Wanted};
use gluster_engine::pool::{Pool, State};

use super::brick_ops;
use super::peers::{Question, Reply};
use super::server::Glusterd;

impl Glusterd {
    /// Collects the statistics of all running bricks in volume order, or only of the given brick.
    pub(super) fn statistics(
        &self,
        pool: &Pool,
        name: &str,
        brick: Option<&Place>,
        wanted: Wanted,
    ) -> Result<Vec<BrickStatistics>, Refusal> {
        let volume = pool.volume(name)?;
        if matches!(wanted, Wanted::Periods { .. }) && !volume.is_profiled() {
            return Refusal::new(format!("Profile on Volume {name} is not started"));
        }
        if volume.state != State::Started {
            return Refusal::new(format!("Volume {name} is not started."));
        }
        let is_wanted = |place: &Place| brick.is_none_or(|brick| brick == place);
        let places: Vec<Place> = volume.bricks.iter().map(Place::from).collect();
        if !places.iter().any(is_wanted) {
            let brick = brick.map(ToString::to_string).unwrap_or_default();
            return Refusal::new(format!("Incorrect brick {brick} for volume {name}"));
        }
        let mut servers: Vec<_> = volume.bricks.iter().map(|brick| brick.server).collect();
        servers.sort_unstable();
        servers.dedup();
        let question = |_| Question::Statistics { volume: name.to_owned(), wanted: wanted.clone() };
        let replies = self.ask_all(servers.into_iter(), question);
        let told = replies.into_iter().filter_map(|(_, reply)| match reply {
            Ok(Reply::Statistics(bricks)) => Some(bricks),
            _ => None,
        });
        let mut told: Vec<BrickStatistics> = told.flatten().filter(|told| is_wanted(&told.brick)).collect();
        told.sort_by_key(|told| places.iter().position(|place| *place == told.brick));
        Ok(told)
    }

    /// Queries this server's running bricks of a volume.
    pub(super) fn own_statistics(
        &self,
        name: &str,
        wanted: &Wanted,
    ) -> Result<Vec<BrickStatistics>, Refusal> {
        let pool = self.pool();
        let own = pool.volume(name)?.bricks.iter().filter(|brick| brick.server == self.id);
        let told = own.filter(|brick| self.processes.brick(name, brick).is_some()).filter_map(|brick| {
            let socket = self.settings.brick_socket(name, brick);
            brick_ops::statistics(&socket, brick.into(), wanted)
                .inspect_err(|error| tracing::warn!("brick {brick}: {}: {error}", socket.display()))
                .ok()
        });
        Ok(told.collect())
    }
}

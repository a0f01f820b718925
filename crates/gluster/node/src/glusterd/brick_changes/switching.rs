//! Switches one brick between Lockstep's `glusterfsd` and GlusterFS's.

use gluster_api::{Brick, BrickSpec, Implementation, ProcessRole, Refusal, Volume, VolumeState};
use gluster_engine::pool::Pool;

use super::BrickChanges;
use crate::glusterd::peers::PeerRequest;
use crate::glusterd::servers::Phase;

impl BrickChanges {
    /// `gluster adopt` or `hand-back` for one brick: restarts it with the given implementation on the same
    /// port. Clients of a redundant volume notice nothing, and self-heal repairs what the brick misses.
    ///
    /// # Errors
    /// If the restart would interrupt service without `force`, or fails.
    pub fn switch(
        &self,
        pool: &Pool,
        brick: &BrickSpec,
        implementation: Implementation,
        force: bool,
    ) -> Result<(), Refusal> {
        let named = brick.to_string();
        let position = |volume: &Volume| volume.bricks.iter().position(|brick| brick.to_string() == named);
        let found = pool.volumes.iter().find_map(|volume| Some((volume, position(volume)?)));
        let Some((volume, index)) = found else {
            return Refusal::new(format!("{brick} is not a brick of any volume"));
        };
        let name = &volume.name;
        if volume.state != VolumeState::Started {
            return Refusal::new(format!("Volume {name} is not started"));
        }
        if !force {
            if !volume.is_redundant() {
                return Refusal::new(format!(
                    "{brick} has the only copy of its files: clients get errors while it restarts. Use 'force' to accept that"
                ));
            }
            if volume.disperse_quorum() == Some(volume.geometry.set_size()) {
                return Refusal::new(format!(
                    "disperse.quorum-count lets no client write while {brick} restarts. Use 'force' to accept that"
                ));
            }
            let processes = self.queries.processes_of(volume, false);
            let runs = |brick: &Brick| {
                let role = ProcessRole::Brick(brick.into());
                processes.iter().any(|process| process.role == role && process.pid.is_some())
            };
            let set = volume.sets().nth(index / volume.geometry.set_size()).unwrap_or_default();
            if let Some(down) = set.iter().find(|brick| !runs(brick)) {
                return Refusal::new(format!(
                    "{down} is in the same {} set and is not running: start it first, or use 'force'",
                    volume.geometry.keyword()
                ));
            }
            self.safety.check_dispensable(volume, set, &volume.bricks[index])?;
        }
        let request = PeerRequest::SwitchBrick {
            volume: name.clone(),
            path: brick.path.clone(),
            implementation,
            force,
        };
        self.servers.order(volume.bricks[index].server, &brick.host, request, Phase::PreValidation)
    }
}

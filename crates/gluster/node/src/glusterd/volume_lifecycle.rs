//! `volume create`, `volume start` and `volume stop`.

use std::time::{Duration, Instant};

use gluster_api::{BrickSpec, Geometry, ProcessRole, ProcessStatus, Refusal};
use gluster_engine::pool::{Change, NewBrick, NewVolume, Pool};
use uuid::Uuid;

use super::commands::{Phase, SETTLE_TIMEOUT};
use super::peers::PeerRequest;
use super::server::Glusterd;

/// The interval at which a command polls the bricks' status.
const POLL: Duration = Duration::from_millis(50);

impl Glusterd {
    /// `volume create`: marks the bricks' directories and commits the new volume.
    pub(super) fn create(
        &self,
        pool: &Pool,
        name: String,
        geometry: Geometry,
        bricks: &[BrickSpec],
        thin_arbiter: Option<BrickSpec>,
        force: bool,
    ) -> Result<(), Refusal> {
        if pool.volume(&name).is_ok() {
            return Refusal::new(format!("Volume {name} already exists"));
        }
        let bricks = self.resolve(pool, bricks)?;
        let id = Uuid::new_v4();
        let new = NewVolume {
            name: name.clone(),
            id,
            geometry,
            bricks: bricks.clone(),
            user: Uuid::new_v4().to_string(),
            password: Uuid::new_v4().to_string(),
            force,
            thin_arbiter,
        };
        let change = Change::Create(Box::new(new));
        self.check_readable_by_all(pool, &change)?;
        self.with_brick_paths(&bricks, id, force, Phase::Staging, || self.commit(change))?;
        if !self.settings.prefers_ipv6 {
            return Ok(());
        }
        // GlusterFS's clients resolve the bricks' names only in the family that the volfile has.
        let options = vec![("transport.address-family".to_owned(), "inet6".to_owned())];
        self.commit(Change::Set { volume: name, options })
    }

    /// Prepares the bricks' directories on their servers and calls `commit`. Undoes the preparation on
    /// failure. `step` selects the wording of errors.
    pub(super) fn with_brick_paths(
        &self,
        bricks: &[NewBrick],
        volume_id: Uuid,
        force: bool,
        step: Phase,
        commit: impl FnOnce() -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let mut prepared = 0;
        let outcome = bricks.iter().try_for_each(|brick| {
            let (path, host) = (brick.path.clone(), brick.host.clone());
            let request = PeerRequest::PrepareBrick { path, host, volume_id, force };
            self.require(brick.server, &brick.host, request, step)?;
            prepared += 1;
            Ok(())
        });
        let outcome = outcome.and_then(|()| commit());
        if outcome.is_err() {
            for brick in &bricks[..prepared] {
                let _ = self
                    .request(brick.server, PeerRequest::ForgetBrick { path: brick.path.clone(), volume_id });
            }
        }
        outcome
    }

    /// `volume start`: succeeds once the bricks of all reachable servers are listening.
    pub(super) fn start(&self, pool: &Pool, name: String, force: bool) -> Result<(), Refusal> {
        let change = Change::Start { volume: name.clone(), force };
        pool.clone().apply(&change)?;
        if !force {
            let volume = pool.volume(&name)?;
            for (server, host) in volume.bricks.iter().map(|brick| (brick.server, &brick.host)) {
                let request = PeerRequest::CheckBricks { volume: name.clone() };
                self.require(server, host, request, Phase::PreValidation)?;
            }
        }
        self.commit(change)?;
        self.wait_for(&name, |process| process.pid.is_some());
        let processes = self.processes_of(self.pool().volume(&name)?, false);
        let down = processes.iter().filter_map(|process| match &process.role {
            ProcessRole::Brick(brick) if process.pid.is_none() => Some(brick.to_string()),
            _ => None,
        });
        match down.collect::<Vec<String>>().join(", ") {
            down if down.is_empty() => Ok(()),
            down => Refusal::new(format!(
                "The volume is started, but these bricks are not running: {down}. See the glusterd log on their servers"
            )),
        }
    }

    /// `volume stop`: returns once the bricks of all reachable servers have exited.
    pub(super) fn stop(&self, pool: &Pool, name: String, force: bool) -> Result<(), Refusal> {
        self.propose(pool, Change::Stop { volume: name.clone(), force })?;
        self.wait_for(&name, |process| process.pid.is_none());
        Ok(())
    }

    /// Waits until `is_done` holds for every brick on the reachable servers, or until `SETTLE_TIMEOUT`.
    pub(super) fn wait_for(&self, name: &str, is_done: impl Fn(&ProcessStatus) -> bool) {
        let until = Instant::now() + SETTLE_TIMEOUT;
        while Instant::now() < until {
            let Ok(processes) = self.pool().volume(name).map(|volume| self.processes_of(volume, false))
            else {
                return;
            };
            if processes
                .iter()
                .all(|process| !matches!(process.role, ProcessRole::Brick(_)) || is_done(process))
            {
                return;
            }
            std::thread::sleep(POLL);
        }
    }
}

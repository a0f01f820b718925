//! This server's part of bitrot detection. The bricks sign and scrub; this job queries them, calls the self-heal daemon
//! when they have found damage, and retires GlusterFS's two daemons.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;
use std::time::Duration;

use gluster_api::bitrot::ServerScrub;
use gluster_api::{Brick, Implementation, Refusal, Volume, VolumeState};
use gluster_engine::pool::Pool;
use gluster_format::Gfid;
use gluster_format::bitrot::ScrubReport;
use jiff::Timestamp;
use threads::Instant;
use uuid::Uuid;

use super::brick_ops;
use super::detached::{find_process, terminate};
use super::local_server::LocalServer;
use super::processes::Processes;
use super::self_heal_daemon::SelfHealDaemon;
use super::workers::Wake;

const SUPERVISION_PERIOD: Duration = Duration::from_secs(2);

/// How often a repair is tried again while no further file is damaged.
const RETRY_INTERVAL: Duration = Duration::from_secs(20);

/// How many damaged files of a brick `scrub status` names.
const NAMED_MAX: u32 = 1000;

/// What was last seen of one brick.
#[derive(Default)]
pub struct KnownDamage {
    files: HashSet<Gfid>,
    /// When the self-heal daemon was called.
    healed_at: Option<Instant>,
}

pub struct Scrubbing {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    self_heal: Arc<SelfHealDaemon>,
}

impl Scrubbing {
    pub fn new(local: Arc<LocalServer>, processes: Arc<Processes>, self_heal: Arc<SelfHealDaemon>) -> Self {
        Self { local, processes, self_heal }
    }

    /// This server's bricks of the volume that hold data, each with its position.
    fn data_bricks<'a>(&self, volume: &'a Volume) -> impl Iterator<Item = (usize, &'a Brick)> {
        let own = self.local.id;
        volume
            .bricks
            .iter()
            .enumerate()
            .filter(move |(at, brick)| brick.server == own && !volume.is_arbiter(*at))
    }

    fn query(
        &self,
        volume: &Volume,
        brick: &Brick,
        starts: bool,
        names_max: u32,
    ) -> Result<ScrubReport, String> {
        match self.processes.brick(&volume.name, brick).map(|running| running.implementation) {
            None => Err("it is down".into()),
            Some(Implementation::GlusterFs) => {
                Err(format!("GlusterFS's glusterfsd serves it; switch it with 'gluster adopt {brick}'"))
            }
            Some(Implementation::Lockstep) => {
                let socket = self.processes.brick_socket(&volume.name, brick);
                brick_ops::scrub(&socket, &brick.path, starts, names_max).map_err(|error| error.to_string())
            }
        }
    }

    pub fn report(&self, name: &str, starts: bool) -> Result<ServerScrub, Refusal> {
        let pool = self.local.pool();
        let volume = pool.volume(name)?;
        let query = |(_, brick): (usize, &Brick)| {
            (brick.path.clone(), self.query(volume, brick, starts, if starts { 0 } else { NAMED_MAX }))
        };
        Ok(ServerScrub {
            host: pool.peer(self.local.id).map_or("", |peer| peer.name()).to_owned(),
            logs: self.local.settings.logs.display().to_string(),
            bricks: self.data_bricks(volume).map(query).collect(),
        })
    }

    /// Logs new damage and has it repaired. `known` is the damage of the last round, by brick.
    pub fn supervise(&self, known: &mut HashMap<String, KnownDamage>) -> Wake {
        let pool = self.local.pool();
        self.retire_original_daemons(&pool);
        let mut earlier = std::mem::take(known);
        for volume in scrubbed(&pool) {
            for (at, brick) in self.data_bricks(volume) {
                let damage = self.attend(volume, at, earlier.remove(&brick.path).unwrap_or_default());
                known.insert(brick.path.clone(), damage);
            }
        }
        Wake::polling(scrubbed(&pool).next().is_some(), SUPERVISION_PERIOD)
    }

    /// Logs the new damage of the brick `at`, and has it repaired.
    fn attend(&self, volume: &Volume, at: usize, known: KnownDamage) -> KnownDamage {
        let brick = &volume.bricks[at];
        let Ok(ScrubReport { damaged, .. }) = self.query(volume, brick, false, NAMED_MAX) else {
            return known;
        };
        let new: Vec<_> = damaged.iter().filter(|(gfid, _)| !known.files.contains(gfid)).collect();
        if !new.is_empty() {
            let line = |(gfid, path): &&(Gfid, Option<String>)| {
                format!(
                    "[{}] A CORRUPTION DETECTED: Object {} {{Brick: {} | GFID: {}}}\n",
                    Timestamp::now().strftime("%F %T.%6f +0000"),
                    path.as_deref().unwrap_or_default().escape_debug(),
                    brick.path,
                    Uuid::from_bytes(*gfid)
                )
            };
            let log = File::options()
                .append(true)
                .create(true)
                .mode(0o600)
                .open(self.local.settings.logs.join("scrub.log"));
            // The brick's own log has the same facts.
            let _ =
                log.and_then(|mut log| log.write_all(new.iter().map(line).collect::<String>().as_bytes()));
        }
        let is_due = !new.is_empty()
            || !damaged.is_empty() && known.healed_at.is_none_or(|at| at.elapsed() > RETRY_INTERVAL);
        let set = (at / volume.geometry.set_size()) as u32;
        let healed_at = match is_due && volume.wants_self_heal() {
            true => self.self_heal.heal(&volume.name, &[set], false).ok().map(|()| Instant::now()),
            false => known.healed_at,
        };
        KnownDamage { files: damaged.into_iter().map(|(gfid, _)| gfid).collect(), healed_at }
    }

    /// Stops GlusterFS's signer and scrubber once no brick of GlusterFS needs them.
    fn retire_original_daemons(&self, pool: &Pool) {
        let running = ["bitd", "scrub"].into_iter().filter_map(|name| {
            find_process(
                &self.local.settings.run.join(format!("{name}/{name}.pid")),
                &format!("gluster/{name}"),
            )
        });
        let is_taken_over = |volume: &Volume| {
            self.local.bricks(volume).all(|brick| {
                self.processes
                    .brick(&volume.name, brick)
                    .is_some_and(|it| it.implementation == Implementation::Lockstep)
            })
        };
        for (pid, _) in running {
            if !pool.is_handed_back && !pool.peers.is_empty() && scrubbed(pool).all(is_taken_over) {
                terminate(pid);
            }
        }
    }
}

fn scrubbed(pool: &Pool) -> impl Iterator<Item = &Volume> {
    pool.volumes.iter().filter(|volume| volume.state == VolumeState::Started && volume.has_bitrot())
}

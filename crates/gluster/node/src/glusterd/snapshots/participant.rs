//! This server's part in the snapshot commands of any server.

use std::collections::HashSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use gluster_api::snapshot::{Snapshot, SnapshotBrickStatus};
use gluster_api::{Brick, Implementation, Refusal, Volume};
use gluster_engine::pool::{BrickCondition, Pool, UnusedBricks};
use gluster_format::snapshot::{BrickReply, BrickRequest, BrickStep};
use serde::{Deserialize, Serialize};
use threads::{Condvar, Instant, Mutex};
use uuid::Uuid;

use super::examination::{self, Finding};
use super::serving::SnapshotServing;
use super::{copies, disk_sharing, lvm, reflinks};
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::processes::Processes;
use crate::glusterd::watchers::Watchers;
use crate::glusterd::{brick_ops, parallel};

/// How long to wait for this server to apply a change that the coordinator has applied.
const LAG_MAX: Duration = Duration::from_secs(5);
const LAG_POLL: Duration = Duration::from_millis(10);

/// A mount that has not paused by then is passed over. Its synced writes are in the snapshot all the same.
const MOUNT_PATIENCE: Duration = Duration::from_millis(400);

/// How long one request examines files, which must be well within the time that the coordinator waits.
const EXAMINATION_SLICE: Duration = Duration::from_secs(2);

/// Where a server's examination of a snapshot continues.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Cursor {
    /// The brick's position in the snapshot.
    position: usize,
    gfid_prefix: u16,
}

/// `source` is the id of the volume that is copied, and `id` that of the copy.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SnapshotRequest {
    /// Asks how this server's bricks can be copied.
    Plan { source: Uuid, id: Uuid },
    /// Does all that need not be done while writers wait.
    Prepare { source: Uuid, id: Uuid },
    /// Pauses the mounts for at most `limit`, or lets them continue.
    PauseMounts { volume: String, limit: Option<Duration> },
    /// Executes a step on each of this server's bricks, by their positions in the volume.
    Step { source: Uuid, id: Uuid, steps: Vec<(usize, CopyStep)> },
    /// Asks whether this server is still running the command that makes the copy.
    IsCoordinating { id: Uuid },
    /// Returns once this server has acted on the given version of a snapshot, with the state of its bricks.
    Status { name: String, version: u32 },
    /// Examines this server's bricks of the snapshot with this id, for a while. Needs protocol 1.
    Examine { id: Uuid, from: Cursor },
    /// Asks for the path of an empty brick beside each of this server's bricks of a volume. Needs protocol 1.
    FindPlaces { source: Uuid, version: u32, id: Uuid },
    /// Asks which bricks of a volume's snapshots share a disk with its brick `path`. Needs protocol 1.
    FindBeside { volume: String, path: String },
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CopyStep {
    OnBrick(BrickStep),
    /// Fixes the copy's contents.
    Cut,
    /// Completes the copy once its contents are there. A clone has a pair of old and new brick ids for each brick.
    Complete {
        renamed_ids: Vec<(String, String)>,
    },
}

/// The ways in which one brick can be copied.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct BrickPlan {
    pub position: usize,
    pub is_running: bool,
    pub on_lvm: Option<Brick>,
    /// The error is the reason against it.
    pub with_reflinks: Result<Brick, String>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SnapshotReply {
    Done,
    Plans(Vec<BrickPlan>),
    /// In the order of the steps.
    Steps(Vec<BrickReply>),
    Status(Vec<SnapshotBrickStatus>),
    /// The bricks that have been examined to their ends, by their positions.
    Examined {
        found: Vec<(usize, BrickCondition)>,
        next: Option<Cursor>,
    },
    /// In the order of this server's bricks.
    Places(Vec<Option<String>>),
    /// The name of each snapshot, with the positions of those bricks.
    Beside(Vec<(String, Vec<usize>)>),
}

/// A volume or an activated snapshot that is copied.
struct Source {
    volume: Volume,
    processes: Processes,
}

impl Source {
    fn socket(&self, brick: &Brick) -> PathBuf {
        self.processes.brick_socket(&self.volume.name, brick)
    }
}

pub struct Participant {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    watchers: Arc<Watchers>,
    serving: Arc<SnapshotServing>,
    /// The copies that this server coordinates.
    coordinated: Mutex<HashSet<Uuid>>,
    creations: Creations,
}

/// Counts the running steps that may create something, so that a removal that follows misses nothing.
#[derive(Default)]
struct Creations {
    running: Mutex<usize>,
    ended: Condvar,
}

/// Counts as a running step until it is dropped.
struct Creation<'a>(&'a Creations);

impl Creations {
    fn begin(&self) -> Creation<'_> {
        *self.running.lock() += 1;
        Creation(self)
    }

    fn await_none(&self) {
        drop(self.ended.wait_while(self.running.lock(), |running| *running > 0));
    }
}

impl Drop for Creation<'_> {
    fn drop(&mut self) {
        *self.0.running.lock() -= 1;
        self.0.ended.notify_all();
    }
}

/// Tells the other servers that a copy is still being made, until it is dropped.
pub struct Coordination<'a>(&'a Participant, Uuid);

impl Drop for Coordination<'_> {
    fn drop(&mut self) {
        self.0.coordinated.lock().remove(&self.1);
    }
}

impl Participant {
    pub fn new(
        local: Arc<LocalServer>,
        processes: Arc<Processes>,
        watchers: Arc<Watchers>,
        serving: Arc<SnapshotServing>,
    ) -> Self {
        Self {
            local,
            processes,
            watchers,
            serving,
            coordinated: Mutex::default(),
            creations: Creations::default(),
        }
    }

    pub(super) fn coordinate(&self, id: Uuid) -> Coordination<'_> {
        self.coordinated.lock().insert(id);
        Coordination(self, id)
    }

    pub fn handle(self: &Arc<Self>, request: SnapshotRequest) -> Result<SnapshotReply, Refusal> {
        self.execute(request).map_err(|error| Refusal(format!("{error:#}")))
    }

    fn execute(self: &Arc<Self>, request: SnapshotRequest) -> anyhow::Result<SnapshotReply> {
        match request {
            SnapshotRequest::Plan { source, id } => {
                return Ok(SnapshotReply::Plans(self.plan(&self.source(source)?, id)));
            }
            SnapshotRequest::Prepare { source, id } => self.prepare(&self.source(source)?, id)?,
            SnapshotRequest::PauseMounts { volume, limit } => {
                self.watchers.pause_briefly(&volume, limit, MOUNT_PATIENCE)
            }
            SnapshotRequest::Step { source, id, steps } => {
                return Ok(SnapshotReply::Steps(self.run_steps(self.source(source)?, id, steps)));
            }
            SnapshotRequest::IsCoordinating { id } => {
                anyhow::ensure!(self.coordinated.lock().contains(&id), "no")
            }
            SnapshotRequest::Status { name, version } => {
                let snapshot = self.await_pool(|pool| {
                    pool.snapshot(&name).ok().filter(|it| it.volume.version >= version).cloned()
                })?;
                self.local.configuration.wait_until_reconciled();
                return Ok(SnapshotReply::Status(self.serving.status(&snapshot)));
            }
            SnapshotRequest::Examine { id, from } => {
                let snapshot =
                    self.await_pool(|pool| pool.snapshots.iter().find(|it| it.id == id).cloned())?;
                return Ok(self.examine(&snapshot, from));
            }
            SnapshotRequest::FindBeside { volume, path } => {
                return Ok(SnapshotReply::Beside(disk_sharing::find_local(&self.local, &volume, &path)));
            }
            SnapshotRequest::FindPlaces { source, version, id } => {
                let volume = self.await_pool(|pool| {
                    pool.volumes.iter().find(|it| it.id == source && it.version >= version).cloned()
                })?;
                let place = |(position, brick)| {
                    let name = format!("restored-{:08x}-{position}", id.as_fields().0);
                    copies::place_beside(&volume, brick, &name)
                };
                return Ok(SnapshotReply::Places(self.own_bricks(&volume).map(place).collect()));
            }
        }
        Ok(SnapshotReply::Done)
    }

    fn examine(&self, snapshot: &Snapshot, from: Cursor) -> SnapshotReply {
        let deadline = Instant::now() + EXAMINATION_SLICE;
        let mut found = Vec::new();
        for (position, brick) in self.own_bricks(&snapshot.volume).filter(|(at, _)| *at >= from.position) {
            let first = if position == from.position { from.gfid_prefix } else { 0 };
            let finding = match lvm::mount(brick) {
                Ok(()) => examination::examine(snapshot, brick, first, || Instant::now() < deadline),
                Err(error) => Finding::Complete(BrickCondition::Lost(format!("{error:#}"))),
            };
            match finding {
                Finding::Complete(condition) => found.push((position, condition)),
                Finding::Paused(gfid_prefix) => {
                    return SnapshotReply::Examined { found, next: Some(Cursor { position, gfid_prefix }) };
                }
            }
            if Instant::now() > deadline {
                let next = Some(Cursor { position: position + 1, gfid_prefix: 0 });
                return SnapshotReply::Examined { found, next };
            }
        }
        SnapshotReply::Examined { found, next: None }
    }

    fn await_pool<T>(&self, find: impl Fn(&Pool) -> Option<T>) -> anyhow::Result<T> {
        let deadline = Instant::now() + LAG_MAX;
        loop {
            match find(&self.local.pool()) {
                Some(found) => return Ok(found),
                None if Instant::now() > deadline => {
                    bail!("this server's configuration is behind, or has changed")
                }
                None => threads::sleep(LAG_POLL),
            }
        }
    }

    fn source(&self, id: Uuid) -> anyhow::Result<Source> {
        self.await_pool(|pool| {
            let of_snapshot = pool.snapshots.iter().find(|snapshot| snapshot.volume.id == id);
            Some(match of_snapshot {
                Some(snapshot) => {
                    Source { volume: snapshot.volume.clone(), processes: self.serving.processes(snapshot) }
                }
                None => Source {
                    volume: pool.volumes.iter().find(|volume| volume.id == id)?.clone(),
                    processes: Processes::clone(&self.processes),
                },
            })
        })
    }

    /// The bricks of a copy that is being made, in the order of the source's.
    fn copies(&self, id: Uuid) -> anyhow::Result<Vec<Brick>> {
        let found =
            self.await_pool(|pool| pool.unused_bricks.iter().find(|unused| unused.id == id).cloned())?;
        found.making.map(|_| found.bricks).context("the copy has been given up")
    }

    fn own_bricks<'a>(&self, volume: &'a Volume) -> impl Iterator<Item = (usize, &'a Brick)> {
        volume.bricks.iter().enumerate().filter(|(_, brick)| brick.server == self.local.id)
    }

    fn plan(&self, source: &Source, id: Uuid) -> Vec<BrickPlan> {
        let id = id.simple();
        let run = &self.local.settings.run;
        let run = std::fs::canonicalize(run).unwrap_or_else(|_| run.clone());
        let plan = |(position, brick): (usize, &Brick)| {
            let running = source.processes.brick(&source.volume.name, brick);
            let on_lvm = lvm::plan(Path::new(&brick.path), &format!("{id}_{position}")).map(|copy| {
                let point = run.join(format!("snaps/{id}/brick{}", position + 1));
                let path = format!("{}{}", point.display(), copy.mount_directory.trim_end_matches('/'));
                Brick { path, logical_volume: Some(Box::new(copy)), ..brick.clone() }
            });
            let with_reflinks =
                reflinks::plan(&*self.local.host, Path::new(&brick.path), &format!("{id}_{position}")).map(
                    |path| Brick { path: path.display().to_string(), logical_volume: None, ..brick.clone() },
                );
            let is_foreign =
                running.is_some_and(|running| running.implementation == Implementation::GlusterFs);
            let foreign =
                || Err(format!("it runs GlusterFS's program; `gluster adopt {brick}` changes that"));
            BrickPlan {
                position,
                is_running: running.is_some(),
                on_lvm: on_lvm.filter(|_| !is_foreign),
                with_reflinks: if is_foreign { foreign() } else { with_reflinks },
            }
        };
        self.own_bricks(&source.volume).map(plan).collect()
    }

    fn prepare(&self, source: &Source, id: Uuid) -> anyhow::Result<()> {
        let _creation = self.creations.begin();
        for (brick, copy) in
            source.volume.bricks.iter().zip(self.copies(id)?).filter(|(it, _)| it.server == self.local.id)
        {
            // An empty brick stands in for one that is lost.
            if !copy.is_copy() {
                continue;
            }
            if copy.is_reflink_copy() {
                reflinks::create(Path::new(&copy.path), Path::new(&brick.path))
                    .with_context(|| copy.path.clone())?;
            }
            // Both kinds of copy wait for dirty pages to be written.
            rustix::fs::syncfs(File::open(&brick.path)?).with_context(|| brick.path.clone())?;
        }
        Ok(())
    }

    fn run_steps(
        self: &Arc<Self>,
        source: Source,
        id: Uuid,
        steps: Vec<(usize, CopyStep)>,
    ) -> Vec<BrickReply> {
        let participant = Arc::clone(self);
        parallel::map(steps, move |(position, step)| {
            let outcome = participant.run_step(&source, id, position, step);
            outcome.unwrap_or_else(|error| BrickReply::Failed(format!("{error:#}")))
        })
    }

    fn run_step(
        &self,
        source: &Source,
        id: Uuid,
        position: usize,
        step: CopyStep,
    ) -> anyhow::Result<BrickReply> {
        let brick = self.own_bricks(&source.volume).find(|(own, _)| *own == position);
        let brick = brick.context("the volume's bricks have changed")?.1;
        let send = |step| {
            anyhow::Ok(brick_ops::snapshot(
                &*self.local.host,
                &source.socket(brick),
                &brick.path,
                &BrickRequest { id, step },
            )?)
        };
        let renamed_ids = match step {
            CopyStep::OnBrick(step) => return send(step),
            CopyStep::Cut => None,
            CopyStep::Complete { renamed_ids } => Some(renamed_ids),
        };
        let _creation = self.creations.begin();
        let copy = self.copies(id)?.into_iter().nth(position).context("the volume's bricks have changed")?;
        match (&renamed_ids, &copy.logical_volume) {
            (None, None) => return send(BrickStep::Capture { target: copy.path }),
            (None, Some(logical_volume)) => lvm::create(Path::new(&brick.path), logical_volume)?,
            (Some(_), Some(_)) => {}
            (Some(_), None) => match send(BrickStep::Progress)? {
                BrickReply::Done => {}
                unfinished => return Ok(unfinished),
            },
        }
        let Some(ids) = renamed_ids else { return Ok(BrickReply::Done) };
        copies::set_apart(&copy, id)?;
        if !ids.is_empty() {
            lvm::mount(&copy)?;
            copies::remove_stamp(Path::new(&copy.path))?;
            copies::rename_changelogs(Path::new(&copy.path), &ids)?;
        }
        Ok(BrickReply::Done)
    }

    /// Removes this server's bricks among `unused`, which no step may use any more.
    pub(super) fn remove(&self, unused: &UnusedBricks) -> anyhow::Result<()> {
        self.creations.await_none();
        let pool = self.local.pool();
        let volumes = pool.volumes.iter().chain(pool.snapshots.iter().map(|snapshot| &snapshot.volume));
        let in_use: Vec<&Brick> = volumes.flat_map(|volume| self.local.bricks(volume)).collect();
        let remove = |brick: &Brick| {
            // A volume that has lived on a logical volume can have left snapshots or other bricks there.
            let extent = brick.mount_point().unwrap_or(&brick.path);
            match in_use.iter().find(|other| Path::new(&other.path).starts_with(extent)) {
                Some(other) => {
                    tracing::info!("{extent} stays, because it holds the brick {other}");
                    Ok(())
                }
                None => copies::remove(brick),
            }
        };
        let own = unused.bricks.iter().filter(|brick| brick.server == self.local.id);
        own.map(|brick| remove(brick).with_context(|| format!("brick {brick}"))).fold(Ok(()), Result::and)
    }
}

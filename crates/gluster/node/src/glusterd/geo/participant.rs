//! This server's part in the geo-replication of any server: its bricks' records, its keys and its sessions' progress.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use gluster_api::geo::{Progress, Session, SessionOrigin};
use gluster_api::{Brick, Implementation, Refusal, Volume};
use gluster_engine::pool::Pool;
use gluster_geo::{BrickPage, BrickStamp, Pages, Place, Source, Stamps, page_bytes};
use observe::text::printable;
use observe::{Subject, condition, metric};
use serde::{Deserialize, Serialize};
use threads::Mutex;
use uuid::Uuid;

use super::{keys, now_s};
use crate::glusterd::local_server::LocalServer;
use crate::glusterd::processes::Processes;
use crate::glusterd::replicas::heal_index;
use crate::glusterd::{brick_path, store_files};

/// A greater lag is a warning.
const LAG_MAX_S: u64 = 300;

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum GeoRequest {
    /// The places are given with the paths of their bricks.
    Read {
        session: Uuid,
        places: Vec<(String, Place)>,
    },
    Progress {
        session: Uuid,
    },
    /// What the bricks of a secondary say about it.
    Stamps {
        volume: String,
    },
    OwnKey,
    StoreKeys {
        file: String,
        keys: String,
    },
    AuthorizeKeys {
        user: String,
        keys: String,
        /// The volume to which the account is admitted.
        #[serde(default)]
        volume: Option<String>,
    },
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum GeoReply {
    Done,
    /// In the order of the places.
    Pages(Pages),
    /// Each with the position of its brick.
    Stamps(Vec<(usize, BrickStamp)>),
    /// `None` if the session does not run here.
    Progress(Option<Progress>),
    Key(String),
}

pub struct GeoParticipant {
    local: Arc<LocalServer>,
    processes: Arc<Processes>,
    /// Of the sessions that run on this server.
    progress: Mutex<HashMap<Uuid, Progress>>,
}

impl GeoParticipant {
    pub fn new(local: Arc<LocalServer>, processes: Arc<Processes>) -> Self {
        Self { local, processes, progress: Mutex::default() }
    }

    pub(super) fn publish(&self, session: Uuid, progress: Option<Progress>) {
        match progress {
            Some(progress) => self.progress.lock().insert(session, progress),
            None => self.progress.lock().remove(&session),
        };
    }

    pub fn handle(&self, request: GeoRequest) -> Result<GeoReply, Refusal> {
        self.execute(request).map_err(|error| Refusal(format!("{error:#}")))
    }

    fn execute(&self, request: GeoRequest) -> anyhow::Result<GeoReply> {
        let directory = &self.local.settings.directory;
        match request {
            GeoRequest::Read { session, places } => {
                let pool = self.local.pool();
                let session = pool
                    .sessions
                    .iter()
                    .find(|it| it.id == session)
                    .context("this server does not know the session yet")?;
                let read = |(path, place): (String, Place)| {
                    self.read(&pool, session, &path, place).map_err(|error| format!("{error:#}"))
                };
                return Ok(GeoReply::Pages(places.into_iter().map(read).collect()));
            }
            GeoRequest::Progress { session } => {
                return Ok(GeoReply::Progress(self.progress.lock().get(&session).cloned()));
            }
            GeoRequest::Stamps { volume } => {
                return Ok(GeoReply::Stamps(self.stamps(self.local.pool().volume(&volume)?)));
            }
            GeoRequest::OwnKey => return keys::own_key(directory).map(GeoReply::Key),
            GeoRequest::StoreKeys { file, keys } => {
                let path = keys::path(directory, &file)?;
                std::fs::create_dir_all(directory.join(super::DIRECTORY))?;
                store_files::write_if_changed(&path, &keys)?;
            }
            GeoRequest::AuthorizeKeys { user, keys, volume } => {
                keys::authorize(&self.local.settings, &user, &keys, volume.as_deref())?;
            }
        }
        Ok(GeoReply::Done)
    }

    /// Omits the bricks whose disks are not mounted or cannot be read.
    fn stamps(&self, volume: &Volume) -> Vec<(usize, BrickStamp)> {
        let bricks = volume.bricks.iter().enumerate();
        bricks
            .filter(|(_, brick)| {
                // A restored brick has its snapshot's id until the volume starts.
                brick.server == self.local.id
                    && (brick.is_copy() || brick_path::is_marked(&brick.path, volume.id))
            })
            .filter_map(|(position, brick)| {
                Some((position, BrickStamp::of_directory(Path::new(&brick.path)).ok()?))
            })
            .collect()
    }

    /// Adds to a secondary's report what this server's bricks say about it.
    fn describe_copy(&self, subject: &mut Subject, volume: &Volume) {
        let stamps = Stamps::new(&[self.stamps(volume).into_iter().map(|(_, stamp)| stamp).collect()]);
        let Some(stamp) = stamps.newest().filter(|stamp| !stamp.is_released) else { return };
        subject.set("geo_replication_primary", printable(&stamp.primary.name));
        let time =
            stamp.complete_s.and_then(|seconds| jiff::Timestamp::from_second(seconds.try_into().ok()?).ok());
        subject.set(
            "geo_replication_complete_up_to",
            time.map_or("unknown".to_owned(), |time| time.to_string()),
        );
    }

    fn implementation(&self, volume: &Volume, brick: &Brick) -> Option<Implementation> {
        self.processes.brick(&volume.name, brick).map(|running| running.implementation)
    }

    fn source<'a>(
        session: &Session,
        volume: &Volume,
        brick: &'a Brick,
        running: Option<Implementation>,
    ) -> Source<'a> {
        Source {
            brick: Path::new(&brick.path),
            session: session.id,
            volumes: [volume.id, session.secondary_id],
            is_taken_over: session.origin == SessionOrigin::TakenOver,
            runs_glusterfs: running == Some(Implementation::GlusterFs),
            page_bytes: page_bytes(volume.bricks.iter().filter(|other| other.server == brick.server).count()),
        }
    }

    fn read(&self, pool: &Pool, session: &Session, path: &str, place: Place) -> anyhow::Result<BrickPage> {
        let volume = pool.volume(&session.primary)?;
        let brick = self.local.brick(volume, path)?;
        ensure!(brick_path::is_marked(path, volume.id), "its disk is not mounted");
        let running = self.implementation(volume, brick);
        let source = Self::source(session, volume, brick, running);
        let sessions: Vec<Uuid> = pool.sessions_of(&volume.name).map(|session| session.id).collect();
        let cursor = place.cursor.filter(|cursor| source.may_have(cursor));
        // An older cursor is safe, so a full disk need not stop the session.
        if let Some(Err(error)) =
            cursor.as_ref().filter(|_| place.is_to_be_stored).map(|it| source.confirm(it, &sessions))
        {
            tracing::debug!("brick {brick}: cannot store the cursor of geo-replication: {error}");
        }
        let page = source.read(cursor, now_s())?;
        ensure!(
            page.has_journal || running != Some(Implementation::Lockstep),
            "it keeps no journal: its disk is full, or it runs an earlier release"
        );
        let has_pending_heals = !heal_index(Path::new(path)).is_ok_and(|mut inodes| inodes.next().is_none());
        Ok(BrickPage { page, is_running: running.is_some(), has_pending_heals })
    }

    /// GlusterFS's geo-replication reads only the changelogs of its own bricks.
    pub fn check_for_hand_back(&self) -> Result<(), Refusal> {
        let pool = self.local.pool();
        for session in &pool.sessions {
            let volume = pool.volume(&session.primary)?;
            for brick in self.local.bricks(volume) {
                let running = self.implementation(volume, brick);
                if running == Some(Implementation::Lockstep) {
                    return Refusal::new(format!(
                        "Volume {} has a geo-replication session: run 'gluster hand-back {brick}' first",
                        volume.name
                    ));
                }
                if !Self::source(session, volume, brick, running).is_ready_for_glusterfs() {
                    return Refusal::new(format!(
                        "{} lacks changes of brick {brick} that GlusterFS would not find: let the session catch up, or delete it",
                        session.secondary
                    ));
                }
            }
        }
        Ok(())
    }

    /// Adds the volume's sessions to its report. Only the server that runs one knows its progress.
    pub fn describe(&self, subject: &mut Subject, pool: &Pool, volume: &str) {
        if let Ok(volume) = pool.volume(volume) {
            self.describe_copy(subject, volume);
        }
        for session in pool.sessions_of(volume) {
            for key in session.unknown_settings().map(printable) {
                let reason = format!(
                    "{key}: the session to {} does not know this setting, and only keeps it",
                    session.secondary
                );
                subject.raise_for(&condition::SETTING_UNSUPPORTED, &key, reason);
            }
            let Some(progress) = self.progress.lock().get(&session.id).cloned() else { continue };
            let name = session.secondary.to_string();
            let lag_s = now_s().saturating_sub(progress.behind_since_s);
            let labels = [("secondary", name.as_str())];
            subject.set(&format!("geo_replication.{name}"), format!("{lag_s} s behind"));
            subject.measure_with(&metric::GEO_LAG, &labels, lag_s);
            subject.measure_with(&metric::GEO_BACKLOG, &labels, progress.backlog_bytes);
            subject.measure_with(&metric::GEO_FAILURES, &labels, progress.failures);
            if let Some(why) = progress.fault.or(progress.failure) {
                subject.raise_for(
                    &condition::VOLUME_GEO_FAULTY,
                    &name,
                    format!("{name} is {lag_s} s behind: {why}"),
                );
            } else if lag_s > LAG_MAX_S {
                subject.raise_for(
                    &condition::VOLUME_GEO_LAGGING,
                    &name,
                    format!("{name} is {lag_s} s behind"),
                );
            }
        }
    }
}

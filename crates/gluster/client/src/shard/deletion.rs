//! Deletes in the background the shards of removed files, and those that a truncation has left.
//!
//! A client creates a marker before it removes a name, and holds the marker's ENTRYLK until the removal has
//! ended. Any client may then take that lock and act on the marker, so the work of a dead client is finished.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use gluster_format::rpc::Caller;
use gluster_format::shard::FILE_SIZE;
use gluster_format::{Gfid, ROOT};
use gluster_sets::errno::{ensure, optional};
use gluster_sets::inode::{FILE, Inode, RequestedXattrs};
use gluster_sets::keys::internal_xdata;
use gluster_sets::shard_names::{BLOCK_SIZE_MIN, MARKER_DIRECTORY, SHARD_DIRECTORY};
use uuid::Uuid;

use super::Sharding;
use super::file::SizeLock;
use super::format::{Damage, FILE_SIZE_MAX, Geometry, marker_name, shard_name};
use super::state::FileState;
use crate::volume::{Expected, Presence};
use crate::{Errno, Result};

/// The first pause before markers that had to be kept are examined again. It doubles each time.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause between two searches for markers, as upstream's.
const SCAN_INTERVAL: Duration = Duration::from_secs(600);
/// The most markers that one search collects, and the most removals that are remembered.
const BATCH_MAX: usize = 65_536;

/// What this client knows about a file's shards, whether or not a marker could be stored.
#[derive(Clone, Copy)]
struct Removal {
    /// The directory from which a name was removed, if the bricks have acknowledged that.
    parent: Option<Gfid>,
    geometry: Geometry,
    /// The transport's epoch in which the shards were deleted while a brick was disconnected.
    swept_in: Option<u64>,
}

/// What has become of a marker.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Outcome {
    Done,
    Postponed,
    /// The file has a name, so its size decides which shards it keeps.
    NeedsSize,
}

/// A marked file that has a name.
#[derive(Clone, Copy)]
enum Survivor<'a> {
    Locked(&'a SizeLock<'a>),
    /// Its size is unknown, so it keeps all shards, and the marker that leads to them.
    Damaged,
}

/// The state of the background task.
#[derive(Default)]
pub(super) struct Deleter {
    is_started: bool,
    is_paused: bool,
    wake: Option<oneshot::Sender<()>>,
    removals: BTreeMap<Gfid, Removal>,
}

impl Sharding {
    pub(super) fn start_deleter(self: &Arc<Self>) {
        if !std::mem::replace(&mut self.deleter.lock().is_started, true) {
            let layer = Arc::downgrade(self);
            self.spawner.spawn(|| delete_until_dropped(layer));
        }
    }

    pub(super) fn wake_deleter(self: &Arc<Self>) {
        self.start_deleter();
        // Dropping the sender completes the receiver.
        drop(self.deleter.lock().wake.take());
    }

    /// Waits until the background task has stopped. During a change of bricks it would blame one that is leaving, and
    /// nothing could heal that.
    pub async fn pause_deleter(&self) {
        self.deleter.lock().is_paused = true;
        drop(self.deleting.lock().await);
    }

    pub fn resume_deleter(&self) {
        let deleter = &mut self.deleter.lock();
        if std::mem::take(&mut deleter.is_paused) {
            deleter.wake = None;
        }
    }

    /// Fails with EAGAIN while the background task is to stop.
    pub(super) fn check_unpaused(&self) -> Result<()> {
        ensure(!self.deleter.lock().is_paused, Errno::AGAIN)
    }

    /// Has the background task examine the shards of `geometry`, even if the file has no marker.
    fn remember(&self, file: Gfid, geometry: Geometry, parent: Option<Gfid>) {
        let removals = &mut self.deleter.lock().removals;
        if removals.len() < BATCH_MAX {
            let known = removals.entry(file).or_insert(Removal { parent, geometry, swept_in: None });
            let geometry = std::cmp::max_by_key(known.geometry, geometry, |it| it.shards().end);
            *known = Removal { parent: parent.or(known.parent), geometry, swept_in: None };
        }
    }

    /// Runs `removal`, which removes a name of `file` from `parent`, after creating a marker.
    pub(super) async fn remove_with_marker(
        self: &Arc<Self>,
        file: &Inode,
        geometry: Geometry,
        parent: Gfid,
        removal: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let removed = self.with_marker(file, geometry, removal).await;
        if removed.is_ok() {
            self.remember(file.gfid, geometry, Some(parent));
        }
        self.wake_deleter();
        removed
    }

    /// Creates or updates the marker of a file whose name or size may not lead to all the shards of `geometry`.
    pub(super) async fn mark(self: &Arc<Self>, file: &Inode, geometry: Geometry) -> Result<()> {
        self.with_marker(file, geometry, async { Ok(()) }).await
    }

    /// Has the shards of `geometry` examined after the size lock was lost. A removal or truncation may then have
    /// missed a shard that another client was creating.
    pub(super) async fn mark_after_lost_lock(self: &Arc<Self>, file: &Inode, geometry: Geometry) {
        if Box::pin(self.mark(file, geometry)).await.is_err() {
            self.remember(file.gfid, geometry, None);
        }
        self.wake_deleter();
    }

    /// Creates a marker, and runs `work` while it is locked. On a full volume the file is only remembered, since
    /// removing files is the remedy.
    async fn with_marker(
        &self,
        file: &Inode,
        geometry: Geometry,
        work: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        FileState::of(file).note_marker();
        let directory = match self.directory(MARKER_DIRECTORY, true).await {
            Err(Errno::NOSPC) => {
                self.remember(file.gfid, geometry, None);
                return work.await;
            }
            found => found?.ok_or(Errno::IO)?,
        };
        let name = marker_name(file.gfid);
        let work = async {
            match self.check_directories(self.write_marker(&directory, &name, geometry).await) {
                Ok(()) => work.await,
                Err(Errno::NOSPC) => {
                    self.remember(file.gfid, geometry, None);
                    work.await
                }
                Err(Errno::NOENT | Errno::STALE | Errno::EXIST) => Err(Errno::AGAIN),
                Err(errno) => Err(errno),
            }
        };
        let marker = (directory.gfid, name.as_bytes());
        let done = self.volume.namespace().with_entry_lock(&self.options.domain, marker, work).await;
        self.check_directories(done)
    }

    async fn write_marker(&self, directory: &Inode, name: &str, geometry: Geometry) -> Result<()> {
        let root = &Caller::default();
        let name = name.as_bytes();
        let geometry = Geometry::new(geometry.block_size, geometry.size);
        let Some((marker, _)) = optional(self.volume.lookup(root, directory, name).await)? else {
            // As an internal operation it may use the space that `storage.reserve` keeps free.
            let mut xdata = geometry.xdata();
            xdata.pairs.extend(internal_xdata().pairs);
            return self.volume.mknod(root, directory, name, 0, (FILE, 0), &xdata).await.map(drop);
        };
        let seen = self.volume.inspect_file(&marker).await?;
        let update = |xattrs: &RequestedXattrs| {
            let old = self.decode(xattrs).ok().flatten().map_or(0, |old| old.size);
            Ok(Geometry { size: geometry.size.max(old), ..geometry }.counters())
        };
        self.volume.update_counters((&marker, &seen), FILE_SIZE, update).await.map(drop)
    }

    /// Acts on all markers and remembered removals. Returns whether none is left.
    async fn delete_all(self: &Arc<Self>) -> Result<bool> {
        let _deleting = self.deleting.lock().await;
        self.check_unpaused()?;
        let mut files: BTreeSet<Gfid> = self.deleter.lock().removals.keys().copied().collect();
        let directory = self.directory(MARKER_DIRECTORY, false).await?;
        let mut is_done = true;
        if let Some(directory) = &directory {
            let take = |name: &[u8]| match Uuid::try_parse_ascii(name) {
                Ok(file) if files.len() < BATCH_MAX => drop(files.insert(file.into_bytes())),
                Ok(_) => is_done = false,
                Err(_) => report_damaged_marker(&name.escape_ascii().to_string()),
            };
            is_done &= self.volume.list_every_copy(directory.gfid, take).await.is_ok();
        }
        for file in files {
            self.check_unpaused()?;
            let swept_in = self.deleter.lock().removals.get(&file).and_then(|it| it.swept_in);
            if swept_in == Some(self.volume.transport().epoch()) {
                is_done = false;
                continue;
            }
            let mut outcome = self.delete_locked(file, directory.as_deref(), None).await;
            if outcome == Ok(Outcome::NeedsSize) {
                outcome = Box::pin(self.delete_beyond_size(file, directory.as_deref())).await;
            }
            is_done &= self.check_directories(outcome) == Ok(Outcome::Done);
        }
        Ok(is_done)
    }

    /// Acts on the marker of a file that has a name. The size lock precedes the marker's, as in a removal.
    async fn delete_beyond_size(self: &Arc<Self>, file: Gfid, directory: Option<&Inode>) -> Result<Outcome> {
        let inode = self.volume.find_file(file).await?;
        let Some(sharded) = self.intact_file(&inode).await? else {
            return self.delete_locked(file, directory, Some(Survivor::Damaged)).await;
        };
        let mut locked = sharded.lock().await?;
        if locked.base.geometry.agreed_size != locked.base.geometry.size {
            // No changelog may record the difference. If it stays, so does the marker.
            let _ = sharded.store_size(&mut locked.base, |size| size).await;
        }
        let outcome = self.delete_locked(file, directory, Some(Survivor::Locked(&locked))).await;
        sharded.unlock(locked, Ok(())).await?;
        outcome
    }

    async fn delete_locked(
        &self,
        file: Gfid,
        directory: Option<&Inode>,
        survivor: Option<Survivor<'_>>,
    ) -> Result<Outcome> {
        let name = marker_name(file);
        let delete = Box::pin(self.delete(file, directory, survivor));
        let Some(directory) = directory else { return delete.await };
        let marker = (directory.gfid, name.as_bytes());
        self.volume.namespace().with_entry_lock(&self.options.domain, marker, delete).await
    }

    /// What the bricks have of a file, once the handles that interrupted unlinks have left are gone.
    async fn presence_after_cleanup(&self, file: Gfid) -> Result<Presence> {
        let name = shard_name(file, 0);
        let presence = self.volume.presence(file).await?;
        if !matches!(presence, Presence::Absent | Presence::Unseen)
            && let Some(directory) = self.directory(SHARD_DIRECTORY, false).await?
            && self.volume.remove_orphaned_handles(file, directory.gfid, name.as_bytes()).await?
        {
            return self.volume.presence(file).await;
        }
        Ok(presence)
    }

    /// Deletes the shards that `file` no longer has, and its marker in `directory` unless that is still needed.
    async fn delete(
        &self,
        file: Gfid,
        directory: Option<&Inode>,
        survivor: Option<Survivor<'_>>,
    ) -> Result<Outcome> {
        let root = &Caller::default();
        let name = marker_name(file);
        let removal = self.deleter.lock().removals.get(&file).copied();
        let mut geometry = removal.map(|removal| removal.geometry);
        if let Some(directory) = directory
            && let Some((marker, _)) =
                optional(self.volume.lookup_strictly(root, directory, name.as_bytes()).await)?
        {
            let marked = match self.decode(&marker.requested_xattrs()) {
                Ok(Some(marked)) => marked,
                // Self-heal creates a marker before it copies the xattrs. An interrupted removal can leave only that
                // copy, which stands for any shard.
                Ok(None) | Err(Damage::Missing(_)) => Geometry::new(BLOCK_SIZE_MIN, FILE_SIZE_MAX),
                Err(Damage::Invalid(_)) => {
                    report_damaged_marker(&name);
                    return Ok(Outcome::Done);
                }
            };
            geometry = geometry.into_iter().chain([marked]).max_by_key(|geometry| geometry.shards().end);
        } else if let (Some(directory), Some(Removal { parent: None, geometry, .. })) = (directory, removal) {
            // The marker could not be stored earlier. If it still cannot, only this client knows of the file.
            let _ = Box::pin(self.write_marker(directory, &name, geometry)).await;
        }
        let Some(geometry) = geometry else { return Ok(Outcome::Done) };
        let parent = removal.and_then(|removal| removal.parent);
        // Self-heal may bring a file back from a disconnected brick, unless its removal was acknowledged.
        let is_gone = |presence: Presence| {
            presence == Presence::Absent || presence == Presence::Unseen && parent.is_some()
        };
        let epoch = self.volume.transport().epoch();
        match self.presence_after_cleanup(file).await? {
            presence @ (Presence::Linked | Presence::Partial) => match survivor {
                None => return Ok(Outcome::NeedsSize),
                Some(Survivor::Damaged) => return Ok(Outcome::Postponed),
                Some(Survivor::Locked(locked)) => {
                    let beyond = locked.base.geometry.shards().end..geometry.shards().end;
                    self.volume.check_file_lock(&locked.lock)?;
                    let removed = self.remove_healed_shards(file, beyond, &locked.lock).await?;

                    // Self-heal may yet choose the smaller size that some replica records.
                    let is_final = locked.base.geometry.agreed_size == locked.base.geometry.size;
                    // The marker of a half-removed file leads to its remaining shards.
                    if !is_final || !removed.kept.is_empty() || presence == Presence::Partial {
                        return Ok(Outcome::Postponed);
                    }
                }
            },
            presence if is_gone(presence) => {
                // A power failure must not bring the file back without its shards.
                let changed = parent.or(directory.map(|it| it.gfid)).unwrap_or(ROOT);
                self.volume.flush_directory(changed).await?;
                // The first search can have missed a file that migrated between two replies.
                if !is_gone(self.volume.presence(file).await?) {
                    return Ok(Outcome::Postponed);
                }
                self.remove_shards(file, geometry.shards()).await?;
                if !self.volume.health().has_had_all_bricks_since(epoch) {
                    self.deleter.lock().removals.entry(file).and_modify(|it| it.swept_in = Some(epoch));
                }
            }
            _ => return Ok(Outcome::Postponed),
        }
        // A disconnected brick may have a shard that an interrupted deletion took from the others.
        if !self.volume.health().has_had_all_bricks_since(epoch) {
            return Ok(Outcome::Postponed);
        }
        if let Some(directory) = directory {
            let removed = self.volume.unlink(root, directory, name.as_bytes(), Expected::Anything);
            optional(removed.await)?;
        }
        self.deleter.lock().removals.remove(&file);
        Ok(Outcome::Done)
    }
}

fn report_damaged_marker(name: &str) {
    let path = format!("{}/{name}", MARKER_DIRECTORY.path);
    tracing::error!(path, "a marker for deleting shards is damaged; no shard is deleted for it");
}

/// The background task. It ends when a graph switch has replaced the layer.
async fn delete_until_dropped(layer: Weak<Sharding>) {
    let mut pause = RETRY_PAUSE;
    while let Some(sharding) = layer.upgrade() {
        let (wake, woken): (oneshot::Sender<()>, oneshot::Receiver<()>) = oneshot::channel();
        sharding.deleter.lock().wake = Some(wake);
        if sharding.delete_all().await == Ok(true) {
            pause = SCAN_INTERVAL;
        }
        let timer = sharding.volume.transport().sleep(pause);
        drop(sharding);
        pause = match select(woken, timer).await {
            Either::Right(_) if pause < SCAN_INTERVAL => (2 * pause).min(SCAN_INTERVAL / 2),
            _ => RETRY_PAUSE,
        };
    }
}

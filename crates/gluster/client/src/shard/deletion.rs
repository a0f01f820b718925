//! Deletes the shards of removed files in the background.
//!
//! A client creates a marker before it removes a name, and holds the marker's ENTRYLK until the removal has
//! ended. Any client may then take that lock and act on the marker, so the work of a dead client is finished.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use gluster_format::dict::Dict;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};
use uuid::Uuid;

use super::format::{FILE_SIZE, Geometry, MARKER_DIRECTORY, SHARD_DIRECTORY, marker_name};
use super::state::FileState;
use super::{Sharding, locked};
use crate::Errno;
use crate::inode::{FILE, Inode};
use crate::replicate::RequestedXattrs;
use crate::volume::{Inspection, Presence, internal_xdata, optional};

/// The first pause before markers that had to be kept are examined again. It doubles each time.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause between two searches for markers, as upstream's.
const SCAN_INTERVAL: Duration = Duration::from_secs(600);
/// The most markers that one search collects, and the most removals that are remembered.
const BATCH_MAX: usize = 65_536;

/// A removal of a name that the bricks have acknowledged to this client.
#[derive(Clone, Copy)]
struct Removal {
    parent: Gfid,
    geometry: Geometry,
}

/// The state of the background task.
#[derive(Default)]
pub(super) struct Deleter {
    is_started: bool,
    wake: Option<oneshot::Sender<()>>,
    removals: BTreeMap<Gfid, Removal>,
}

impl Sharding {
    pub(super) fn start_deleter(self: &Arc<Self>) {
        if !std::mem::replace(&mut locked(&self.deleter).is_started, true) {
            let layer: Weak<Self> = Arc::downgrade(self);
            self.spawner.spawn(|| delete_until_dropped(layer));
        }
    }

    pub(super) fn wake_deleter(self: &Arc<Self>) {
        self.start_deleter();
        // Dropping the sender completes the receiver.
        drop(locked(&self.deleter).wake.take());
    }

    /// Runs `removal`, which removes a name of `file` from `parent`, after creating a marker.
    pub(super) async fn remove_with_marker(
        self: &Arc<Self>,
        file: &Inode,
        geometry: Geometry,
        parent: Gfid,
        removal: impl Future<Output = Result<(), Errno>>,
    ) -> Result<(), Errno> {
        let removed: Result<(), Errno> = self.with_marker(file, geometry, removal).await;
        if removed.is_ok() {
            let removals: &mut BTreeMap<Gfid, Removal> = &mut locked(&self.deleter).removals;
            if removals.len() < BATCH_MAX {
                removals.insert(file.gfid, Removal { parent, geometry });
            }
        }
        self.wake_deleter();
        removed
    }

    /// Creates or updates the marker of an open file that is unlinked, and is about to grow to `geometry`.
    pub(super) async fn mark_unlinked(
        self: &Arc<Self>,
        file: &Inode,
        geometry: Geometry,
    ) -> Result<(), Errno> {
        self.with_marker(file, geometry, async { Ok(()) }).await
    }

    /// Creates a marker, and runs `work` while it is locked. On a full volume `work` runs without one, since
    /// removing files is the remedy.
    async fn with_marker(
        &self,
        file: &Inode,
        geometry: Geometry,
        work: impl Future<Output = Result<(), Errno>>,
    ) -> Result<(), Errno> {
        FileState::of(file).note_marker();
        let directory: Arc<Inode> = match self.directory(MARKER_DIRECTORY, true).await {
            Err(Errno::NOSPC) => return work.await,
            found => found?.ok_or(Errno::IO)?,
        };
        let name: String = marker_name(file.gfid);
        let work = async {
            match self.check_directories(self.write_marker(&directory, &name, geometry).await) {
                Ok(()) | Err(Errno::NOSPC) => work.await,
                Err(Errno::NOENT | Errno::STALE) => Err(Errno::AGAIN),
                Err(errno) => Err(errno),
            }
        };
        let marker: (Gfid, &[u8]) = (directory.gfid, name.as_bytes());
        self.check_directories(self.volume.with_entry_lock(&self.options.domain, marker, work).await)
    }

    async fn write_marker(&self, directory: &Inode, name: &str, geometry: Geometry) -> Result<(), Errno> {
        let (root, name): (&Caller<'_>, &[u8]) = (&Caller::default(), name.as_bytes());
        let geometry: Geometry = Geometry::new(geometry.block_size, geometry.size);
        let Some((marker, _)) = optional(self.volume.lookup(root, directory, name).await)? else {
            // As an internal operation it may use the space that `storage.reserve` keeps free.
            let mut xdata: Dict<'static> = geometry.xdata();
            xdata.pairs.extend(internal_xdata().pairs);
            return self.volume.mknod_with(root, directory, name, 0, (FILE, 0), &xdata).await.map(drop);
        };
        let seen: Inspection = self.volume.inspect(&marker).await?;
        let update = |xattrs: &RequestedXattrs| {
            let old: u64 = self.decode(xattrs).ok().flatten().map_or(0, |old| old.size);
            Ok(Geometry { size: geometry.size.max(old), ..geometry }.counters())
        };
        self.volume.update_counters((&marker, &seen), FILE_SIZE, update).await.map(drop)
    }

    /// Acts on all markers and remembered removals. Returns whether none is left.
    async fn delete_all(&self) -> Result<bool, Errno> {
        let mut files: BTreeSet<Gfid> = locked(&self.deleter).removals.keys().copied().collect();
        let directory: Option<Arc<Inode>> = self.directory(MARKER_DIRECTORY, false).await?;
        let mut is_done: bool = true;
        if let Some(directory) = &directory {
            let take = |name: &[u8]| match Uuid::try_parse_ascii(name) {
                Ok(file) if files.len() < BATCH_MAX => drop(files.insert(file.into_bytes())),
                Ok(_) => is_done = false,
                Err(_) => report_damaged_marker(&name.escape_ascii().to_string()),
            };
            is_done &= self.list(Arc::clone(directory), take).await.is_ok();
        }
        for file in files {
            let name: String = marker_name(file);
            let delete = Box::pin(self.delete(file, directory.as_deref()));
            let deleted: Result<bool, Errno> = match &directory {
                Some(directory) => {
                    self.volume
                        .with_entry_lock(&self.options.domain, (directory.gfid, name.as_bytes()), delete)
                        .await
                }
                None => delete.await,
            };
            is_done &= self.check_directories(deleted) == Ok(true);
        }
        Ok(is_done)
    }

    /// Deletes the shards of `file` if it is gone, and its marker in `directory` unless that is still needed.
    /// Returns false if it is.
    async fn delete(&self, file: Gfid, directory: Option<&Inode>) -> Result<bool, Errno> {
        let (root, name): (&Caller<'_>, String) = (&Caller::default(), marker_name(file));
        let removal: Option<Removal> = locked(&self.deleter).removals.get(&file).copied();
        let mut geometry: Option<Geometry> = removal.map(|removal| removal.geometry);
        if let Some(directory) = directory
            && let Some((marker, _)) = optional(self.volume.lookup(root, directory, name.as_bytes()).await)?
        {
            let Ok(Some(marked)) = self.decode(&marker.requested_xattrs()) else {
                report_damaged_marker(&name);
                return Ok(true);
            };
            geometry = geometry.into_iter().chain([marked]).max_by_key(|geometry| geometry.size);
        }
        let Some(geometry) = geometry else { return Ok(true) };
        // Self-heal may bring a file back from a disconnected brick, unless its removal was acknowledged.
        let is_gone = |presence: Presence| {
            presence == Presence::Absent || presence == Presence::Unseen && removal.is_some()
        };
        match self.volume.presence(file).await? {
            Presence::Linked => {}
            presence if is_gone(presence) => {
                // A power failure must not bring the file back without its shards.
                let parent: Option<Gfid> = removal.map(|removal| removal.parent);
                self.volume.flush_directory(parent.or(directory.map(|it| it.gfid)).unwrap_or(ROOT)).await?;
                // The first search can have missed a file that migrated between two replies.
                if !is_gone(self.volume.presence(file).await?) {
                    return Ok(false);
                }
                if self.remove_shards(file, geometry.shards()).await?.is_some()
                    && let Some(shards) = self.directory(SHARD_DIRECTORY, false).await?
                {
                    self.volume.sync_directory(&shards).await?;
                }
            }
            _ => return Ok(false),
        }
        if let Some(directory) = directory {
            optional(self.volume.unlink(root, directory, name.as_bytes()).await)?;
        }
        locked(&self.deleter).removals.remove(&file);
        Ok(true)
    }
}

fn report_damaged_marker(name: &str) {
    let path: String = format!("{}/{name}", MARKER_DIRECTORY.path);
    tracing::error!(path, "a marker for deleting shards is damaged; no shard is deleted for it");
}

/// The background task. It ends when a graph switch has replaced the layer.
async fn delete_until_dropped(layer: Weak<Sharding>) {
    let mut pause: Duration = RETRY_PAUSE;
    while let Some(sharding) = layer.upgrade() {
        let (wake, woken): (oneshot::Sender<()>, oneshot::Receiver<()>) = oneshot::channel();
        locked(&sharding.deleter).wake = Some(wake);
        if sharding.delete_all().await == Ok(true) {
            pause = SCAN_INTERVAL;
        }
        let timer: oneshot::Receiver<()> = sharding.volume.transport().sleep(pause);
        drop(sharding);
        pause = match select(woken, timer).await {
            Either::Right(_) if pause < SCAN_INTERVAL => (2 * pause).min(SCAN_INTERVAL / 2),
            _ => RETRY_PAUSE,
        };
    }
}

//! A sharded file's attributes and size.

use std::sync::Arc;

use futures_util::future::join;
use futures_util::lock::MutexGuard;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::shard::FILE_SIZE;
use gluster_sets::inode::{FILE, Handle, Inode, RequestedXattrs};
use gluster_sets::shard_names::BLOCK_SIZE_MIN;
use uuid::Uuid;

use super::Sharding;
use super::format::{Damage, Geometry};
use super::state::{Delayed, FileState, Storage};
use crate::volume::{DataTarget, FileLock, Inspection};
use crate::{Errno, Result, SetAttributes, Volume};

/// A file that is known to be sharded, as the target of one operation.
#[derive(Clone, Copy)]
pub(crate) struct ShardedFile<'a> {
    pub(super) sharding: &'a Arc<Sharding>,
    pub(super) volume: &'a Volume,
    pub(super) inode: &'a Arc<Inode>,
    pub(super) handle: Option<&'a Handle>,
    pub(super) state: &'a FileState,
    /// As last seen when the operation began. Only the block size is certain.
    pub(super) hint: Geometry,
}

pub(super) struct Base {
    pub inspection: Inspection,
    pub geometry: Geometry,
}

/// The size lock, and the base file as it is under the lock. It is not released on drop: pass it to
/// [`ShardedFile::unlock`].
pub(super) struct SizeLock<'a> {
    pub base: Base,
    pub lock: FileLock<'a>,
    _turn: MutexGuard<'a, ()>,
}

impl Sharding {
    pub(super) fn decode(&self, xattrs: &RequestedXattrs) -> Result<Option<Geometry>, Damage> {
        Geometry::decode(xattrs, BLOCK_SIZE_MIN.min(self.options.block_size))
    }

    /// Decodes and remembers a regular file's xattrs. Damage is logged once, with the result of `path`.
    pub(super) fn learn(
        &self,
        inode: &Inode,
        xattrs: &RequestedXattrs,
        path: impl FnOnce() -> String,
    ) -> Storage {
        let state = FileState::of(inode);
        let decoded = match (self.decode(xattrs), state.storage()) {
            (Ok(None), Storage::Sharded(_) | Storage::Damaged) => Err(Damage::Missing(FILE_SIZE)),
            (decoded, _) => decoded.map(|geometry| geometry.map_or(Storage::Whole, Storage::Sharded)),
        };
        let storage = decoded.unwrap_or(Storage::Damaged);
        if let (Err(damage), false) = (decoded, state.set_storage(storage) == Storage::Damaged) {
            tracing::error!(path = path(), %damage, "a sharded file's attributes are damaged; it cannot be read or written");
        }
        storage
    }

    pub(super) fn learn_nameless(&self, inode: &Inode, found: &Inspection) -> Storage {
        self.learn(inode, &found.xattrs, || format!("<gfid:{}>", Uuid::from_bytes(inode.gfid)))
    }

    pub(super) async fn storage(&self, inode: &Inode) -> Result<Storage> {
        if inode.kind != FILE {
            return Ok(Storage::Whole);
        }
        match FileState::of(inode).storage() {
            Storage::Unknown | Storage::Damaged => {
                Ok(self.learn_nameless(inode, &Box::pin(self.volume.inspect_file(inode)).await?))
            }
            known => Ok(known),
        }
    }

    pub(super) fn file_with<'a>(
        self: &'a Arc<Self>,
        (inode, handle): DataTarget<'a>,
        hint: Geometry,
    ) -> ShardedFile<'a> {
        ShardedFile { sharding: self, volume: &self.volume, inode, handle, state: FileState::of(inode), hint }
    }

    /// Returns the file if it is sharded. Fails with EIO if its xattrs are damaged.
    pub async fn file<'a>(self: &'a Arc<Self>, target: DataTarget<'a>) -> Result<Option<ShardedFile<'a>>> {
        match self.storage(target.0).await? {
            Storage::Sharded(hint) => Ok(Some(self.file_with(target, hint))),
            Storage::Damaged => Err(Errno::IO),
            Storage::Whole | Storage::Unknown => Ok(None),
        }
    }

    /// Like [`Self::file`], but treats a damaged file as its base file, so that it can be examined and removed.
    pub async fn intact_file<'a>(
        self: &'a Arc<Self>,
        inode: &'a Arc<Inode>,
    ) -> Result<Option<ShardedFile<'a>>> {
        let Storage::Sharded(hint) = self.storage(inode).await? else { return Ok(None) };
        Ok(Some(self.file_with((inode, None), hint)))
    }
}

impl<'a> ShardedFile<'a> {
    fn base_of(&self, inspection: Inspection) -> Result<Base> {
        match self.sharding.learn_nameless(self.inode, &inspection) {
            Storage::Sharded(geometry) => Ok(Base { inspection, geometry }),
            _ => Err(Errno::IO),
        }
    }

    /// Reads the base file's attributes and xattrs. Under a lease this needs no call.
    pub(super) async fn base(&self) -> Result<Base> {
        self.base_of(self.volume.inspect_file(self.inode).await?)
    }

    pub(super) fn attributes_of(&self, base: &Base) -> Iatt {
        self.state.attributes(base.inspection.attributes.clone(), &base.geometry)
    }

    pub async fn attributes(&self) -> Result<Iatt> {
        Ok(self.attributes_of(&self.base().await?))
    }

    /// Runs an operation on the base file, and puts the whole file's size into the attributes that it returns.
    pub async fn with_size(&self, work: impl Future<Output = Result<Iatt>>) -> Result<Iatt> {
        let (done, base) = join(work, self.base()).await;
        // The operation has taken effect, so it must not fail.
        let geometry = base.map_or(self.hint, |base| base.geometry);
        Ok(self.state.attributes(done?, &geometry))
    }

    pub async fn set_attributes(&self, caller: &Caller<'_>, changes: &SetAttributes) -> Result<Iatt> {
        // An earlier write's time must not replace the one that is set now.
        let _turn = self.state.updating.lock().await;
        if changes.mtime.is_some() {
            self.state.note_stored(Delayed { blocks: 0, ..self.state.delayed() });
        }
        self.with_size(self.volume.set_attributes(caller, self.inode, changes)).await
    }

    pub(super) async fn lock(&self) -> Result<SizeLock<'a>> {
        let turn = self.state.updating.lock().await;
        let (lock, inspection) = self.volume.lock_file(&self.sharding.options.domain, self.inode).await?;
        match self.base_of(inspection) {
            Ok(base) => {
                self.state.note_locked(base.geometry.size, self.volume.transport().now().0);
                Ok(SizeLock { base, lock, _turn: turn })
            }
            Err(errno) => {
                self.volume.unlock_file(lock).await;
                Err(errno)
            }
        }
    }

    /// Releases the size lock. Returns the file's attributes if the work under the lock was `done`.
    pub(super) async fn unlock(&self, mut locked: SizeLock<'_>, done: Result<()>) -> Result<Iatt> {
        // After a failure the timer tries again.
        let _ = self.store_due_block_count(&mut locked).await;
        let attributes = self.attributes_of(&locked.base);
        self.state.note_unlocking(attributes.size);
        self.release_if_contended().await;
        self.volume.unlock_file(locked.lock).await;
        self.start_timer();
        done.map(|()| attributes)
    }

    /// Stores the size that `size` computes from the current one, and the delayed change of the block count.
    pub(super) async fn store_size(&self, base: &mut Base, size: impl Fn(u64) -> u64) -> Result<()> {
        self.store(base, |old| Geometry { size: size(old.size), ..old }).await
    }

    /// Announces that data beyond the size is about to be cut off.
    pub(super) async fn count_cut(&self, locked: &mut SizeLock<'_>) -> Result<()> {
        self.store(&mut locked.base, |old| Geometry { cuts: old.cuts.wrapping_add(1), ..old }).await
    }

    async fn store(&self, base: &mut Base, change: impl Fn(Geometry) -> Geometry) -> Result<()> {
        let gained = self.state.delayed().blocks;
        let update = |xattrs: &RequestedXattrs| {
            let new = change(self.sharding.decode(xattrs).ok().flatten().ok_or(Errno::IO)?);
            let blocks: u64 = if new.size == 0 { 0 } else { new.blocks.saturating_add_signed(gained) };
            Ok(Geometry { blocks, ..new }.counters())
        };
        let [size, cuts, blocks, _] =
            self.volume.update_counters((self.inode, &base.inspection), FILE_SIZE, update).await?;
        base.geometry = Geometry { blocks, cuts, ..Geometry::new(self.hint.block_size, size) };
        self.state.note_stored(Delayed { blocks: gained, mtime: None });
        self.state.set_storage(Storage::Sharded(base.geometry));
        Ok(())
    }

    /// Whether the file certainly has a name, whose removal will take the size lock. The link count does not show
    /// that: it may come from a brick that has missed the removal.
    async fn is_named(&self, base: &Base) -> bool {
        let has_name = match base.geometry.shards().is_empty() {
            _ if base.inspection.attributes.nlink == 0 => Ok(false),
            true => self.volume.keeps_name_after_renames(self.inode).await,
            false => self.volume.keeps_name(self.inode).await,
        };
        has_name == Ok(true)
    }

    /// Creates a marker that leads to the shards up to index `last`.
    pub(super) async fn mark_up_to(&self, last: u64) -> Result<()> {
        let end = (last + 1).saturating_mul(self.hint.block_size).min(super::format::FILE_SIZE_MAX);
        Box::pin(self.sharding.mark(self.inode, Geometry::new(self.hint.block_size, end))).await
    }

    /// Raises the size to at least `size`.
    pub(super) async fn grow(&self, locked: &mut SizeLock<'_>, size: u64) -> Result<()> {
        let old = locked.base.geometry;
        if old.agreed_size >= size {
            return Ok(());
        }
        let last = size / old.block_size;
        if last >= old.shards().end && !Box::pin(self.is_named(&locked.base)).await {
            // Nothing else leads to the new shards of a file that is already unlinked.
            self.mark_up_to(last).await?;
        }
        self.store_size(&mut locked.base, |old| old.max(size)).await
    }
}

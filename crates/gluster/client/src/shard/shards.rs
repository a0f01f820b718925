//! Finds, creates and removes the files in `/.shard`.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::dict::Dict;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};
use gluster_sets::errno::optional;
use gluster_sets::inode::{FILE, Inode};
use gluster_sets::operation::DataChange;
use gluster_sets::shard_names::{InternalDirectory, SHARD_DIRECTORY};
use lru::LruCache;
use rustc_hash::FxBuildHasher;

use super::format::{marker_name, shard_name};
use super::{ShardedFile, Sharding};
use crate::volume::{ChangeOptions, Expected, FileLock};
use crate::{Errno, LogicalTime, Result, Volume};

/// How often an operation restarts because another client has created or removed a shard.
const ATTEMPTS_MAX: usize = 8;
/// The most shards that are looked up one by one. For more, `/.shard` is listed, since a sparse file can have
/// room for 2^41 shards.
const PROBED_MAX: u64 = 65_536;
/// How many shards an operation on a whole file works on in parallel.
pub(super) const PARALLEL_MAX: usize = 64;

struct CachedShard {
    inode: Arc<Inode>,
    /// When the lookup began, and the transport's epoch then.
    resolved: (LogicalTime, u64),
}

/// The internal directories, and the most recently used shards by file and index.
///
/// An entry may be outdated: another client's truncation removes shards, and a later write creates them with
/// new gfids. A call on the old gfid then fails, and the name is resolved again.
pub(super) struct ShardCache {
    /// By the gfid with which each is created.
    directories: BTreeMap<Gfid, Arc<Inode>>,
    shards: LruCache<(Gfid, u64), CachedShard, FxBuildHasher>,
    shards_max: NonZeroUsize,
}

impl ShardCache {
    pub fn new(shards_max: NonZeroUsize) -> Self {
        // Not `LruCache::new`, which allocates for the limit at once.
        let shards = LruCache::unbounded_with_hasher(FxBuildHasher);
        Self { directories: BTreeMap::new(), shards, shards_max }
    }

    fn directory(&self, gfid: Gfid) -> Option<Arc<Inode>> {
        self.directories.get(&gfid).cloned()
    }

    fn insert(&mut self, key: (Gfid, u64), shard: CachedShard) {
        self.shards.put(key, shard);
        if self.shards.len() > self.shards_max.get() {
            self.shards.pop_lru();
        }
    }

    pub fn shard_count(&self) -> usize {
        self.shards.len()
    }

    pub fn internal_directory_count(&self) -> usize {
        self.directories.keys().filter(|gfid| **gfid != ROOT).count()
    }

    pub fn peek(&self, file: Gfid, index: u64) -> Option<Arc<Inode>> {
        self.shards.peek(&(file, index)).map(|shard| Arc::clone(&shard.inode))
    }
}

#[derive(Default)]
pub(super) struct Removed {
    /// How many 512-byte blocks the removed shards had.
    pub blocks: u64,
    gone: Vec<u64>,
    pub kept: Vec<u64>,
}

/// The first error among the results of operations that ran in parallel, or all their values.
pub(super) fn all<T>(results: Vec<Result<T>>) -> Result<Vec<T>> {
    results.into_iter().collect()
}

impl Sharding {
    /// Returns `/.shard` or its marker directory, or `None` if it does not exist and `creates` is false.
    pub(super) async fn directory(
        &self,
        wanted: InternalDirectory,
        creates: bool,
    ) -> Result<Option<Arc<Inode>>> {
        let root = &Caller::default();
        let known = self.cache.lock().directory(ROOT);
        let mut directory = match known {
            Some(known) => known,
            None => self.keep_directory(ROOT, Box::pin(self.volume.root(root)).await?.0),
        };
        for step in [SHARD_DIRECTORY, wanted] {
            let known = self.cache.lock().directory(step.gfid);
            directory = match known {
                Some(known) => known,
                None => match Box::pin(self.find_directory(&directory, step, creates)).await? {
                    Some(found) => self.keep_directory(step.gfid, found),
                    None => return Ok(None),
                },
            };
        }
        Ok(Some(directory))
    }

    /// Creates `/.shard` unless it is known to exist. Without it, GlusterFS's client reads even the first block of a
    /// file as zeros.
    pub async fn ensure_directory(&self) -> Result<()> {
        self.directory(SHARD_DIRECTORY, true).await.map(drop)
    }

    fn keep_directory(&self, key: Gfid, directory: Arc<Inode>) -> Arc<Inode> {
        self.cache.lock().directories.insert(key, Arc::clone(&directory));
        directory
    }

    /// Forgets the internal directories after an error that says that a brick lacks them. Their next lookup
    /// creates them on new subvolumes, or finds that a power failure has undone their creation.
    pub(super) fn check_directories<T>(&self, outcome: Result<T>) -> Result<T> {
        if matches!(outcome, Err(Errno::NOENT | Errno::STALE)) {
            self.cache.lock().directories.clear();
        }
        outcome
    }

    async fn find_directory(
        &self,
        parent: &Inode,
        wanted: InternalDirectory,
        creates: bool,
    ) -> Result<Option<Arc<Inode>>> {
        let root = &Caller::default();
        let make = async {
            match self.volume.mkdir(root, parent, wanted.name, (0o755, 0), wanted.gfid).await {
                Err(Errno::EXIST) => self.volume.lookup(root, parent, wanted.name).await,
                other => other,
            }
        };
        let found = match self.volume.lookup_strictly(root, parent, wanted.name).await {
            Err(Errno::NOENT) if !creates => return Ok(None),
            Err(Errno::NOENT) => make.await,
            Err(Errno::NOTCONN)
                if creates && self.volume.is_presumed_absent(root, parent.gfid, wanted.name).await =>
            {
                make.await
            }
            found => found,
        };
        let (inode, _) = self.check_directories(found)?;
        if !inode.is_directory() {
            tracing::error!(path = wanted.path, "the directory for shards is damaged: it is not a directory");
            return Err(Errno::IO);
        }
        Ok(Some(inode))
    }

    /// Looks up a shard by name. Returns `None` only if every subvolume has said that it lacks it.
    pub(super) async fn lookup_shard(&self, file: Gfid, index: u64) -> Result<Option<(Arc<Inode>, Iatt)>> {
        let root = &Caller::default();
        let name = shard_name(file, index);
        for attempt in 0..ATTEMPTS_MAX {
            let Some(directory) = self.directory(SHARD_DIRECTORY, false).await? else { return Ok(None) };
            match self.volume.lookup_strictly(root, &directory, name.as_bytes()).await {
                Err(Errno::NOENT) => return Ok(None),
                stale @ Err(Errno::STALE) => drop(self.check_directories(stale)),
                // The name cannot be healed while a brick lacks the directory, which only its own lookup restores.
                Err(Errno::NOTCONN) if attempt == 0 => self.cache.lock().directories.clear(),
                found => return found.map(Some),
            }
        }
        Err(Errno::STALE)
    }

    /// The indices in `range` for which the file may have a block.
    pub(super) async fn candidates(&self, file: Gfid, range: Range<u64>) -> Result<Vec<u64>> {
        if range.end.saturating_sub(range.start) <= PROBED_MAX {
            return Ok(range.collect());
        }
        let mut found: BTreeSet<u64> = BTreeSet::from_iter(range.contains(&0).then_some(0));
        let Some(directory) = self.directory(SHARD_DIRECTORY, false).await? else {
            return Ok(Vec::from_iter(found));
        };
        let prefix = marker_name(file) + ".";
        let index = |name: &[u8]| str::from_utf8(name.strip_prefix(prefix.as_bytes())?).ok()?.parse().ok();
        let take = |name: &[u8]| found.extend(index(name).filter(|index: &u64| range.contains(index)));
        Box::pin(self.volume.list_every_copy(directory.gfid, take)).await?;
        Ok(Vec::from_iter(found))
    }

    /// Makes self-heal remove the shards that only a disconnected brick has. The others may have lost them in a power
    /// failure, together with the size that leads to them.
    pub(super) async fn outdate_unseen_shards(&self) -> Result<()> {
        let subvolumes = || self.volume.subvolumes().iter();
        // Without a quorum nothing can be recorded. The truncation then fails if the size leads to any shard.
        if subvolumes().all(|it| it.has_all_bricks()) || !subvolumes().all(|it| it.is_connected()) {
            return Ok(());
        }
        match self.directory(SHARD_DIRECTORY, false).await? {
            Some(directory) => self.volume.blame_disconnected_bricks(directory.gfid, b"").await,
            None => self.volume.blame_disconnected_bricks(ROOT, SHARD_DIRECTORY.name).await,
        }
    }

    /// Removes the shards with indices in `range` of a file that is gone.
    pub(super) async fn remove_shards(&self, file: Gfid, range: Range<u64>) -> Result<Removed> {
        self.remove_range(file, range, None).await
    }

    /// Removes the shards with indices in `range` of a file that stays, except those that need healing. If the
    /// removal of such a shard were interrupted, it could take the good copies and leave a stale one.
    pub(super) async fn remove_healed_shards(
        &self,
        file: Gfid,
        range: Range<u64>,
        size_lock: &FileLock<'_>,
    ) -> Result<Removed> {
        self.remove_range(file, range, Some(size_lock)).await
    }

    /// The removal is durable on return, so the size or marker that leads to the shards can go.
    async fn remove_range(
        &self,
        file: Gfid,
        range: Range<u64>,
        size_lock: Option<&FileLock<'_>>,
    ) -> Result<Removed> {
        let mut total = Removed::default();
        for _ in 0..ATTEMPTS_MAX {
            let epoch = self.volume.transport().epoch();
            let Some(directory) = self.directory(SHARD_DIRECTORY, false).await? else { return Ok(total) };
            // A brick that lost power before the flush has the shards again, and self-heal would spread them.
            for index in &total.gone {
                let name = shard_name(file, *index);
                Box::pin(self.volume.blame_disconnected_bricks(directory.gfid, name.as_bytes())).await?;
            }
            total.kept.clear();
            for batch in self.candidates(file, range.clone()).await?.rchunks(self.options.deletion_rate.get())
            {
                // Only the background task removes shards without the size lock.
                size_lock.map_or_else(|| self.check_unpaused(), |_| Ok(()))?;
                let removals = batch.iter().map(|index| self.remove_shard(file, *index, size_lock));
                for Removed { blocks, gone, kept } in all(join_all(removals).await)? {
                    total.blocks = total.blocks.saturating_add(blocks);
                    total.gone.extend(gone);
                    total.kept.extend(kept);
                }
            }
            if total.gone.is_empty() {
                return Ok(total);
            }
            self.volume.flush_directory(directory.gfid).await?;
            if self.volume.transport().epoch() == epoch {
                return Ok(total);
            }
        }
        Err(Errno::NOTCONN)
    }

    /// Prepares the unlink of a healed shard, which may reach only some bricks. A replicated shard is emptied, because
    /// a concurrent write may yet leave a copy stale. The flush keeps a power failure from restoring a changelog that
    /// self-heal has cleared. Returns the number of blocks that have been freed.
    async fn retire(&self, shard: &Arc<Inode>, size_lock: &FileLock<'_>) -> Result<u64> {
        let root = &Caller::default();
        let target = (shard, None);
        let mut freed: u64 = 0;
        if self.volume.subvolumes()[shard.subvolume()].member_count() > 1 {
            let options = ChangeOptions { is_exact: true, lock: Some(size_lock) };
            freed = self.volume.change_data(root, target, DataChange::Truncate(0), options).await?.pre.blocks;
        }
        self.volume.apply_data_change(root, target, DataChange::Sync { data_only: false }).await?;
        self.volume.finish_writes(shard).await;
        Ok(freed)
    }

    async fn remove_shard(
        &self,
        file: Gfid,
        index: u64,
        size_lock: Option<&FileLock<'_>>,
    ) -> Result<Removed> {
        self.cache.lock().shards.pop(&(file, index));
        let Some((shard, attributes)) = self.lookup_shard(file, index).await? else {
            return Ok(Removed::default());
        };
        let Some(directory) = self.directory(SHARD_DIRECTORY, false).await? else {
            return Ok(Removed::default());
        };

        // The post-op would fail once the shard is gone.
        self.volume.finish_writes(&shard).await;
        if let Some(size_lock) = size_lock {
            let epoch = self.volume.transport().epoch();
            let kept = |blocks: u64| Ok(Removed { blocks, kept: vec![index], gone: Vec::new() });
            if optional(Box::pin(self.volume.is_healed(&shard)).await)? == Some(false) {
                return kept(0);
            }
            if let Some(freed) = optional(Box::pin(self.retire(&shard, size_lock)).await)?
                && self.volume.transport().epoch() != epoch
            {
                return kept(freed);
            }
            // Without the lock, the shard may hold what another client has written since.
            self.volume.check_file_lock(size_lock)?;
        }
        let root = &Caller::default();
        let name = shard_name(file, index);
        match self.volume.unlink(root, &directory, name.as_bytes(), Expected::Anything).await {
            Ok(()) => Ok(Removed { blocks: attributes.blocks, gone: vec![index], kept: Vec::new() }),
            Err(Errno::NOENT) => Ok(Removed::default()),
            Err(errno) => Err(errno),
        }
    }
}

/// What an operation does to one block: the base file or a shard.
pub(super) trait BlockOperation {
    type Output;

    /// The size lock, if a missing shard is created.
    fn creation_lock(&self) -> Option<&FileLock<'_>> {
        None
    }

    /// Whether the block turned out to be unlinked. A brick can still have a removed shard open.
    fn shows_removal(_: &Self::Output) -> bool {
        false
    }

    /// Fails with ENOENT or ESTALE if the shard has been removed.
    fn run(
        &self,
        volume: &Volume,
        caller: &Caller<'_>,
        target: crate::volume::DataTarget<'_>,
    ) -> impl Future<Output = Result<Self::Output>>;
}

impl ShardedFile<'_> {
    /// Runs an operation on block `index`. Returns the block's gfid with the result, or `None` if there is no
    /// such shard.
    pub(super) async fn on_block<O: BlockOperation>(
        &self,
        caller: &Caller<'_>,
        index: u64,
        operation: &O,
    ) -> Result<Option<(Gfid, O::Output)>> {
        if index == 0 {
            let done = operation.run(self.volume, caller, (self.inode, self.handle)).await?;
            return Ok(Some((self.inode.gfid, done)));
        }
        if let Some(handle) = self.handle {
            self.volume.check_locks(handle).await?;
        }
        for _ in 0..ATTEMPTS_MAX {
            let shard = match self.cached_shard(index) {
                Some(shard) => shard,
                None => match Box::pin(self.resolve_shard(index, operation.creation_lock())).await? {
                    Some(shard) => shard,
                    None => return Ok(None),
                },
            };
            if let Some(done) =
                optional(operation.run(self.volume, &Caller::default(), (&shard, None)).await)?
                && !O::shows_removal(&done)
            {
                return Ok(Some((shard.gfid, done)));
            }
            self.sharding.cache.lock().shards.pop(&(self.inode.gfid, index));
        }
        Err(Errno::STALE)
    }

    /// A shard is resolved again after a reconnect, when a stale brick may have a removed shard. It is also after
    /// each open, because without leases only a lookup shows that another client has left a replica stale.
    fn cached_shard(&self, index: u64) -> Option<Arc<Inode>> {
        let opened_at = self.state.opened_at();
        let epoch = self.volume.transport().epoch();
        let cache = &mut self.sharding.cache.lock();
        let shard = cache.shards.get(&(self.inode.gfid, index))?;
        (shard.resolved.0 > opened_at && shard.resolved.1 == epoch).then(|| Arc::clone(&shard.inode))
    }

    async fn resolve_shard(
        &self,
        index: u64,
        creation_lock: Option<&FileLock<'_>>,
    ) -> Result<Option<Arc<Inode>>> {
        for _ in 0..ATTEMPTS_MAX {
            let resolved = (LogicalTime::now(), self.volume.transport().epoch());
            let found = match self.lookup_shard(index).await {
                Err(Errno::NOTCONN) if creation_lock.is_some() && self.is_new_shard(index).await? => None,
                found => found?,
            };
            let inode = match (found, creation_lock) {
                (Some((inode, _)), _) => inode,
                (None, None) => return Ok(None),
                (None, Some(lock)) => match self.create_shard(index, lock).await? {
                    Some(inode) => inode,
                    None => continue,
                },
            };
            let shard = CachedShard { inode: Arc::clone(&inode), resolved };
            self.sharding.cache.lock().insert((self.inode.gfid, index), shard);
            return Ok(Some(inode));
        }
        Err(Errno::STALE)
    }

    /// Whether a shard may be created although a subvolume is down. One that starts at the end of the file can hide no
    /// data there.
    async fn is_new_shard(&self, index: u64) -> Result<bool> {
        if self.base().await?.geometry.size > index * self.hint.block_size {
            return Ok(false);
        }
        let directory = self.sharding.directory(SHARD_DIRECTORY, true).await?.ok_or(Errno::IO)?;
        let root = &Caller::default();
        let name = shard_name(self.inode.gfid, index);
        Ok(self.volume.is_presumed_absent(root, directory.gfid, name.as_bytes()).await)
    }

    /// Looks up a shard by name. Fails with EIO if it cannot be a block of this file.
    async fn lookup_shard(&self, index: u64) -> Result<Option<(Arc<Inode>, Iatt)>> {
        let found = self.sharding.lookup_shard(self.inode.gfid, index).await?;
        let damage = match &found {
            Some((inode, _)) if inode.kind != FILE => "it is not a regular file",
            Some((_, attributes)) if attributes.size > self.hint.block_size => {
                "it is larger than the block size"
            }
            _ => return Ok(found),
        };
        let path = format!("{}/{}", SHARD_DIRECTORY.path, shard_name(self.inode.gfid, index));
        tracing::error!(path, damage, "a shard is damaged; it cannot be read or written");
        Err(Errno::IO)
    }

    /// Returns `None` if the caller has to look the shard up again.
    async fn create_shard(&self, index: u64, lock: &FileLock<'_>) -> Result<Option<Arc<Inode>>> {
        // This also keeps a file that no longer exists from getting new shards.
        let base = self.base().await?.inspection.attributes;
        if base.nlink == 0 {
            // The removal has left no marker if it missed a size that was stored under a lost lock.
            self.mark_up_to(index).await?;
        }
        // A shard belongs to root, so it must not inherit a set-ID bit.
        let mode = FILE | base.mode & 0o777;
        let directory = self.sharding.directory(SHARD_DIRECTORY, true).await?.ok_or(Errno::IO)?;
        let name = shard_name(self.inode.gfid, index);
        // Without the lock a truncation could pass, and leave the shard beyond the end of the file.
        self.volume.check_file_lock(lock)?;
        let root = &Caller::default();
        let xdata = &Dict::default();
        let made = self.volume.mknod(root, &directory, name.as_bytes(), 0, (mode, 0), xdata).await;
        match self.sharding.check_directories(made) {
            Err(Errno::EXIST | Errno::NOENT | Errno::STALE) => Ok(None),
            made => Ok(Some(made?.0)),
        }
    }
}

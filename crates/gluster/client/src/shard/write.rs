//! Writes and fallocate on a sharded file.

use std::ops::Range;

use futures_util::future::{join, join_all};
use gluster_format::fop::PrePost;
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::{O_APPEND, O_DSYNC, OpenFlags};
use gluster_format::rpc::Caller;
use gluster_sets::operation::DataChange;
use gluster_sets::shard_names::SHARD_DIRECTORY;

use super::ShardedFile;
use super::file::SizeLock;
use super::format::{FILE_SIZE_MAX, Geometry, Piece, indices, pieces};
use super::shards::{BlockOperation, PARALLEL_MAX, all};
use crate::volume::{ChangeOptions, DataTarget, FileLock};
use crate::{Allocation, Errno, Payload, Result, Volume};

/// How far past the expected offset to search for an interrupted append, since other clients may have appended
/// first.
const APPENDED_BYTES_MAX: u32 = 4 << 20;

pub(super) struct BlockChange<'a> {
    change: DataChange<'a>,
    /// A missing shard is created. The caller then holds the size lock, or else a concurrent truncation could leave
    /// the shard beyond the end of the file.
    creates: bool,
    /// The size lock, if the change depends on it.
    lock: Option<&'a FileLock<'a>>,
}

impl<'a> BlockChange<'a> {
    pub(super) const fn if_present(change: DataChange<'a>) -> Self {
        Self { change, creates: false, lock: None }
    }

    pub(super) const fn cutting(length: u64, lock: &'a FileLock<'a>) -> Self {
        Self { change: DataChange::Truncate(length), creates: false, lock: Some(lock) }
    }

    const fn creating(change: DataChange<'a>, lock: &'a FileLock<'a>) -> Self {
        Self { change, creates: true, lock: Some(lock) }
    }
}

impl BlockOperation for BlockChange<'_> {
    type Output = PrePost;

    fn creation_lock(&self) -> Option<&FileLock<'_>> {
        if self.creates { self.lock } else { None }
    }

    async fn run(&self, volume: &Volume, caller: &Caller<'_>, target: DataTarget<'_>) -> Result<PrePost> {
        let options = ChangeOptions { is_exact: true, lock: self.lock };
        if !matches!(self.change, DataChange::Allocate { .. }) {
            return volume.change_data(caller, target, self.change, options).await;
        }
        let blocks = Box::pin(volume.inspect_file(target.0)).await?.attributes.blocks;
        let mut done = Box::pin(volume.change_data(caller, target, self.change, options)).await?;
        // GlusterFS 11's bricks return no pre-op attributes for these operations.
        if done.pre.gfid != done.post.gfid {
            done.pre.blocks = blocks;
        }
        Ok(done)
    }

    fn shows_removal(done: &PrePost) -> bool {
        done.post.nlink == 0
    }
}

/// What a change has done to a block.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Changed {
    /// The shard does not exist.
    Nothing,
    Lengthened,
    InPlace,
}

/// What is put into a byte range.
#[derive(Clone, Copy)]
enum Contents<'a> {
    Bytes(Payload<'a>),
    Space(Allocation),
}

impl<'a> Contents<'a> {
    fn of(self, piece: Piece) -> DataChange<'a> {
        let Piece { offset, length, position, .. } = piece;
        match self {
            Self::Bytes(all) => {
                DataChange::Write { offset, bytes: all.part(position as usize..(position + length) as usize) }
            }
            Self::Space(what) => DataChange::Allocate { what, offset, size: length },
        }
    }
}

pub(super) fn range_at(offset: u64, length: u64) -> Result<Range<u64>> {
    Ok(offset..offset.checked_add(length).filter(|end| *end <= FILE_SIZE_MAX).ok_or(Errno::FBIG)?)
}

impl ShardedFile<'_> {
    pub(super) fn now(&self) -> (i64, u32) {
        let (s, nsec) = self.volume.transport().now();
        (s as i64, nsec)
    }

    pub(super) async fn change_block(
        &self,
        caller: &Caller<'_>,
        index: u64,
        change: BlockChange<'_>,
    ) -> Result<Changed> {
        let Some((_, PrePost { pre, post })) = self.on_block(caller, index, &change).await? else {
            return Ok(Changed::Nothing);
        };
        self.state.note_change(index, post.blocks.wrapping_sub(pre.blocks) as i64, self.now());
        Ok(if post.size > pre.size { Changed::Lengthened } else { Changed::InPlace })
    }

    /// Applies a change to each piece of a range that lies in blocks which the size already reaches. Returns the
    /// least that any block has done.
    async fn fill<'c>(
        &self,
        caller: &Caller<'_>,
        range: &Range<u64>,
        change: impl Fn(Piece) -> BlockChange<'c>,
    ) -> Result<Changed> {
        let change = |piece: Piece| self.change_block(caller, piece.index, change(piece));
        let mut pieces = pieces(range.clone(), self.hint.block_size).peekable();
        let mut least = Changed::InPlace;
        while pieces.peek().is_some() {
            let batch = all(join_all(pieces.by_ref().take(PARALLEL_MAX).map(&change)).await)?;
            least = batch.into_iter().fold(least, Changed::min);
        }
        Ok(least)
    }

    /// Fills a range and creates its shards. Raises the size to the start of the last one.
    async fn fill_under_lock(
        &self,
        caller: &Caller<'_>,
        locked: &mut SizeLock<'_>,
        range: &Range<u64>,
        contents: Contents<'_>,
    ) -> Result<()> {
        let block_size = self.hint.block_size;
        if matches!(contents, Contents::Space(_)) && !self.has_quota().await {
            self.grow(locked, (range.end - 1) / block_size * block_size).await?;
            let change = |piece| BlockChange::creating(contents.of(piece), &locked.lock);
            return self.fill(caller, range, change).await.map(drop);
        }
        // In order, so that the size never covers bytes that are still to be written, and a quota sees each block.
        for piece in pieces(range.clone(), block_size) {
            self.grow(locked, piece.index * block_size).await?;
            self.store_due_block_count(locked).await?;
            self.volume.check_file_lock(&locked.lock)?;
            self.change_block(caller, piece.index, BlockChange::creating(contents.of(piece), &locked.lock))
                .await?;
        }
        Ok(())
    }

    /// Fills a range and raises the size to its end. Returns false if that must be repeated under a new lock: the
    /// size lock does not migrate with the file, so another client can take the new bytes for leftovers.
    async fn extend(
        &self,
        caller: &Caller<'_>,
        locked: &mut SizeLock<'_>,
        range: &Range<u64>,
        contents: Contents<'_>,
    ) -> Result<bool> {
        if locked.base.geometry.size == 0 {
            // Upstream creates the directory at the first write. A write that needs it reports any error.
            let _ = Box::pin(self.sharding.directory(SHARD_DIRECTORY, true)).await;
        }
        self.volume.check_file_lock(&locked.lock)?;
        let size = locked.base.geometry.size;
        if range.start > size || range.end > size && matches!(contents, Contents::Space(_)) {
            Box::pin(self.cut_leftovers(caller, locked)).await?;
        }
        let cuts = locked.base.geometry.cuts;
        self.fill_under_lock(caller, locked, range, contents).await?;
        self.grow(locked, range.end).await?;
        self.volume.check_file_lock(&locked.lock)?;
        Ok(locked.base.geometry.cuts == cuts)
    }

    /// Fills a range, raises the size to its end, and releases the size lock.
    async fn extend_and_unlock<'l>(
        &'l self,
        caller: &Caller<'_>,
        mut locked: SizeLock<'l>,
        range: &Range<u64>,
        contents: Contents<'_>,
    ) -> Result<Iatt> {
        loop {
            let is_intact = self.extend(caller, &mut locked, range, contents).await;
            if range.end > self.hint.block_size && !self.volume.has_excluded_others(&locked.lock, self.inode)
            {
                let geometry = Geometry::new(self.hint.block_size, range.end);
                self.sharding.mark_after_lost_lock(self.inode, geometry).await;
            }
            let attributes = self.unlock(locked, is_intact.map(drop)).await?;
            if is_intact? {
                return Ok(attributes);
            }
            locked = self.lock().await?;
        }
    }

    /// Fills a range that is not empty. Within the existing shards this takes no lock on the base file.
    async fn put(&self, caller: &Caller<'_>, range: Range<u64>, contents: Contents<'_>) -> Result<Iatt> {
        let mut is_filled = false;
        let needs_order = matches!(contents, Contents::Space(_)) && self.has_quota().await;
        if range.end <= self.hint.agreed_size && !needs_order {
            let fill = self.fill(caller, &range, |piece| BlockChange::if_present(contents.of(piece)));
            let (changed, base) = if self.needs_size_first(range.end) {
                let base = self.base().await?;
                let is_within = range.end <= base.geometry.agreed_size;
                (if is_within { fill.await } else { Ok(Changed::Nothing) }, Ok(base))
            } else {
                join(fill, self.base()).await
            };
            self.start_timer();
            self.release_if_contended().await;
            let changed = changed?;
            let base = base?;
            is_filled = changed != Changed::Nothing
                && range.end <= base.geometry.agreed_size
                && base.geometry.cuts == self.hint.cuts;
            // A block that grows may just have been cut by a truncation that has yet to store the size.
            if is_filled && changed == Changed::InPlace {
                let attributes = self.attributes_of(&base);
                if self.is_block_count_due().await {
                    Box::pin(self.store_delayed()).await;
                }
                return Ok(attributes);
            }
        }
        let finish = async {
            let locked = self.lock().await?;
            if is_filled && range.end <= locked.base.geometry.agreed_size {
                return self.unlock(locked, Ok(())).await;
            }
            self.extend_and_unlock(caller, locked, &range, contents).await
        };
        Box::pin(finish).await
    }

    async fn append(&self, caller: &Caller<'_>, bytes: Payload<'_>) -> Result<Iatt> {
        let locked = self.lock().await?;
        match range_at(locked.base.geometry.size, bytes.len() as u64) {
            Ok(range) => self.extend_and_unlock(caller, locked, &range, Contents::Bytes(bytes)).await,
            Err(errno) => self.unlock(locked, Err(errno)).await,
        }
    }

    pub async fn write(&self, caller: &Caller<'_>, offset: u64, bytes: Payload<'_>) -> Result<Iatt> {
        let flags = self.handle.map_or(OpenFlags::NONE, crate::Handle::open_flags);
        let written = if bytes.is_empty() {
            Box::pin(self.attributes()).await?
        } else if flags.intersects(O_APPEND) {
            Box::pin(self.append(caller, bytes)).await?
        } else {
            self.put(caller, range_at(offset, bytes.len() as u64)?, Contents::Bytes(bytes)).await?
        };
        if flags.intersects(O_DSYNC) {
            // The flag applies neither to the shards' anonymous descriptors nor to the size.
            Box::pin(self.fsync(caller, true)).await?;
        }
        Ok(written)
    }

    /// Applies a write that was [buffered](super::buffering). Beyond the first block it takes the size lock even if an
    /// earlier attempt has raised the size, because only that shows that the base file's delegation has lasted.
    pub async fn write_buffered(&self, caller: &Caller<'_>, offset: u64, bytes: Payload<'_>) -> Result<()> {
        let range = range_at(offset, bytes.len() as u64)?;
        let contents = Contents::Bytes(bytes);
        if range.is_empty() {
            return Ok(());
        }
        if range.end <= self.hint.block_size {
            return self.put(caller, range, contents).await.map(drop);
        }
        self.extend_and_unlock(caller, self.lock().await?, &range, contents).await.map(drop)
    }

    /// Completes an append that a dead process had begun. Returns false if none of it is part of the file.
    /// `offset` is the size that the writer saw.
    pub async fn finish_append(&self, offset: u64, bytes: &[u8]) -> Result<bool> {
        let root = &Caller::default();
        // The handle itself may be write-only.
        let reader = ShardedFile { handle: None, hint: self.base().await?.geometry, ..*self };
        let read = reader.read(root, offset, APPENDED_BYTES_MAX.saturating_add(bytes.len() as u32)).await?;
        let tail = read.bytes();
        let is_cut_at_block =
            !tail.is_empty() && (offset + tail.len() as u64).is_multiple_of(self.hint.block_size);
        let found = tail.windows(bytes.len().max(1)).position(|window| window == bytes);
        let Some(position) = found.or((is_cut_at_block && bytes.starts_with(tail)).then_some(0)) else {
            return Ok(false);
        };
        // Writing it again also brings the size to the replicas that it has not reached.
        let range = range_at(offset + position as u64, bytes.len() as u64)?;
        reader.put(root, range, Contents::Bytes(bytes.into())).await.map(|_| true)
    }

    /// Allocates a range that goes beyond the end of the file, and keeps the size. Fails with EOPNOTSUPP if it also
    /// goes beyond the last block, because nothing would lead to further shards.
    async fn reserve(&self, caller: &Caller<'_>, range: Range<u64>, what: Allocation) -> Result<()> {
        let mut locked = self.lock().await?;
        let block_size = self.hint.block_size;
        let done = if (range.end - 1) / block_size > locked.base.geometry.size / block_size {
            Err(Errno::OPNOTSUPP)
        } else {
            self.fill_under_lock(caller, &mut locked, &range, Contents::Space(what)).await
        };
        self.unlock(locked, done).await.map(drop)
    }

    pub async fn allocate(
        &self,
        caller: &Caller<'_>,
        what: Allocation,
        (offset, length): (u64, u64),
    ) -> Result<()> {
        let mut range = range_at(offset, length)?;
        let size = self.base().await?.geometry.size;
        match what {
            Allocation::Allocate { keeps_size: true } if range.end > size => {
                return self.reserve(caller, range, what).await;
            }
            Allocation::PunchHole | Allocation::ZeroRange { keeps_size: true } => {
                range.end = range.end.min(size)
            }
            _ => {}
        }
        if range.is_empty() {
            return Ok(());
        }
        if what != Allocation::PunchHole {
            return self.put(caller, range, Contents::Space(what)).await.map(drop);
        }
        let block_size = self.hint.block_size;
        let punch = |index: &u64| {
            let change = Contents::Space(what).of(Piece::of(&range, block_size, *index));
            self.change_block(caller, *index, BlockChange::if_present(change))
        };
        let candidates = self.sharding.candidates(self.inode.gfid, indices(&range, block_size)).await?;
        for batch in candidates.chunks(PARALLEL_MAX) {
            all(join_all(batch.iter().map(punch)).await)?;
        }
        self.start_timer();
        Ok(())
    }
}

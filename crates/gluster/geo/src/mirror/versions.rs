//! Copies the secondary's version of a file to `.lockstep-geo-kept` before it is overwritten.
//!
//! A sharded file is judged and copied as a whole, before any of its pieces changes. Its pieces come in any order, and one
//! that may be overwritten can belong to a version that must be kept for the sake of another.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::lock::Mutex;
use gluster_client::{Errno, Inode};
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, shard};
use rustix::fs::FileType;

use super::Mirror;
use super::aside::{Aside, aside_name, duplicate_name};
use super::contents::Original;
use super::metadata::is_file;
use super::shards::shard_name;
use crate::decision::{ContentsVerdict, contents_verdict};
use crate::error::{During, Result, Step};
use crate::paths::paths_of;
use crate::volumes::Found;

/// Lets the jobs on the pieces of one file take turns. Each lock holds whether this batch has copied the file.
#[derive(Default)]
pub struct FileLocks(RefCell<HashMap<Gfid, Rc<Mutex<bool>>>>);

impl FileLocks {
    pub(super) fn of(&self, file: Gfid) -> Rc<Mutex<bool>> {
        Rc::clone(self.0.borrow_mut().entry(file).or_default())
    }
}

/// A whole copy of a file, with a gfid of its own.
pub(super) struct Duplicate {
    pub inode: Arc<Inode>,
    /// `.lockstep-geo-moving`.
    pub parking: Arc<Inode>,
    pub name: Vec<u8>,
    /// The file that was copied, and its shards.
    pub pieces: Vec<Gfid>,
}

/// The name of a copy while it is being made.
pub(super) fn unfinished_name(original: Gfid) -> Vec<u8> {
    duplicate_name(original, "unfinished")
}

impl<'a> Mirror<'a> {
    /// Keeps the whole file of which `piece` is the base or a shard.
    pub(super) async fn keep_version(&self, piece: &Found) -> Result<()> {
        let secondary = self.volumes.secondary;
        let mut file = piece.clone();
        if let Some((base, index)) = self.files_of_shard(&piece.0).await?.first()
            && let Some(found) = self.volumes.describe(secondary, *base).await?
            && *index <= self.shard_count(secondary, &found.0).await?
        {
            file = found;
        }
        let lock = self.file_locks.of(file.0.gfid);
        let mut is_copied = lock.lock().await;
        if !*is_copied {
            Box::pin(self.keep_file(&file)).await?;
            *is_copied = true;
        }
        Ok(())
    }

    /// During a comparison, must precede any change of a piece of this file. Keeps a sharded file if any piece calls for it.
    pub(super) async fn judge_sharded(&self, file: Gfid) -> Result<()> {
        let volumes = self.volumes;
        if !self.options.has_shards || self.comparison.is_none() {
            return Ok(());
        }
        let lock = self.file_locks.of(file);
        let mut is_copied = lock.lock().await;
        if *is_copied || self.is_witnessed(file) {
            return Ok(());
        }
        let Some(base) = volumes.describe(volumes.secondary, file).await? else { return Ok(()) };
        // A file that the primary lacks is kept under its own gfid, and its shards stay.
        if self.shard_count(volumes.secondary, &base.0).await? == 0
            || volumes.describe(volumes.primary, file).await?.is_none()
        {
            return Ok(());
        }
        let shards = self.shards_of(&base.0).await?.into_iter().map(|(_, shard)| shard);
        let pieces = std::iter::once(base.clone()).chain(shards);
        let mut judged = Vec::new();
        let judge = async |piece: &Found| Box::pin(self.is_last_copy(piece)).await;
        for ((piece, _), is_last_copy) in self.each(pieces, judge).await? {
            match is_last_copy? {
                Some(true) => {
                    Box::pin(self.keep_file(&base)).await.during(Step::KeepVersion)?;
                    *is_copied = true;
                    return Ok(());
                }
                Some(false) => judged.push(piece.gfid),
                None => {}
            }
        }
        self.witness_all(&judged);
        Ok(())
    }

    /// Whether a piece has contents that may exist nowhere else. Returns `None` for a shard that the primary lacks, if only the
    /// evidence for its name can tell.
    async fn is_last_copy(&self, piece: &Found) -> Result<Option<bool>> {
        let primary = self.volumes.primary;
        let state = self.situation.state;
        let found = &piece.1;
        let Some((inode, model)) = self.volumes.describe(primary, found.gfid).await? else {
            return Ok(state.is_wary().then(|| !self.is_witnessed(found.gfid)));
        };
        if contents_verdict(state, self.version(&model, found)) != ContentsVerdict::Keep {
            return Ok(Some(false));
        }
        let original = Original { volume: primary, inode, attributes: model, xattrs: Default::default() };
        let changes = self.changes(&original.attributes, found, &[]);
        Ok(Some(found.size > original.attributes.size || self.differs(&original, piece, &changes).await?))
    }

    async fn keep_file(&self, file: &Found) -> Result<()> {
        let secondary = self.volumes.secondary;
        let paths = paths_of(secondary, &file.0).await?;
        let path = paths.first().map(Vec::as_slice);
        let name = path.and_then(<[_]>::last).map_or(&[][..], Vec::as_slice);

        let duplicate = self.duplicate_whole(file).await?;
        let kept = self.aside_directory(Aside::Kept).await?;
        let kept_name = aside_name(duplicate.inode.gfid, name);
        secondary
            .rename(&Caller::default(), (&duplicate.parking, &duplicate.name), (&kept, &kept_name))
            .await?;
        self.note_kept_from(&duplicate.inode, path).await;
        secondary.sync_directory(&kept).await?;
        self.witness_all(&duplicate.pieces);
        Ok(())
    }

    pub(super) fn witness_all(&self, pieces: &[Gfid]) {
        pieces.iter().for_each(|piece| self.witness(*piece, true));
    }

    pub(super) async fn as_original(&self, (inode, found): &Found) -> Result<Original<'a>, Errno> {
        let volume = self.volumes.secondary;
        let xattrs = self.xattrs(volume, inode, found).await?;
        Ok(Original { volume, inode: Arc::clone(inode), attributes: found.clone(), xattrs })
    }

    /// Copies an inode of the secondary other than a directory, with all its shards.
    pub(super) async fn duplicate_whole(&self, file: &Found) -> Result<Duplicate> {
        let parking = self.aside_directory(Aside::Parked).await?;
        let name = unfinished_name(file.0.gfid);
        let mut original = self.as_original(file).await?;
        let mut pieces = vec![file.0.gfid];
        let inode = if !is_file(&file.1) {
            self.duplicate_special(&original, &parking, &name).await?
        } else if self.shard_count(self.volumes.secondary, &file.0).await? == 0 {
            // The recorded size may lag behind the contents.
            original.xattrs.remove(shard::BLOCK_SIZE.as_bytes());
            original.xattrs.remove(shard::FILE_SIZE.as_bytes());
            self.duplicate_as(&original, &parking, &name).await?
        } else {
            let mut unfinished = self.as_original(file).await?;
            unfinished.withhold_permissions();
            let base = self.duplicate_as(&unfinished, &parking, &name).await?;
            pieces.extend(Box::pin(self.duplicate_shards(&file.0, base.gfid)).await?);
            let found = self.volumes.secondary.attributes(&Caller::default(), &base).await?;
            self.write_file(&original, &(Arc::clone(&base), found), None).await?;
            base
        };
        Ok(Duplicate { inode, parking, name, pieces })
    }

    /// Returns the shards that it has copied.
    async fn duplicate_shards(&self, file: &Inode, duplicate: Gfid) -> Result<Vec<Gfid>> {
        let secondary = self.volumes.secondary;
        let Some(directory) = self.volumes.find(secondary, shard::DIRECTORY).await? else {
            return Ok(Vec::new());
        };
        let copy = async |(index, shard): &(u64, Found)| {
            let original = self.as_original(shard).await?;
            self.duplicate_as(&original, &directory, &shard_name(duplicate, *index))
                .await
                .map(|_| shard.0.gfid)
        };
        let copied = self.each(self.shards_of(file).await?, copy).await?;
        let shards = copied.into_iter().map(|(_, shard)| shard).collect::<Result<_>>()?;
        self.touch(shard::DIRECTORY);
        secondary.sync_directory(&directory).await?;
        Ok(shards)
    }

    /// For a symbolic link, a device, a pipe or a socket.
    async fn duplicate_special(
        &self,
        original: &Original<'_>,
        parking: &Inode,
        name: &[u8],
    ) -> Result<Arc<Inode>> {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        let model = &original.attributes;
        if self.volumes.lookup(secondary, parking, name).await?.is_some() {
            secondary.unlink(caller, parking, name).await?;
        }
        let kind = FileType::from_raw_mode(model.mode);
        let made = if kind.is_symlink() {
            let target = secondary.read_link(caller, &original.inode).await?;
            secondary.symlink(caller, parking, name, &target, 0).await?
        } else {
            secondary
                .mknod(caller, parking, name, model.device_number().into(), (kind.as_raw_mode(), 0))
                .await?
        };
        self.copy_metadata(original, &made, false).await?;
        Ok(made.0)
    }
}

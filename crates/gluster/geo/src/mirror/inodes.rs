//! Makes an inode's contents, attributes and xattrs equal on both volumes.
//!
//! *Invariant:* a file gets its permissions only once its contents are durable. One without any is therefore copied
//! whole, whatever has interrupted an earlier attempt.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use gluster_client::{Errno, FileSystem, Handle, Inode, SetAttributes};
use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::O_RDWR;
use gluster_format::rpc::Caller;
use rustix::fs::FileType;

use super::{Mirror, Result};
use crate::unsynced::XATTR_PREFIX;

const PERMISSIONS: u32 = 0o7777;

/// The mode bits that mark a file while a rebalance moves it.
const MIGRATING: u32 = 0o3000;

/// Clients set ctimes by their own clocks.
const CLOCK_SKEW_S: u64 = 60;

/// Smaller files are cheaper to copy again than to remember.
const REMEMBERED_BYTES_MIN: u64 = 1 << 20;
const REMEMBERED_MAX: usize = 1 << 20;

fn is_file(found: &Iatt) -> bool {
    FileType::from_raw_mode(found.mode).is_file()
}

fn permissions(found: &Iatt) -> u32 {
    let is_migrating = is_file(found) && found.mode & MIGRATING == MIGRATING;
    found.mode & PERMISSIONS & !(if is_migrating { MIGRATING } else { 0 })
}

impl Mirror<'_> {
    pub(super) async fn mirror_inode(&self, gfid: Gfid, ranges: &[Range<u64>]) -> Result<()> {
        let (volumes, caller) = (self.volumes, &Caller::default());
        // An inode that the secondary lacks is copied whole when it gets a name.
        let Some((original, model)) = volumes.describe(volumes.primary, gfid).await? else { return Ok(()) };
        let Some((copy, found)) = volumes.describe(volumes.secondary, gfid).await? else { return Ok(()) };
        if !is_file(&model) {
            self.copy_metadata(&original, &model, &copy, &found, false).await?;
            return if copy.is_directory() { volumes.secondary.sync_directory(&copy).await } else { Ok(()) };
        }
        let resumed = self.partial_copies.offset(gfid).map(|offset| offset.min(found.size));
        let unknown = resumed.or_else(|| self.has_unknown_contents(&model, &found).then_some(0));
        // Bricks do not note where an append has landed.
        let (mut ranges, rest) = (ranges.to_vec(), unknown.unwrap_or(found.size));
        ranges.retain_mut(|range| {
            range.end = range.end.min(rest).min(model.size);
            !range.is_empty()
        });
        let has_new_data = !ranges.is_empty() || rest < model.size || model.size != found.size;
        let open = async || volumes.secondary.open(caller, Arc::clone(&copy), O_RDWR).await;
        let mut file: Option<Arc<Handle>> = None;
        let copied = async {
            if has_new_data {
                let file = file.insert(open().await?);
                self.copy_contents(&original, &model, file, found.size, (&ranges, rest)).await?;
            }
            if self.copy_metadata(&original, &model, &copy, &found, has_new_data).await? {
                let opened = match file.take() {
                    Some(opened) => opened,
                    None => open().await?,
                };
                volumes.secondary.fsync(caller, file.insert(opened), false).await?;
            }
            Ok(())
        };
        let copied: Result<()> = copied.await;
        if let Some(file) = file {
            volumes.secondary.release(&file).await;
        }
        if copied.is_ok() {
            self.partial_copies.forget(gfid);
        }
        if let Some(comparison) =
            self.comparison.filter(|_| copied.is_ok() && model.size >= REMEMBERED_BYTES_MIN)
        {
            let mut known = comparison.copied.borrow_mut();
            if known.len() < REMEMBERED_MAX {
                known.insert(gfid);
            }
        }
        copied
    }

    fn has_unknown_contents(&self, model: &Iatt, found: &Iatt) -> bool {
        // Old versions of rsync have copied whole seconds.
        let has_same_time = model.mtime == found.mtime && [0, model.mtime_nsec].contains(&found.mtime_nsec);
        found.mode & PERMISSIONS == 0
            || self.comparison.filter(|it| !it.copied.borrow().contains(&model.gfid)).is_some_and(
                |comparison| {
                    let is_recent =
                        |since_s: u64| (model.ctime.max(0) as u64).saturating_add(CLOCK_SKEW_S) >= since_s;
                    model.size != found.size
                        || !has_same_time
                        || comparison.suspect_since_s.is_some_and(is_recent)
                },
            )
    }

    /// Returns whether it has changed anything. Writing has cleared set-ID bits and changed the times.
    async fn copy_metadata(
        &self,
        original: &Inode,
        model: &Iatt,
        copy: &Arc<Inode>,
        found: &Iatt,
        is_written: bool,
    ) -> Result<bool> {
        let (secondary, caller) = (self.volumes.secondary, &Caller::default());
        let mut has_changed = is_written;
        if (model.uid, model.gid) != (found.uid, found.gid) {
            let owner =
                SetAttributes { uid: Some(model.uid), gid: Some(model.gid), ..SetAttributes::default() };
            secondary.set_attributes(caller, copy, &owner).await?;
            has_changed = true;
        }
        let (wanted, present) = (
            self.xattrs(self.volumes.primary, original, model).await?,
            self.xattrs(secondary, copy, model).await?,
        );
        for name in wanted.keys().chain(present.keys().filter(|name| !wanted.contains_key(*name))) {
            if wanted.get(name) != present.get(name) {
                secondary.copy_xattr(caller, copy, name, wanted.get(name).map(Vec::as_slice)).await?;
                has_changed = true;
            }
        }
        has_changed |= permissions(model) != permissions(found)
            || (model.mtime, model.mtime_nsec) != (found.mtime, found.mtime_nsec);
        if has_changed {
            let mode = (!FileType::from_raw_mode(model.mode).is_symlink()).then(|| permissions(model));
            let (atime, mtime) =
                (Some((model.atime, model.atime_nsec)), Some((model.mtime, model.mtime_nsec)));
            secondary
                .set_attributes(caller, copy, &SetAttributes { mode, atime, mtime, uid: None, gid: None })
                .await?;
        }
        Ok(has_changed)
    }

    async fn xattrs(
        &self,
        volume: &FileSystem,
        inode: &Inode,
        model: &Iatt,
    ) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        let caller = &Caller::default();
        let mut all = match volume.xattrs(caller, inode, b"").await {
            Err(Errno::NODATA) => Vec::new(),
            listed => listed?,
        };
        all.retain(|(name, _)| match name {
            _ if name.starts_with(b"system.posix_acl_") => self.options.copies_acls,
            _ if name.starts_with(XATTR_PREFIX) => false,
            // The bricks' own file systems and translators set these.
            _ if name == b"security.selinux"
                || name.starts_with(b"trusted.SGI_")
                || name.starts_with(b"trusted.bit-rot.") =>
            {
                false
            }
            _ => {
                self.options.copies_xattrs
                    && [&b"user."[..], b"security.", b"trusted."].iter().any(|it| name.starts_with(it))
            }
        });
        if self.options.has_shards && is_file(model) {
            all.extend(volume.shard_xattrs(caller, inode).await?);
        }
        Ok(all.into_iter().collect())
    }
}

//! Copies an inode's owner, xattrs, mode and times.

use std::collections::BTreeMap;

use gluster_client::{Errno, FileSystem, Inode, SetAttributes};
use gluster_format::iatt::Iatt;
use gluster_format::quota;
use gluster_format::rpc::Caller;
use rustix::fs::FileType;

use super::Mirror;
use super::contents::Original;
use crate::unsynced::XATTR_PREFIX;
use crate::volumes::Found;

pub const PERMISSIONS: u32 = 0o7777;

/// The mode bits that mark a file while a rebalance moves it.
const MIGRATING: u32 = 0o3000;

pub type Xattrs = BTreeMap<Vec<u8>, Vec<u8>>;

pub fn is_file(found: &Iatt) -> bool {
    FileType::from_raw_mode(found.mode).is_file()
}

pub fn permissions(found: &Iatt) -> u32 {
    let is_migrating = is_file(found) && found.mode & MIGRATING == MIGRATING;
    found.mode & PERMISSIONS & !(if is_migrating { MIGRATING } else { 0 })
}

pub const fn mtime(found: &Iatt) -> (i64, u32) {
    (found.mtime, found.mtime_nsec)
}

pub const fn ctime(found: &Iatt) -> (i64, u32) {
    (found.ctime, found.ctime_nsec)
}

impl Mirror<'_> {
    /// Returns whether it has changed anything. Writing has cleared set-ID bits and changed the times.
    pub(super) async fn copy_metadata(
        &self,
        original: &Original<'_>,
        (copy, found): &Found,
        is_written: bool,
    ) -> Result<bool, Errno> {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        let model = &original.attributes;
        let mut has_changed = is_written;
        if (model.uid, model.gid) != (found.uid, found.gid) {
            let owner =
                SetAttributes { uid: Some(model.uid), gid: Some(model.gid), ..SetAttributes::default() };
            secondary.set_attributes(caller, copy, &owner).await?;
            has_changed = true;
        }
        let wanted = &original.xattrs;
        let present = self.xattrs(secondary, copy, model).await?;
        for name in wanted.keys().chain(present.keys().filter(|name| !wanted.contains_key(*name))) {
            if wanted.get(name) != present.get(name) {
                secondary.copy_xattr(caller, copy, name, wanted.get(name).map(Vec::as_slice)).await?;
                has_changed = true;
            }
        }
        has_changed |= permissions(model) != permissions(found) || mtime(model) != mtime(found);
        if has_changed {
            let mode = (!FileType::from_raw_mode(model.mode).is_symlink()).then(|| permissions(model));
            let atime = Some((model.atime, model.atime_nsec));
            let attributes = SetAttributes { mode, atime, mtime: Some(mtime(model)), uid: None, gid: None };
            secondary.set_attributes(caller, copy, &attributes).await?;
        }
        Ok(has_changed)
    }

    fn is_copied(&self, xattr: &[u8]) -> bool {
        let begins_with = |prefixes: &[&[u8]]| prefixes.iter().any(|prefix| xattr.starts_with(prefix));
        if begins_with(&[b"system.posix_acl_"]) {
            return self.options.copies_acls;
        }
        // The bricks' own file systems and translators set these.
        let is_local = xattr == b"security.selinux"
            || begins_with(&[XATTR_PREFIX, b"trusted.SGI_", b"trusted.bit-rot."]);
        self.options.copies_xattrs && !is_local && begins_with(&[b"user.", b"security.", b"trusted."])
    }

    /// Those xattrs of an inode that are replicated.
    pub(super) async fn xattrs(
        &self,
        volume: &FileSystem,
        inode: &Inode,
        model: &Iatt,
    ) -> Result<Xattrs, Errno> {
        let caller = &Caller::default();
        let mut all = match volume.xattrs(caller, inode, b"").await {
            Err(Errno::NODATA) => Vec::new(),
            listed => listed?,
        };
        all.retain(|(name, _)| self.is_copied(name));
        if self.options.has_shards && is_file(model) {
            all.extend(volume.shard_xattrs(caller, inode).await?);
        }
        if self.situation.copies_limits && inode.is_directory() {
            for name in [quota::LIMIT, quota::LIMIT_OBJECTS].map(str::as_bytes) {
                match volume.stored_xattr(caller, inode, name).await {
                    Ok(limit) => all.push((name.to_vec(), limit)),
                    Err(Errno::NODATA) => {}
                    Err(errno) => return Err(errno),
                }
            }
        }
        Ok(all.into_iter().collect())
    }
}

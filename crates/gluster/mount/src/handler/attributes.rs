//! GETATTR, SETATTR and STATFS.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use fuse::abi::{
    Attr, AttrOut, EntryOut, FATTR_ATIME, FATTR_ATIME_NOW, FATTR_FH, FATTR_GID, FATTR_KILL_SUIDGID,
    FATTR_MODE, FATTR_MTIME, FATTR_MTIME_NOW, FATTR_SIZE, FATTR_UID, ROOT_ID, SetattrIn, StatfsOut,
};
use fuse::{Answer, Errno};
use gluster_client::{FileSystem, Inode, SetAttributes};
use gluster_format::Gfid;
use gluster_format::iatt::{Iatt, LACKS_STORED_TIMES};
use gluster_format::rpc::{CallTime, Caller};

use super::{Handler, Outcome, to_fuse_errno};
use crate::kernel_cache::PendingReply;
use crate::nodes::inode_number;

fn attr(ino: u64, found: &Iatt) -> Attr {
    Attr {
        ino,
        size: found.size,
        blocks: found.blocks,
        atime: found.atime as u64,
        mtime: found.mtime as u64,
        ctime: found.ctime as u64,
        atimensec: found.atime_nsec,
        mtimensec: found.mtime_nsec,
        ctimensec: found.ctime_nsec,
        mode: found.mode,
        nlink: found.nlink,
        uid: found.uid,
        gid: found.gid,
        rdev: found.device_number(),
        blksize: found.blksize,
        flags: 0,
    }
}

/// Resolves a name. An inode from before `features.ctime` gets stored times on this occasion.
pub(super) async fn lookup(
    caller: &Caller<'_>,
    volume: &FileSystem,
    parent: &Inode,
    name: &[u8],
) -> Result<(Arc<Inode>, Iatt), Errno> {
    let (inode, found) = volume.lookup(caller, parent, name).await.map_err(to_fuse_errno)?;
    if found.flags & LACKS_STORED_TIMES != 0
        && let Err(errno) = Box::pin(volume.store_times(&inode, &found)).await
    {
        tracing::debug!("cannot store the times of '{}': {errno:?}", name.escape_ascii());
    }
    Ok((inode, found))
}

impl Handler {
    pub(super) fn entry(&self, inode: Arc<Inode>, found: &Iatt) -> EntryOut {
        EntryOut { nodeid: self.nodes.register(inode), attr: self.attr(found), ..EntryOut::default() }
    }

    pub(super) fn attr(&self, found: &Iatt) -> Attr {
        /// The two mode bits that mark a file under migration, which applications must not see
        /// (`DHT_STRIP_PHASE1_FLAGS`).
        const PHASE_ONE_BITS: u32 = 0o3000;
        let is_file = found.mode & 0o170_000 == 0o100_000;
        let is_moved =
            self.is_distributed.load(Relaxed) && is_file && found.mode & PHASE_ONE_BITS == PHASE_ONE_BITS;
        Attr {
            mode: if is_moved { found.mode & !PHASE_ONE_BITS } else { found.mode },
            ..attr(self.ino(&found.gfid), found)
        }
    }

    /// The inode number that applications see, folded to 32 bits with `enable-ino32` (`GF_FUSE_SQUASH_INO`).
    pub(super) fn ino(&self, gfid: &Gfid) -> u64 {
        let whole: u64 = inode_number(if self.nodes.is_root(gfid) { &gluster_format::ROOT } else { gfid });
        // readdir(3) skips an entry whose number is 0.
        if self.options.has_32_bit_inodes {
            ((whole ^ whole >> 32) & u64::from(u32::MAX)).max(1)
        } else {
            whole
        }
    }

    pub(super) fn attributes(&self, found: &Iatt) -> Answer {
        Answer::Attr(AttrOut::new(self.attr(found), Duration::ZERO))
    }

    pub(super) async fn set_attributes(
        &self,
        caller: &Caller<'_>,
        volume: &FileSystem,
        inode: &Arc<Inode>,
        args: &SetattrIn,
        pending: &PendingReply,
    ) -> Outcome {
        let is = |bit: u32| args.valid & bit != 0;
        let mut found = None;
        if is(FATTR_SIZE) {
            let file = if is(FATTR_FH) { self.files.get(args.fh).ok() } else { None };
            found = Some(match file {
                Some(file) => file.volume.truncate_open(caller, &file.handle, args.size).await,
                None => volume.truncate(caller, inode, args.size).await,
            });
        }
        let now: Duration =
            std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        // The new ctime must equal the times that are set to the present.
        let time = Some(CallTime { s: now.as_secs(), nsec: now.subsec_nanos(), changes: 0 });
        let caller = &Caller { time, ..caller.clone() };
        let now: (i64, u32) = (now.as_secs() as i64, now.subsec_nanos());
        let time = |given: u32, current: u32, s: u64, nsec: u32| {
            if is(current) { Some(now) } else { is(given).then_some((s as i64, nsec)) }
        };
        let changes = SetAttributes {
            mode: is(FATTR_MODE).then_some(args.mode & 0o7777),
            uid: is(FATTR_UID).then_some(args.uid),
            gid: is(FATTR_GID).then_some(args.gid),
            atime: time(FATTR_ATIME, FATTR_ATIME_NOW, args.atime, args.atimensec),
            mtime: time(FATTR_MTIME, FATTR_MTIME_NOW, args.mtime, args.mtimensec),
        };
        if found.is_none()
            && changes != SetAttributes::default()
            && let Some(expected) = volume.buffer_attributes(caller, inode, &changes)
        {
            pending.mark_as_estimate();
            return Ok(self.attributes(&expected));
        }
        let found = match found.transpose().map_err(to_fuse_errno)? {
            Some(found) if changes == SetAttributes::default() => found,
            _ => volume.set_attributes(caller, inode, &changes).await.map_err(to_fuse_errno)?,
        };
        // An empty SETATTR precedes an unprivileged write to a set-ID file.
        let is_empty = changes == SetAttributes::default() && !is(FATTR_SIZE);
        if is(FATTR_KILL_SUIDGID) || is_empty && !self.options.has_capabilities {
            return Ok(self.attributes(&self.drop_privileges(volume, inode, found).await?));
        }
        Ok(self.attributes(&found))
    }

    /// Clears a file's set-ID bits after a write or truncation, which `HANDLE_KILLPRIV_V2` leaves to the
    /// daemon. Returns the resulting attributes.
    pub(super) async fn drop_privileges(
        &self,
        volume: &FileSystem,
        inode: &Arc<Inode>,
        found: Iatt,
    ) -> Result<Iatt, Errno> {
        let mode = self.attr(&found).mode & 0o7777;
        let bits = if mode & libc::S_IXGRP == 0 { libc::S_ISUID } else { libc::S_ISUID | libc::S_ISGID };
        if mode & bits == 0 || inode.is_directory() {
            return Ok(found);
        }
        let changes = SetAttributes { mode: Some(mode & !bits), ..SetAttributes::default() };
        Box::pin(volume.set_attributes(&Caller::default(), inode, &changes)).await.map_err(to_fuse_errno)
    }

    pub(super) async fn statfs(
        &self,
        caller: &Caller<'_>,
        volume: &FileSystem,
        inode: Arc<Inode>,
    ) -> Outcome {
        volume.await_all_deferred().await;
        // The mount's root may be a subdirectory with a quota.
        let directory: Arc<Inode> =
            if inode.is_directory() { inode } else { self.inode(volume, ROOT_ID).await? };
        let found = volume.statfs(caller, &directory).await.map_err(to_fuse_errno)?;
        Ok(Answer::Statfs(StatfsOut {
            blocks: found.blocks,
            bfree: found.bfree,
            bavail: found.bavail,
            files: found.files,
            ffree: found.ffree,
            bsize: found.bsize as u32,
            namelen: found.namemax as u32,
            frsize: found.frsize as u32,
            ..StatfsOut::default()
        }))
    }
}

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

/// The present, in seconds and nanoseconds since the Unix epoch.
pub(super) fn now() -> (i64, u32) {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    (now.as_secs() as i64, now.subsec_nanos())
}

/// What a SETATTR changes apart from the size. A truncation sets the mtime to the present by itself.
pub(super) fn requested_changes(args: &SetattrIn, now: (i64, u32)) -> SetAttributes {
    let is = |bit: u32| args.valid & bit != 0;
    let time = |given: u32, current: u32, s: u64, nsec: u32| match is(current) {
        true => (!is(FATTR_SIZE)).then_some(now),
        false => is(given).then_some((s as i64, nsec)),
    };
    SetAttributes {
        mode: is(FATTR_MODE).then_some(args.mode & 0o7777),
        uid: is(FATTR_UID).then_some(args.uid),
        gid: is(FATTR_GID).then_some(args.gid),
        atime: time(FATTR_ATIME, FATTR_ATIME_NOW, args.atime, args.atimensec),
        mtime: time(FATTR_MTIME, FATTR_MTIME_NOW, args.mtime, args.mtimensec),
    }
}

/// Resolves a name, and takes a hold on its inode if `holds`. An inode from before `features.ctime` gets stored times on this occasion.
pub(super) async fn lookup(
    caller: &Caller<'_>,
    volume: &FileSystem,
    (parent, name): (&Inode, &[u8]),
    holds: bool,
) -> Result<(Arc<Inode>, Iatt), Errno> {
    let found = if holds {
        Box::pin(volume.lookup_and_hold(caller, parent, name)).await
    } else {
        volume.lookup(caller, parent, name).await
    };
    let (inode, found) = found.map_err(to_fuse_errno)?;
    if found.flags & LACKS_STORED_TIMES != 0
        && let Err(errno) = Box::pin(volume.store_times(&inode, &found)).await
    {
        tracing::debug!("cannot store the times of '{}': {errno:?}", name.escape_ascii());
    }
    Ok((inode, found))
}

impl Handler {
    pub(super) fn entry(&self, inode: Arc<Inode>, found: &Iatt) -> EntryOut {
        inode.note_attributes(found);
        let gfid = inode.gfid;
        let nodeid = self.nodes.register(inode);
        self.own_writes.note_revealed(nodeid);
        EntryOut {
            nodeid,
            generation: self.nodes.generation(nodeid, &gfid),
            attr: self.attr(found),
            ..EntryOut::default()
        }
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
        let whole = inode_number(if self.nodes.is_root(gfid) { &gluster_format::ROOT } else { gfid });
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
        let now = now();
        // The new ctime must equal the times that are set to the present.
        let time = Some(CallTime { s: now.0 as u64, nsec: now.1, changes: 0 });
        let caller = &Caller { time, ..caller.clone() };
        let changes = requested_changes(args, now);
        let is_empty = changes == SetAttributes::default();
        let found = match found.transpose().map_err(to_fuse_errno)? {
            Some(found) if is_empty => found,
            _ if self.is_privilege_removal(caller, volume, inode, args).await? => {
                let found = volume.attributes(caller, inode).await.map_err(to_fuse_errno)?;
                return Ok(self.attributes(&self.drop_privileges(caller, volume, inode, found).await?));
            }
            _ => volume.set_attributes(caller, inode, &changes).await.map_err(to_fuse_errno)?,
        };
        // An empty SETATTR precedes an unprivileged change of a set-ID file, and any change of one with capabilities.
        let precedes_change =
            is_empty && !is(FATTR_SIZE) && (caller.uid != 0 || !self.options.has_capabilities);
        if is(FATTR_KILL_SUIDGID) || precedes_change {
            return Ok(self.attributes(&self.drop_privileges(caller, volume, inode, found).await?));
        }
        inode.note_attributes(&found);
        Ok(self.attributes(&found))
    }

    /// Whether a change of mode is the kernel's own removal of set-ID bits, which bricks would refuse to any writer but
    /// the owner. The kernel asks for that only without `HANDLE_KILLPRIV_V2`, and lets no chmod(2) of such a writer pass.
    async fn is_privilege_removal(
        &self,
        caller: &Caller<'_>,
        volume: &FileSystem,
        inode: &Arc<Inode>,
        args: &SetattrIn,
    ) -> Result<bool, Errno> {
        if !self.options.has_capabilities || caller.uid == 0 || args.valid & FATTR_MODE == 0 {
            return Ok(false);
        }
        let found = Box::pin(volume.attributes(caller, inode)).await.map_err(to_fuse_errno)?;
        let set_id = libc::S_ISUID | libc::S_ISGID;
        // The bricks have already cleared the bits in a truncation.
        let removable = if args.valid & FATTR_SIZE == 0 { found.mode & set_id } else { set_id };
        Ok(caller.uid != found.uid && (found.mode ^ args.mode) & 0o7777 & !removable == 0)
    }

    /// Clears a file's set-ID bits after `writer` has changed it, which `HANDLE_KILLPRIV_V2` leaves to the daemon.
    /// Returns the resulting attributes.
    pub(super) async fn drop_privileges(
        &self,
        writer: &Caller<'_>,
        volume: &FileSystem,
        inode: &Arc<Inode>,
        found: Iatt,
    ) -> Result<Iatt, Errno> {
        let mode = self.attr(&found).mode & 0o7777;
        let is_member = writer.uid == 0 || writer.gid == found.gid || writer.groups.contains(&found.gid);
        // As in `setattr_should_drop_sgid`.
        let keeps_group_bit = mode & libc::S_IXGRP == 0 && is_member;
        let bits = if keeps_group_bit { libc::S_ISUID } else { libc::S_ISUID | libc::S_ISGID };
        if mode & bits == 0 || inode.is_directory() {
            return Ok(found);
        }
        let changes = SetAttributes { mode: Some(mode & !bits), ..SetAttributes::default() };
        // Root may be squashed.
        let owner = Caller { uid: found.uid, gid: found.gid, ..Caller::default() };
        Box::pin(volume.set_attributes(&owner, inode, &changes)).await.map_err(to_fuse_errno)
    }

    pub(super) async fn statfs(
        &self,
        caller: &Caller<'_>,
        volume: &FileSystem,
        inode: Arc<Inode>,
    ) -> Outcome {
        // The mount's root may be a subdirectory with a quota.
        let directory = if inode.is_directory() { inode } else { self.inode(volume, ROOT_ID).await? };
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

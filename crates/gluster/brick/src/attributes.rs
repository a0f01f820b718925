//! Builds the `iatt` that clients see from `stat` and the client-supplied times in `trusted.glusterfs.mdata`
//! (`features.ctime`).

use gluster_format::iatt::{BASIC, Iatt, Times, replaces_mtime};
use gluster_format::rpc::{ATIME, CTIME, CallTime, MTIME};
use gluster_format::{Gfid, brick};
use rustix::fs::{FileType, Stat, XattrFlags};
use rustix::io::{Errno, Result};

use crate::object::Object;
use crate::striped_locks::StripedLocks;

/// The `iatt` validity flags `IATT_INO` and `IATT_GFID`.
const WITH_GFID: u64 = 0x1100;

/// The unit of `st_blocks`.
pub const BLOCK_BYTES: u64 = 512;

/// The special `tv_nsec` values `UTIME_OMIT` and `UTIME_NOW` of utimensat(2).
pub const OMIT: i64 = 0x3fff_fffe;
pub const NOW: i64 = 0x3fff_ffff;

/// Selects which time flags in the RPC header apply: those for the inode itself, or those for its parent
/// directory.
#[derive(Clone, Copy, Debug)]
pub enum TimeScope {
    Inode,
    Parent,
}

/// Converts a `stat` to an `iatt`. The gfid handle is not counted in `nlink`. The inode number is the low
/// half of the gfid, so all bricks report the same one.
pub fn iatt(gfid: Option<Gfid>, stat: &Stat, times: Option<&Times>) -> Iatt {
    let is_directory = FileType::from_raw_mode(stat.st_mode).is_dir();
    let nlink = stat.st_nlink as u32;
    let major = rustix::fs::major(stat.st_rdev);
    let minor = rustix::fs::minor(stat.st_rdev);
    let own = Times {
        atime: stat.st_atime,
        mtime: stat.st_mtime,
        ctime: stat.st_ctime,
        atime_nsec: stat.st_atime_nsec as u32,
        mtime_nsec: stat.st_mtime_nsec as u32,
        ctime_nsec: stat.st_ctime_nsec as u32,
    };
    let times = times.unwrap_or(&own);
    Iatt {
        gfid: gfid.unwrap_or_default(),
        flags: if gfid.is_some() { BASIC } else { BASIC & !WITH_GFID },
        ino: gfid.map_or(u64::MAX, |gfid| u128::from_be_bytes(gfid) as u64),
        dev: stat.st_dev,
        rdev: u64::from(major) << 32 | u64::from(minor),
        size: stat.st_size as u64,
        // Blocks beyond the file size hold file system metadata and differ between bricks.
        blocks: (stat.st_blocks as u64).min((stat.st_size as u64).div_ceil(BLOCK_BYTES)),
        atime: times.atime,
        mtime: times.mtime,
        ctime: times.ctime,
        atime_nsec: times.atime_nsec,
        mtime_nsec: times.mtime_nsec,
        ctime_nsec: times.ctime_nsec,
        nlink: if is_directory { nlink } else { nlink.saturating_sub(1) },
        uid: stat.st_uid,
        gid: stat.st_gid,
        blksize: stat.st_blksize as u32,
        mode: stat.st_mode,
        ..Iatt::default()
    }
}

/// Reads `trusted.glusterfs.mdata`. Returns `None` if the xattr is missing or malformed.
pub fn times(object: &Object) -> Result<Option<Times>> {
    Ok(object.xattr(brick::MDATA)?.and_then(|bytes| brick::decode_mdata(&bytes).ok()))
}

/// Sets the inode's atime, mtime and ctime, as far as the RPC header's time flags select them, to the
/// client's timestamp. Returns the earlier times and the new attributes. An earlier call does not undo a later one, because calls
/// from different clients can arrive in any order.
pub fn touch(
    object: &Object,
    gfid: Gfid,
    call: Option<CallTime>,
    scope: TimeScope,
    inode_locks: &StripedLocks,
) -> Result<(Option<Times>, Iatt)> {
    let unchanged = || {
        let times = times(object)?;
        let attributes = iatt(Some(gfid), &object.stat()?, times.as_ref());
        Ok((times, attributes))
    };
    let changes = call.map_or(0, |call| match scope {
        TimeScope::Inode => call.changes,
        TimeScope::Parent => call.changes >> 3,
    });
    let Some(call) = call.filter(|_| changes & (CTIME | MTIME | ATIME) != 0) else {
        return unchanged();
    };
    let now = (call.s as i64, call.nsec);
    let _guard = inode_locks.lock(&gfid);
    let old = times(object)?;
    let mut new = old.clone().unwrap_or_else(|| times_at_creation(call));
    let later = |s: &mut i64, nsec: &mut u32| {
        if now > (*s, *nsec) {
            (*s, *nsec) = now;
        }
    };
    if changes & MTIME != 0 && replaces_mtime(now, (new.mtime, new.mtime_nsec), (new.ctime, new.ctime_nsec)) {
        (new.mtime, new.mtime_nsec) = now;
    }
    if changes & CTIME != 0 {
        later(&mut new.ctime, &mut new.ctime_nsec);
    }
    if changes & ATIME != 0 {
        later(&mut new.atime, &mut new.atime_nsec);
    }
    if old.as_ref() != Some(&new) {
        match object.set_xattr(brick::MDATA, &brick::encode_mdata(&new), XattrFlags::empty()) {
            // The operation itself has taken effect, and may be the unlink that frees a full disk.
            Err(Errno::NOSPC) => return unchanged(),
            stored => stored?,
        }
    }
    Ok((old, iatt(Some(gfid), &object.stat()?, Some(&new))))
}

/// The times of a new inode: atime, mtime and ctime are all the given instant.
pub fn times_at_creation(time: CallTime) -> Times {
    let s = time.s as i64;
    let nsec = time.nsec;
    Times { atime: s, mtime: s, ctime: s, atime_nsec: nsec, mtime_nsec: nsec, ctime_nsec: nsec }
}

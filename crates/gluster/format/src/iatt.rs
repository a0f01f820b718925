//! Inode attributes (`struct iatt`) on the wire.

use crate::Gfid;
use crate::xdr::structures;

/// Value of [`Iatt::flags`] when the fields of lstat(2) and the gfid are valid: `IATT_TYPE` to `IATT_BLOCKS`,
/// and `IATT_GFID`.
pub const BASIC: u64 = 0x17ff;

/// Lockstep's addition to [`Iatt::flags`] in the reply to a named LOOKUP: `features.ctime` is on, but the inode has
/// no stored times yet. GlusterFS ignores it.
pub const LACKS_STORED_TIMES: u64 = 1 << 63;

structures! {
    /// An inode's attributes, as lstat(2) returns them (`gfx_iattx`). Sizes are in bytes, `blocks` in units
    /// of 512 bytes.
    Iatt {
        gfid: Gfid,
        /// A mask of `IATT_*` bits that says which fields are valid.
        flags: u64,
        ino: u64,
        dev: u64,
        rdev: u64,
        size: u64,
        blocks: u64,
        attributes: u64,
        attributes_mask: u64,
        atime: i64,
        mtime: i64,
        ctime: i64,
        btime: i64,
        atime_nsec: u32,
        mtime_nsec: u32,
        ctime_nsec: u32,
        btime_nsec: u32,
        nlink: u32,
        uid: u32,
        gid: u32,
        blksize: u32,
        /// Type and permissions, as `st_mode`.
        mode: u32,
    }

    /// The three timestamps that clients assign with `features.utime` (`gfx_mdata_iatt`).
    Times {
        atime: i64,
        mtime: i64,
        ctime: i64,
        atime_nsec: u32,
        mtime_nsec: u32,
        ctime_nsec: u32,
    }

    /// Inode attributes in the encoding of protocol version 3 (`gf_iatt`), which upcalls still use.
    OldIatt {
        gfid: Gfid,
        ino: u64,
        dev: u64,
        mode: u32,
        nlink: u32,
        uid: u32,
        gid: u32,
        rdev: u64,
        size: u64,
        blksize: u32,
        blocks: u64,
        atime: u32,
        atime_nsec: u32,
        mtime: u32,
        mtime_nsec: u32,
        ctime: u32,
        ctime_nsec: u32,
    }
}

impl From<&Iatt> for OldIatt {
    fn from(new: &Iatt) -> Self {
        Self {
            gfid: new.gfid,
            ino: new.ino,
            dev: new.dev,
            mode: new.mode,
            nlink: new.nlink,
            uid: new.uid,
            gid: new.gid,
            rdev: new.rdev,
            size: new.size,
            blksize: new.blksize,
            blocks: new.blocks,
            atime: new.atime as u32,
            atime_nsec: new.atime_nsec,
            mtime: new.mtime as u32,
            mtime_nsec: new.mtime_nsec,
            ctime: new.ctime as u32,
            ctime_nsec: new.ctime_nsec,
        }
    }
}

impl Iatt {
    /// Converts `rdev` to the kernel's encoding (`new_encode_dev`). GlusterFS stores major and minor in 32
    /// bits each (`ia_makedev`).
    pub const fn device_number(&self) -> u32 {
        let major = (self.rdev >> 32) as u32;
        let minor = self.rdev as u32;
        minor & 0xff | major << 8 | (minor & !0xff) << 12
    }
}

/// Whether a change of contents at `time` replaces an inode's `mtime`. Calls can arrive in any order, so an mtime never
/// moves backwards, unless it lies beyond the `ctime`: utimes(2) has then set it to the future.
pub fn replaces_mtime(time: (i64, u32), mtime: (i64, u32), ctime: (i64, u32)) -> bool {
    time > mtime.min(ctime)
}

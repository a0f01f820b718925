//! Attributes of an inode.

use crate::Gfid;
use crate::xdr::structures;

/// All that lstat(2) and the gfid tell: `IATT_TYPE` to `IATT_BLOCKS`, and `IATT_GFID`.
pub const BASIC: u64 = 0x17ff;

structures! {
    /// `gfx_iattx`: attributes as lstat(2) has them, and which of them are valid. Sizes in bytes, `blocks` of 512.
    Iatt {
        gfid: Gfid,
        /// `IATT_*`: which fields mean something.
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

    /// `gfx_mdata_iatt`: the three times that clients keep (`features.utime`).
    Times {
        atime: i64,
        mtime: i64,
        ctime: i64,
        atime_nsec: u32,
        mtime_nsec: u32,
        ctime_nsec: u32,
    }

    /// `gf_iatt`: attributes in version 3 of the programs, which notifications of servers still use.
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
    /// The kernel's number of a device (`new_encode_dev`); GlusterFS has major and minor in a half each (`ia_makedev`).
    pub const fn device_number(&self) -> u32 {
        let (major, minor) = ((self.rdev >> 32) as u32, self.rdev as u32);
        minor & 0xff | major << 8 | (minor & !0xff) << 12
    }
}

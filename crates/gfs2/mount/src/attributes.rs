//! Converts inode attributes and chattr(1) flags between the GFS2 and FUSE representations.

use std::time::Duration;

use fuse::abi::{
    Attr, EntryOut, FATTR_ATIME, FATTR_ATIME_NOW, FATTR_FH, FATTR_GID, FATTR_MODE, FATTR_MTIME,
    FATTR_MTIME_NOW, FATTR_SIZE, FATTR_UID, FsXattr, ROOT_ID, SetattrIn,
};
use gfs2_fs::{AttributeChanges, Attributes, DeviceNumber, FileType, Flags, Timestamp};

/// The timeout of cached attributes and entries. It can be long, because the mount invalidates them
/// explicitly.
pub const CACHE_TIMEOUT: Duration = Duration::from_secs(86_400);

const SECTOR_BYTES: u64 = 512;

/// Encodes a major and minor number as the kernel's 32-bit device number (`new_encode_dev`).
fn encode_device(DeviceNumber { major, minor }: DeviceNumber) -> u32 {
    minor & 0xff | major << 8 | (minor & !0xff) << 12
}

/// Decodes the kernel's 32-bit device number into major and minor number (`new_decode_dev`).
pub fn decode_device(number: u32) -> DeviceNumber {
    DeviceNumber { major: number >> 8 & 0xfff, minor: number & 0xff | number >> 12 & 0xfff00 }
}

/// Converts an inode's attributes to the FUSE form used for stat(2).
pub fn attr(inode: &Attributes, block_bytes: u32) -> Attr {
    Attr {
        ino: inode.ino,
        size: inode.size,
        blocks: inode.blocks * (u64::from(block_bytes) / SECTOR_BYTES),
        atime: inode.atime.s as u64,
        mtime: inode.mtime.s as u64,
        ctime: inode.ctime.s as u64,
        atimensec: inode.atime.ns,
        mtimensec: inode.mtime.ns,
        ctimensec: inode.ctime.ns,
        mode: inode.mode,
        nlink: inode.nlink,
        uid: inode.uid,
        gid: inode.gid,
        rdev: encode_device(inode.device),
        blksize: block_bytes,
        flags: 0,
    }
}

/// Builds the reply to LOOKUP and to requests that create an inode, cacheable for `valid`.
pub fn entry(inode: &Attributes, root: u64, block_bytes: u32, valid: Duration) -> EntryOut {
    // The kernel made the root's inode itself, and would mark it as bad for any other generation.
    let generation = if inode.ino == root { 0 } else { inode.generation };
    let found = EntryOut::found(attr(inode, block_bytes), generation, valid);
    EntryOut { nodeid: node_id(inode.ino, root), ..found }
}

/// The FUSE node ID of an inode: its inode number, except that the root directory is `ROOT_ID`.
pub fn node_id(ino: u64, root: u64) -> u64 {
    if ino == root { ROOT_ID } else { ino }
}

/// Extracts the attribute changes from a SETATTR request, except for the size.
pub fn changes(setattr: &SetattrIn, now: Timestamp) -> AttributeChanges {
    let is = |bit: u32| setattr.valid & bit != 0;
    let time = |given: u32, current: u32, s: u64, ns: u32| {
        if is(current) { Some(now) } else { is(given).then_some(Timestamp { s: s as i64, ns }) }
    };
    let ignored_flags = if is(FATTR_FH) && !is(FATTR_SIZE) {
        // The kernel is flushing the times of cached writes. The file may have become immutable since.
        Flags::IMMUTABLE | Flags::APPEND_ONLY
    } else if is(FATTR_ATIME_NOW) && is(FATTR_MTIME_NOW) && !is(FATTR_MODE | FATTR_UID | FATTR_GID) {
        // Setting both times to now (`touch`) is allowed on an append-only file.
        Flags::APPEND_ONLY
    } else {
        Flags::default()
    };
    AttributeChanges {
        mode: is(FATTR_MODE).then_some(setattr.mode),
        uid: is(FATTR_UID).then_some(setattr.uid),
        gid: is(FATTR_GID).then_some(setattr.gid),
        atime: time(FATTR_ATIME, FATTR_ATIME_NOW, setattr.atime, setattr.atimensec),
        mtime: time(FATTR_MTIME, FATTR_MTIME_NOW, setattr.mtime, setattr.mtimensec),
        ignored_flags,
    }
}

/// Maps one chattr(1) flag to the dinode flags of files and of directories.
struct Flag {
    /// The `FS_*_FL` bit of this chattr(1) flag in linux/fs.h.
    bit: u32,
    /// The `FS_XFLAG_*` bit of this chattr(1) flag in linux/fs.h, or 0 if it has none.
    xflag: u32,
    of_file: Flags,
    of_directory: Flags,
}

impl Flag {
    const fn new(bit: u32, xflag: u32, of_file: Flags, of_directory: Flags) -> Self {
        Self { bit, xflag, of_file, of_directory }
    }

    fn of(&self, is_directory: bool) -> Flags {
        if is_directory { self.of_directory } else { self.of_file }
    }
}

const CHATTR: &[Flag] = &[
    Flag::new(0x0000_0008, 0x20, Flags::SYNC, Flags::SYNC),
    Flag::new(0x0000_0010, 0x08, Flags::IMMUTABLE, Flags::IMMUTABLE),
    Flag::new(0x0000_0020, 0x10, Flags::APPEND_ONLY, Flags::APPEND_ONLY),
    Flag::new(0x0000_0080, 0x40, Flags::NO_ATIME, Flags::NO_ATIME),
    Flag::new(0x0000_4000, 0, Flags::JDATA, Flags::INHERIT_JDATA),
    Flag::new(0x0002_0000, 0, Flags::TOP_DIR, Flags::TOP_DIR),
];

fn bits(inode: &Attributes, bit: impl Fn(&Flag) -> u32) -> u32 {
    let is_directory = inode.file_type() == Some(FileType::Directory);
    let set = CHATTR.iter().filter(|flag| inode.flags.contains(flag.of(is_directory)));
    set.fold(0, |all, flag| all | bit(flag))
}

/// The result of `FS_IOC_GETFLAGS`, as shown by lsattr(1). A hashed directory has `FS_INDEX_FL`.
pub fn chattr_flags(inode: &Attributes) -> u32 {
    let hashed = if inode.flags.contains(Flags::EXHASH) { 0x0000_1000 } else { 0 };
    hashed | bits(inode, |flag| flag.bit)
}

/// The result of `FS_IOC_FSGETXATTR`, which the kernel also requests before it sets any flags.
pub fn fsxattr(inode: &Attributes) -> FsXattr {
    FsXattr { xflags: bits(inode, |flag| flag.xflag), ..FsXattr::default() }
}

/// Converts the bits in `wanted` to dinode flags, and returns them with the mask of all settable flags.
/// Returns `None` if a bit is neither known nor in `ignored`.
fn flags(
    wanted: u32,
    ignored: u32,
    is_directory: bool,
    bit: impl Fn(&Flag) -> u32,
) -> Option<(Flags, Flags)> {
    let known = CHATTR.iter().filter(|flag| bit(flag) != 0);
    let mut set = Flags(0);
    let mut mask = Flags(0);
    let mut rest = wanted & !ignored;
    for flag in known {
        mask = mask | flag.of(is_directory);
        if wanted & bit(flag) != 0 {
            set = set | flag.of(is_directory);
            rest &= !bit(flag);
        }
    }
    (rest == 0).then_some((set, mask))
}

/// Converts an `FS_IOC_SETFLAGS` argument to dinode flags and their mask. Returns `None` if it has an
/// unsupported flag.
pub fn flags_of_chattr(wanted: u32, is_directory: bool) -> Option<(Flags, Flags)> {
    // Ignore `FS_INDEX_FL` and `FS_EXTENT_FL`, which tools pass back unchanged.
    flags(wanted, 0x0008_1000, is_directory, |flag| flag.bit)
}

/// Converts an `FS_IOC_FSSETXATTR` argument to dinode flags and their mask. Returns `None` for unsupported
/// flags, project IDs or extent sizes.
pub fn flags_of_fsxattr(wanted: &FsXattr, is_directory: bool) -> Option<(Flags, Flags)> {
    if (wanted.projid, wanted.extsize, wanted.cowextsize) != (0, 0, 0) {
        return None;
    }
    flags(wanted.xflags, 0, is_directory, |flag| flag.xflag)
}

#[cfg(test)]
mod tests {
    use fuse::abi::FsXattr;
    use gfs2_fs::Flags;

    use super::{decode_device, encode_device, flags_of_chattr, flags_of_fsxattr};

    #[test]
    fn flags_of_chattr_and_xfs_io() {
        let (set, mask) = flags_of_chattr(0x10, false).unwrap();
        assert!(set == Flags::IMMUTABLE && mask.contains(Flags::JDATA) && mask.contains(Flags::SYNC));
        assert!(flags_of_chattr(0x0080_0000, false).is_none(), "+C");
        let immutable = FsXattr { xflags: 8, ..FsXattr::default() };
        let (set, mask) = flags_of_fsxattr(&immutable, true).unwrap();
        assert!(set == Flags::IMMUTABLE && !mask.contains(Flags::INHERIT_JDATA));
        assert!(flags_of_fsxattr(&FsXattr { projid: 3, ..immutable }, true).is_none());
    }

    #[test]
    fn device_numbers() {
        for (major, minor) in [(1, 3), (7, 0), (259, 70_000), (4095, 0xfffff)] {
            let number = super::DeviceNumber { major, minor };
            assert_eq!(decode_device(encode_device(number)), number);
        }
    }
}

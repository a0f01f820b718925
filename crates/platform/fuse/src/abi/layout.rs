//! Structures of requests, answers and notifications.

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

macro_rules! layouts {
    ($($(#[$meta:meta])* $name:ident = $bytes:literal { $($field:ident: $kind:ty),* $(,)? })*) => {$(
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, Default, FromBytes, Immutable, IntoBytes, KnownLayout)]
        #[repr(C)]
        pub struct $name { $(pub $field: $kind),* }
        const _: () = assert!(size_of::<$name>() == $bytes);
    )*};
}

layouts! {
    /// `struct fuse_in_header`; `total_extlen` in units of 8 bytes.
    InHeader = 40 { len: u32, opcode: u32, unique: u64, nodeid: u64, uid: u32, gid: u32, pid: u32,
        total_extlen: u16, padding: u16 }
    /// The header of every reply and notification (`struct fuse_out_header`).
    OutHeader = 16 { len: u32, error: i32, unique: u64 }
    /// `struct fuse_attr`; `blocks` in units of 512 bytes.
    Attr = 88 { ino: u64, size: u64, blocks: u64, atime: u64, mtime: u64, ctime: u64, atimensec: u32,
        mtimensec: u32, ctimensec: u32, mode: u32, nlink: u32, uid: u32, gid: u32, rdev: u32, blksize: u32,
        flags: u32 }
    /// `struct fuse_entry_out`; a `nodeid` of 0 is a negative entry.
    EntryOut = 128 { nodeid: u64, generation: u64, entry_valid: u64, attr_valid: u64, entry_valid_nsec: u32,
        attr_valid_nsec: u32, attr: Attr }
    /// The reply to GETATTR and SETATTR (`struct fuse_attr_out`).
    AttrOut = 104 { attr_valid: u64, attr_valid_nsec: u32, dummy: u32, attr: Attr }
    /// The part of `struct fuse_init_in` that every minor version since 7.31 sends.
    InitInBase = 16 { major: u32, minor: u32, max_readahead: u32, flags: u32 }
    /// The reply to INIT (`struct fuse_init_out`). `max_stack_depth` exists since 7.40, `request_timeout`
    /// (seconds) since 7.43.
    InitOut = 64 { major: u32, minor: u32, max_readahead: u32, flags: u32, max_background: u16,
        congestion_threshold: u16, max_write: u32, time_gran: u32, max_pages: u16, map_alignment: u16,
        flags2: u32, max_stack_depth: u32, request_timeout: u16, unused: [u16; 11] }
    /// The arguments of FORGET (`struct fuse_forget_in`).
    ForgetIn = 8 { nlookup: u64 }
    /// One inode of a BATCH_FORGET (`struct fuse_forget_one`).
    ForgetOne = 16 { nodeid: u64, nlookup: u64 }
    /// The arguments of BATCH_FORGET, followed by `count` entries (`struct fuse_batch_forget_in`).
    BatchForgetIn = 8 { count: u32, dummy: u32 }
    /// The arguments of GETATTR (`struct fuse_getattr_in`).
    GetattrIn = 16 { getattr_flags: u32, dummy: u32, fh: u64 }
    /// The arguments of SETATTR (`struct fuse_setattr_in`). `valid` holds `FATTR_*` bits.
    SetattrIn = 88 { valid: u32, padding: u32, fh: u64, size: u64, lock_owner: u64, atime: u64, mtime: u64,
        ctime: u64, atimensec: u32, mtimensec: u32, ctimensec: u32, mode: u32, unused4: u32, uid: u32, gid: u32,
        unused5: u32 }
    /// A timestamp in [`Statx`] (`struct fuse_sx_time`).
    SxTime = 16 { tv_sec: i64, tv_nsec: u32, reserved: i32 }
    /// The attributes returned by statx(2) (`struct fuse_statx`).
    Statx = 256 { mask: u32, blksize: u32, attributes: u64, nlink: u32, uid: u32, gid: u32, mode: u16,
        spare0: u16, ino: u64, size: u64, blocks: u64, attributes_mask: u64, atime: SxTime, btime: SxTime,
        ctime: SxTime, mtime: SxTime, rdev_major: u32, rdev_minor: u32, dev_major: u32, dev_minor: u32,
        spare2: [u64; 14] }
    /// The arguments of STATX (`struct fuse_statx_in`), with the flags and mask of statx(2).
    StatxIn = 24 { getattr_flags: u32, reserved: u32, fh: u64, sx_flags: u32, sx_mask: u32 }
    /// The reply to STATX (`struct fuse_statx_out`).
    StatxOut = 288 { attr_valid: u64, attr_valid_nsec: u32, flags: u32, spare: [u64; 2], stat: Statx }
    /// The arguments of MKNOD (`struct fuse_mknod_in`).
    MknodIn = 16 { mode: u32, rdev: u32, umask: u32, padding: u32 }
    /// The arguments of MKDIR (`struct fuse_mkdir_in`).
    MkdirIn = 8 { mode: u32, umask: u32 }
    /// The arguments of RENAME (`struct fuse_rename_in`).
    RenameIn = 8 { newdir: u64 }
    /// The arguments of RENAME2 (`struct fuse_rename2_in`).
    Rename2In = 16 { newdir: u64, flags: u32, padding: u32 }
    /// The arguments of LINK (`struct fuse_link_in`).
    LinkIn = 8 { oldnodeid: u64 }
    /// `struct fuse_open_in`; `flags` are those of open(2), `open_flags` are `OPEN_*`.
    OpenIn = 8 { flags: u32, open_flags: u32 }
    /// The arguments of CREATE and TMPFILE (`struct fuse_create_in`).
    CreateIn = 16 { flags: u32, mode: u32, umask: u32, open_flags: u32 }
    /// `struct fuse_open_out`; `open_flags` are `FOPEN_*`.
    OpenOut = 16 { fh: u64, open_flags: u32, padding: u32 }
    /// CREATE's and TMPFILE's answer: `struct fuse_entry_out` and `struct fuse_open_out`.
    CreateOut = 144 { entry: EntryOut, open: OpenOut }
    /// The arguments of RELEASE and RELEASEDIR (`struct fuse_release_in`).
    ReleaseIn = 24 { fh: u64, flags: u32, release_flags: u32, lock_owner: u64 }
    /// The arguments of FLUSH (`struct fuse_flush_in`).
    FlushIn = 24 { fh: u64, unused: u32, padding: u32, lock_owner: u64 }
    /// The arguments of READ, READDIR and READDIRPLUS (`struct fuse_read_in`).
    ReadIn = 40 { fh: u64, offset: u64, size: u32, read_flags: u32, lock_owner: u64, flags: u32, padding: u32 }
    /// `struct fuse_write_in`; `flags` are those of open(2).
    WriteIn = 40 { fh: u64, offset: u64, size: u32, write_flags: u32, lock_owner: u64, flags: u32, padding: u32 }
    /// The reply to WRITE and COPY_FILE_RANGE (`struct fuse_write_out`).
    WriteOut = 8 { size: u32, padding: u32 }
    /// The reply to STATFS (`struct fuse_kstatfs`).
    StatfsOut = 80 { blocks: u64, bfree: u64, bavail: u64, files: u64, ffree: u64, bsize: u32, namelen: u32,
        frsize: u32, padding: u32, spare: [u32; 6] }
    /// The arguments of FSYNC and FSYNCDIR (`struct fuse_fsync_in`).
    FsyncIn = 16 { fh: u64, fsync_flags: u32, padding: u32 }
    /// `struct fuse_setxattr_in` without `SETXATTR_EXT`; `flags` are those of setxattr(2).
    SetxattrInBase = 8 { size: u32, flags: u32 }
    /// The fields that `SETXATTR_EXT` appends to `struct fuse_setxattr_in`.
    SetxattrInMore = 8 { setxattr_flags: u32, padding: u32 }
    /// `struct fuse_getxattr_in`, of GETXATTR and LISTXATTR. A `size` of 0 asks for the size only.
    GetxattrIn = 8 { size: u32, padding: u32 }
    /// `struct fuse_getxattr_out`: the answer to a `size` of 0.
    GetxattrOut = 8 { size: u32, padding: u32 }
    /// `struct fuse_file_lock`: bytes `start` to `end`, both included; `kind` is upstream's `type`, `F_RDLCK`,
    /// `F_WRLCK` or `F_UNLCK`.
    FileLock = 24 { start: u64, end: u64, kind: u32, pid: u32 }
    /// The arguments of GETLK, SETLK and SETLKW (`struct fuse_lk_in`).
    LkIn = 48 { fh: u64, owner: u64, lk: FileLock, lk_flags: u32, padding: u32 }
    /// The reply to GETLK (`struct fuse_lk_out`).
    LkOut = 24 { lk: FileLock }
    /// The arguments of ACCESS (`struct fuse_access_in`).
    AccessIn = 8 { mask: u32, padding: u32 }
    /// The arguments of INTERRUPT (`struct fuse_interrupt_in`).
    InterruptIn = 8 { unique: u64 }
    /// `struct fuse_bmap_in`; `block` in units of `blocksize`.
    BmapIn = 16 { block: u64, blocksize: u32, padding: u32 }
    /// `struct fuse_bmap_out`; 0 is a hole.
    BmapOut = 8 { block: u64 }
    /// The arguments of IOCTL (`struct fuse_ioctl_in`).
    IoctlIn = 32 { fh: u64, flags: u32, cmd: u32, arg: u64, in_size: u32, out_size: u32 }
    /// `struct fuse_ioctl_out`; at most `out_size` bytes follow.
    IoctlOut = 16 { result: i32, flags: u32, in_iovs: u32, out_iovs: u32 }
    /// The arguments of POLL (`struct fuse_poll_in`).
    PollIn = 24 { fh: u64, kh: u64, flags: u32, events: u32 }
    /// The reply to POLL (`struct fuse_poll_out`).
    PollOut = 8 { revents: u32, padding: u32 }
    /// The arguments of FALLOCATE (`struct fuse_fallocate_in`), with the `mode` of fallocate(2).
    FallocateIn = 32 { fh: u64, offset: u64, length: u64, mode: u32, padding: u32 }
    /// The arguments of LSEEK (`struct fuse_lseek_in`).
    LseekIn = 24 { fh: u64, offset: u64, whence: u32, padding: u32 }
    /// The reply to LSEEK (`struct fuse_lseek_out`).
    LseekOut = 8 { offset: u64 }
    /// The arguments of COPY_FILE_RANGE and COPY_FILE_RANGE_64 (`struct fuse_copy_file_range_in`).
    CopyFileRangeIn = 56 { fh_in: u64, off_in: u64, nodeid_out: u64, fh_out: u64, off_out: u64, len: u64,
        flags: u64 }
    /// The reply to COPY_FILE_RANGE_64 (`struct fuse_copy_file_range_out`).
    CopyFileRangeOut = 8 { bytes_copied: u64 }
    /// `struct fuse_dirent` without its name.
    Dirent = 24 { ino: u64, off: u64, namelen: u32, kind: u32 }
    /// The header of a request extension: `struct fuse_secctx_header` if `kind` is at most 31, otherwise
    /// `struct fuse_ext_header`.
    ExtHeader = 8 { size: u32, kind: u32 }
    /// The header of one security label (`struct fuse_secctx`).
    Secctx = 8 { size: u32, padding: u32 }
    /// The notification that stores data in the page cache (`struct fuse_notify_store_out`).
    NotifyStoreOut = 24 { nodeid: u64, offset: u64, size: u32, padding: u32 }
    /// The notification that invalidates an inode (`struct fuse_notify_inval_inode_out`).
    NotifyInvalInodeOut = 24 { ino: u64, off: i64, len: i64 }
    /// The notification that invalidates a directory entry (`struct fuse_notify_inval_entry_out`).
    NotifyInvalEntryOut = 16 { parent: u64, namelen: u32, flags: u32 }
    /// The notification that a directory entry was deleted (`struct fuse_notify_delete_out`).
    NotifyDeleteOut = 24 { parent: u64, child: u64, namelen: u32, padding: u32 }
    /// The notification that asks the kernel to drop unused inodes (`struct fuse_notify_prune_out`).
    NotifyPruneOut = 16 { count: u32, padding: u32, spare: u64 }
}

//! What clients ask of a brick.

use crate::dict::Dict;
use crate::fop::listing::Listing;
use crate::fop::locks::{ActiveLock, LeaseOf, LockRange};
use crate::iatt::Iatt;
use crate::program::Fop;
use crate::xdr::{Bytes, Reader, Xdr, structures};
use crate::{Gfid, Malformed};

structures! {
    /// `gfx_stat_req`.
    Stat<'a> { gfid: Gfid, xdata: Dict<'a>, }
    /// `gfx_readlink_req`.
    ReadLink<'a> { gfid: Gfid, size: u32, xdata: Dict<'a>, }
    /// `gfx_mknod_req`.
    MkNod<'a> { parent: Gfid, dev: u64, mode: u32, umask: u32, name: Bytes<'a>, xdata: Dict<'a>, }
    /// `gfx_mkdir_req`.
    MkDir<'a> { parent: Gfid, mode: u32, umask: u32, name: Bytes<'a>, xdata: Dict<'a>, }
    /// `gfx_unlink_req`.
    Unlink<'a> { parent: Gfid, name: Bytes<'a>, flags: u32, xdata: Dict<'a>, }
    /// `gfx_rmdir_req`.
    RmDir<'a> {
        parent: Gfid,
        /// 1: with everything in it.
        flags: i32,
        name: Bytes<'a>, xdata: Dict<'a>,
    }
    /// `gfx_symlink_req`.
    SymLink<'a> { parent: Gfid, name: Bytes<'a>, umask: u32, target: Bytes<'a>, xdata: Dict<'a>, }
    /// `gfx_rename_req`.
    Rename<'a> { old_parent: Gfid, new_parent: Gfid, old_name: Bytes<'a>, new_name: Bytes<'a>, xdata: Dict<'a>, }
    /// `gfx_link_req`.
    Link<'a> { gfid: Gfid, new_parent: Gfid, new_name: Bytes<'a>, xdata: Dict<'a>, }
    /// `gfx_truncate_req`.
    Truncate<'a> { gfid: Gfid, offset: u64, xdata: Dict<'a>, }
    /// `gfx_open_req`; flags as open(2) has them on x86-64.
    Open<'a> { gfid: Gfid, flags: u32, xdata: Dict<'a>, }
    /// `gfx_read_req`.
    Read<'a> { gfid: Gfid, fd: i64, offset: u64, size: u32, flags: u32, xdata: Dict<'a>, }
    /// `gfx_write_req`; the bytes to write follow it.
    Write<'a> { gfid: Gfid, fd: i64, offset: u64, size: u32, flags: u32, xdata: Dict<'a>, }
    /// `gfx_statfs_req`.
    StatFsOf<'a> { gfid: Gfid, xdata: Dict<'a>, }
    /// `gfx_flush_req`.
    Flush<'a> { gfid: Gfid, fd: i64, xdata: Dict<'a>, }
    /// `gfx_fsync_req`, `gfx_fsyncdir_req`.
    Fsync<'a> {
        gfid: Gfid, fd: i64,
        /// Not 0: as fdatasync(2).
        data_only: u32,
        xdata: Dict<'a>,
    }
    /// `gfx_setxattr_req`.
    SetXattr<'a> { gfid: Gfid, flags: u32, values: Dict<'a>, xdata: Dict<'a>, }
    /// `gfx_fsetxattr_req`.
    FSetXattr<'a> { gfid: Gfid, fd: i64, flags: u32, values: Dict<'a>, xdata: Dict<'a>, }
    /// `gfx_getxattr_req`: all, if the name is empty.
    GetXattr<'a> { gfid: Gfid, name_bytes: u32, name: Bytes<'a>, xdata: Dict<'a>, }
    /// `gfx_fgetxattr_req`.
    FGetXattr<'a> { gfid: Gfid, fd: i64, name_bytes: u32, name: Bytes<'a>, xdata: Dict<'a>, }
    /// `gfx_removexattr_req`.
    RemoveXattr<'a> { gfid: Gfid, name: Bytes<'a>, xdata: Dict<'a>, }
    /// `gfx_fremovexattr_req`.
    FRemoveXattr<'a> { gfid: Gfid, fd: i64, name: Bytes<'a>, xdata: Dict<'a>, }
    /// `gfx_opendir_req`.
    OpenDir<'a> { gfid: Gfid, xdata: Dict<'a>, }
    /// `gfx_access_req`.
    Access<'a> { gfid: Gfid, mask: u32, xdata: Dict<'a>, }
    /// `gfx_create_req`.
    Create<'a> { parent: Gfid, flags: u32, mode: u32, umask: u32, name: Bytes<'a>, xdata: Dict<'a>, }
    /// `gfx_ftruncate_req`.
    FTruncate<'a> { gfid: Gfid, fd: i64, offset: u64, xdata: Dict<'a>, }
    /// `gfx_fstat_req`.
    FStat<'a> { gfid: Gfid, fd: i64, xdata: Dict<'a>, }
    /// `gfx_lk_req`: locks that programs take.
    Lk<'a> { gfid: Gfid, fd: i64, command: u32, kind: u32, range: LockRange<'a>, xdata: Dict<'a>, }
    /// `gfx_lookup_req`: an inode by its gfid if the name is empty, by parent and name otherwise.
    Lookup<'a> { gfid: Gfid, parent: Gfid, flags: u32, name: Bytes<'a>, xdata: Dict<'a>, }
    /// `gfx_readdir_req`, `gfx_readdirp_req`: entries after an offset, `size` bytes at most.
    ReadDir<'a> { gfid: Gfid, fd: i64, offset: u64, size: u32, xdata: Dict<'a>, }
    /// `gfx_inodelk_req`: locks that GlusterFS itself takes on ranges, in a domain.
    InodeLk<'a> { gfid: Gfid, command: u32, kind: u32, range: LockRange<'a>, domain: Bytes<'a>, xdata: Dict<'a>, }
    /// `gfx_finodelk_req`.
    FInodeLk<'a> {
        gfid: Gfid, fd: i64, command: u32, kind: u32, range: LockRange<'a>, domain: Bytes<'a>, xdata: Dict<'a>,
    }
    /// `gfx_entrylk_req`: locks that GlusterFS itself takes on names in a directory; on all of them if the name is empty.
    EntryLk<'a> {
        gfid: Gfid, command: u32, kind: u32, name_bytes: u64, name: Bytes<'a>, domain: Bytes<'a>, xdata: Dict<'a>,
    }
    /// `gfx_fentrylk_req`.
    FEntryLk<'a> {
        gfid: Gfid, fd: i64, command: u32, kind: u32, name_bytes: u64, name: Bytes<'a>, domain: Bytes<'a>,
        xdata: Dict<'a>,
    }
    /// `gfx_xattrop_req`: attributes that are added up; `flags` is `gf_xattrop_flags_t`.
    XattrOp<'a> { gfid: Gfid, flags: u32, values: Dict<'a>, xdata: Dict<'a>, }
    /// `gfx_fxattrop_req`.
    FXattrOp<'a> { gfid: Gfid, fd: i64, flags: u32, values: Dict<'a>, xdata: Dict<'a>, }
    /// `gfx_rchecksum_req`.
    RChecksum<'a> { gfid: Gfid, fd: i64, offset: u64, size: u32, flags: u32, xdata: Dict<'a>, }
    /// `gfx_setattr_req`; `valid` is `GF_SET_ATTR_*`.
    SetAttr<'a> { gfid: Gfid, attributes: Iatt, valid: i32, xdata: Dict<'a>, }
    /// `gfx_fsetattr_req`.
    FSetAttr<'a> { gfid: Gfid, fd: i64, attributes: Iatt, valid: i32, xdata: Dict<'a>, }
    /// `gfx_release_req`, `gfx_releasedir_req`: the client has closed it.
    Release<'a> { gfid: Gfid, fd: i64, xdata: Dict<'a>, }
    /// `gfx_fallocate_req`; flags as fallocate(2) has them.
    Fallocate<'a> { gfid: Gfid, fd: i64, flags: u32, offset: u64, size: u64, xdata: Dict<'a>, }
    /// `gfx_discard_req`.
    Discard<'a> { gfid: Gfid, fd: i64, offset: u64, size: u64, xdata: Dict<'a>, }
    /// `gfx_zerofill_req`.
    ZeroFill<'a> { gfid: Gfid, fd: i64, offset: u64, size: u64, xdata: Dict<'a>, }
    /// `gfx_ipc_req`.
    Ipc<'a> { operation: i32, xdata: Dict<'a>, }
    /// `gfx_seek_req`; `what` is 0 for data, 1 for a hole.
    Seek<'a> { gfid: Gfid, fd: i64, offset: u64, what: i32, xdata: Dict<'a>, }
    /// `gfx_lease_req`: a client may keep what it knows of a file until it is asked for it.
    Lease<'a> { gfid: Gfid, lease: LeaseOf, xdata: Dict<'a>, }
    /// `gfx_getactivelk_req`: all locks of programs on an inode, for who moves the inode.
    GetActiveLk<'a> { gfid: Gfid, xdata: Dict<'a>, }
    /// `gfx_setactivelk_req`: the same where it has moved to.
    SetActiveLk<'a> { gfid: Gfid, locks: Listing<ActiveLock<'a>>, xdata: Dict<'a>, }
    /// `gfx_icreate_req`: an inode without a name.
    ICreate<'a> { gfid: Gfid, mode: u32, xdata: Dict<'a>, }
    /// `gfx_namelink_req`: a name for it.
    NameLink<'a> { parent: Gfid, name: Bytes<'a>, xdata: Dict<'a>, }
    /// `gfx_put_req`: a whole file; its `size` bytes follow.
    Put<'a> {
        parent: Gfid, name: Bytes<'a>, mode: u32, umask: u32, flags: u32, offset: u64, size: u32, values: Dict<'a>,
        xdata: Dict<'a>,
    }
    /// `gfx_copy_file_range_req`.
    CopyFileRange<'a> {
        gfid: Gfid, to_gfid: Gfid, fd: i64, to_fd: i64, offset: u64, to_offset: u64, size: u32, flags: u32,
        xdata: Dict<'a>,
    }
}

/// Each procedure with its request.
macro_rules! requests {
    ($($name:ident($body:ident),)*) => {
        /// A request of any procedure.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Request<'a> { $($name($body<'a>),)* }

        impl<'a> Request<'a> {
            /// The request of a procedure; a payload is left to the reader.
            ///
            /// # Errors
            /// If the bytes are no such request.
            pub fn read(procedure: Fop, from: &mut Reader<'a>) -> Result<Self, Malformed> {
                Ok(match procedure { $(Fop::$name => Self::$name(Xdr::read(from)?),)* })
            }

            /// Appends it; a payload is to follow.
            pub fn write(&self, to: &mut Vec<u8>) {
                match self { $(Self::$name(request) => request.write(to),)* }
            }

            /// Its procedure.
            pub const fn procedure(&self) -> Fop {
                match self { $(Self::$name(_) => Fop::$name,)* }
            }
        }
    };
}

requests! {
    Stat(Stat), ReadLink(ReadLink), MkNod(MkNod), MkDir(MkDir), Unlink(Unlink), RmDir(RmDir), SymLink(SymLink),
    Rename(Rename), Link(Link), Truncate(Truncate), Open(Open), Read(Read), Write(Write), StatFs(StatFsOf), Flush(Flush),
    Fsync(Fsync), SetXattr(SetXattr), GetXattr(GetXattr), RemoveXattr(RemoveXattr), OpenDir(OpenDir), FsyncDir(Fsync),
    Access(Access), Create(Create), FTruncate(FTruncate), FStat(FStat), Lk(Lk), Lookup(Lookup), ReadDir(ReadDir),
    InodeLk(InodeLk), FInodeLk(FInodeLk), EntryLk(EntryLk), FEntryLk(FEntryLk), XattrOp(XattrOp), FXattrOp(FXattrOp),
    FGetXattr(FGetXattr), FSetXattr(FSetXattr), RChecksum(RChecksum), SetAttr(SetAttr), FSetAttr(FSetAttr),
    ReadDirP(ReadDir), Release(Release), ReleaseDir(Release), FRemoveXattr(FRemoveXattr), Fallocate(Fallocate),
    Discard(Discard), ZeroFill(ZeroFill), Ipc(Ipc), Seek(Seek), Lease(Lease), GetActiveLk(GetActiveLk),
    SetActiveLk(SetActiveLk), ICreate(ICreate), NameLink(NameLink), Put(Put), CopyFileRange(CopyFileRange),
}

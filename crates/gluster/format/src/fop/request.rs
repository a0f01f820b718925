//! Requests for file operations. Each structure names its counterpart in upstream's XDR definition.

use crate::dict::Dict;
use crate::fop::listing::Listing;
use crate::fop::locks::{ActiveLock, LeaseOf, LockRange};
use crate::iatt::Iatt;
use crate::open_flags::OpenFlags;
use crate::program::Fop;
use crate::xdr::{Bytes, Reader, Xdr, structures};
use crate::{Gfid, Malformed};

structures! {
    /// Reads an inode's attributes (`gfx_stat_req`).
    Stat<'a> { gfid: Gfid, xdata: Dict<'a>, }
    /// Reads up to `size` bytes of a symbolic link's target (`gfx_readlink_req`).
    ReadLink<'a> { gfid: Gfid, size: u32, xdata: Dict<'a>, }
    /// Creates a special or empty regular file (`gfx_mknod_req`).
    MkNod<'a> { parent: Gfid, dev: u64, mode: u32, umask: u32, name: Bytes<'a>, xdata: Dict<'a>, }
    /// Creates the directory `name` in `parent` (`gfx_mkdir_req`).
    MkDir<'a> { parent: Gfid, mode: u32, umask: u32, name: Bytes<'a>, xdata: Dict<'a>, }
    /// Removes `name` from `parent` (`gfx_unlink_req`).
    Unlink<'a> { parent: Gfid, name: Bytes<'a>, flags: u32, xdata: Dict<'a>, }
    /// Removes the directory `name` from `parent` (`gfx_rmdir_req`).
    RmDir<'a> {
        parent: Gfid,
        /// Set to 1 to remove the directory with all its contents.
        flags: i32,
        name: Bytes<'a>, xdata: Dict<'a>,
    }
    /// Creates a symbolic link to `target` (`gfx_symlink_req`).
    SymLink<'a> { parent: Gfid, name: Bytes<'a>, umask: u32, target: Bytes<'a>, xdata: Dict<'a>, }
    /// Moves a directory entry, as rename(2) does (`gfx_rename_req`).
    Rename<'a> { old_parent: Gfid, new_parent: Gfid, old_name: Bytes<'a>, new_name: Bytes<'a>, xdata: Dict<'a>, }
    /// Creates a hard link to the inode `gfid` (`gfx_link_req`).
    Link<'a> { gfid: Gfid, new_parent: Gfid, new_name: Bytes<'a>, xdata: Dict<'a>, }
    /// Sets a file's size to `offset` (`gfx_truncate_req`).
    Truncate<'a> { gfid: Gfid, offset: u64, xdata: Dict<'a>, }
    /// Opens a file (`gfx_open_req`).
    Open<'a> { gfid: Gfid, flags: OpenFlags, xdata: Dict<'a>, }
    /// Reads `size` bytes at `offset` (`gfx_read_req`).
    Read<'a> { gfid: Gfid, fd: i64, offset: u64, size: u32, flags: OpenFlags, xdata: Dict<'a>, }
    /// Writes `size` bytes at `offset` (`gfx_write_req`). The data follows the request in the record.
    Write<'a> { gfid: Gfid, fd: i64, offset: u64, size: u32, flags: OpenFlags, xdata: Dict<'a>, }
    /// Reads the usage of the brick's file system (`gfx_statfs_req`).
    StatFsOf<'a> { gfid: Gfid, xdata: Dict<'a>, }
    /// Sent on close(2); releases the caller's POSIX locks (`gfx_flush_req`).
    Flush<'a> { gfid: Gfid, fd: i64, xdata: Dict<'a>, }
    /// Makes a file or directory durable (`gfx_fsync_req`, `gfx_fsyncdir_req`).
    Fsync<'a> {
        gfid: Gfid, fd: i64,
        /// Non-zero selects the semantics of fdatasync(2).
        data_only: u32,
        xdata: Dict<'a>,
    }
    /// Sets the xattrs in `values` (`gfx_setxattr_req`).
    SetXattr<'a> { gfid: Gfid, flags: u32, values: Dict<'a>, xdata: Dict<'a>, }
    /// Sets xattrs through an open descriptor (`gfx_fsetxattr_req`).
    FSetXattr<'a> { gfid: Gfid, fd: i64, flags: u32, values: Dict<'a>, xdata: Dict<'a>, }
    /// Reads one xattr, or all of them if `name` is empty (`gfx_getxattr_req`).
    GetXattr<'a> { gfid: Gfid, name_bytes: u32, name: Bytes<'a>, xdata: Dict<'a>, }
    /// Reads xattrs through an open descriptor (`gfx_fgetxattr_req`).
    FGetXattr<'a> { gfid: Gfid, fd: i64, name_bytes: u32, name: Bytes<'a>, xdata: Dict<'a>, }
    /// Removes one xattr (`gfx_removexattr_req`).
    RemoveXattr<'a> { gfid: Gfid, name: Bytes<'a>, xdata: Dict<'a>, }
    /// Removes one xattr through an open descriptor (`gfx_fremovexattr_req`).
    FRemoveXattr<'a> { gfid: Gfid, fd: i64, name: Bytes<'a>, xdata: Dict<'a>, }
    /// Opens a directory for READDIR (`gfx_opendir_req`).
    OpenDir<'a> { gfid: Gfid, xdata: Dict<'a>, }
    /// Checks permissions, as access(2) does (`gfx_access_req`).
    Access<'a> { gfid: Gfid, mask: u32, xdata: Dict<'a>, }
    /// Creates and opens a regular file (`gfx_create_req`).
    Create<'a> { parent: Gfid, flags: OpenFlags, mode: u32, umask: u32, name: Bytes<'a>, xdata: Dict<'a>, }
    /// Sets an open file's size to `offset` (`gfx_ftruncate_req`).
    FTruncate<'a> { gfid: Gfid, fd: i64, offset: u64, xdata: Dict<'a>, }
    /// Reads an open file's attributes (`gfx_fstat_req`).
    FStat<'a> { gfid: Gfid, fd: i64, xdata: Dict<'a>, }
    /// Tests, takes or releases an application's POSIX lock (`gfx_lk_req`).
    Lk<'a> { gfid: Gfid, fd: i64, command: u32, kind: u32, range: LockRange<'a>, xdata: Dict<'a>, }
    /// Resolves `name` in `parent`, or the inode `gfid` if the name is empty (`gfx_lookup_req`).
    Lookup<'a> { gfid: Gfid, parent: Gfid, flags: u32, name: Bytes<'a>, xdata: Dict<'a>, }
    /// Reads up to `size` bytes of directory entries after `offset` (`gfx_readdir_req`, `gfx_readdirp_req`).
    ReadDir<'a> { gfid: Gfid, fd: i64, offset: u64, size: u32, xdata: Dict<'a>, }
    /// An internal byte-range lock (`gfx_inodelk_req`). Locks conflict only within one `domain`.
    InodeLk<'a> { gfid: Gfid, command: u32, kind: u32, range: LockRange<'a>, domain: Bytes<'a>, xdata: Dict<'a>, }
    /// An [`InodeLk`] through an open descriptor (`gfx_finodelk_req`).
    FInodeLk<'a> {
        gfid: Gfid, fd: i64, command: u32, kind: u32, range: LockRange<'a>, domain: Bytes<'a>, xdata: Dict<'a>,
    }
    /// An internal lock on one name in a directory, or on all names if `name` is empty (`gfx_entrylk_req`).
    EntryLk<'a> {
        gfid: Gfid, command: u32, kind: u32, name_bytes: u64, name: Bytes<'a>, domain: Bytes<'a>, xdata: Dict<'a>,
    }
    /// An [`EntryLk`] through an open descriptor (`gfx_fentrylk_req`).
    FEntryLk<'a> {
        gfid: Gfid, fd: i64, command: u32, kind: u32, name_bytes: u64, name: Bytes<'a>, domain: Bytes<'a>,
        xdata: Dict<'a>,
    }
    /// Atomically updates counters stored in xattrs (`gfx_xattrop_req`). `flags` selects the operation
    /// (`gf_xattrop_flags_t`).
    XattrOp<'a> { gfid: Gfid, flags: u32, values: Dict<'a>, xdata: Dict<'a>, }
    /// An [`XattrOp`] through an open descriptor (`gfx_fxattrop_req`).
    FXattrOp<'a> { gfid: Gfid, fd: i64, flags: u32, values: Dict<'a>, xdata: Dict<'a>, }
    /// Computes the checksums of a byte range, for self-heal (`gfx_rchecksum_req`).
    RChecksum<'a> { gfid: Gfid, fd: i64, offset: u64, size: u32, flags: u32, xdata: Dict<'a>, }
    /// Sets the attributes selected by `valid`, a mask of `GF_SET_ATTR_*` (`gfx_setattr_req`).
    SetAttr<'a> { gfid: Gfid, attributes: Iatt, valid: i32, xdata: Dict<'a>, }
    /// A [`SetAttr`] through an open descriptor (`gfx_fsetattr_req`).
    FSetAttr<'a> { gfid: Gfid, fd: i64, attributes: Iatt, valid: i32, xdata: Dict<'a>, }
    /// Closes a descriptor on the brick (`gfx_release_req`, `gfx_releasedir_req`).
    Release<'a> { gfid: Gfid, fd: i64, xdata: Dict<'a>, }
    /// Allocates disk space (`gfx_fallocate_req`). `flags` has the values of fallocate(2).
    Fallocate<'a> { gfid: Gfid, fd: i64, flags: u32, offset: u64, size: u64, xdata: Dict<'a>, }
    /// Punches a hole in a file (`gfx_discard_req`).
    Discard<'a> { gfid: Gfid, fd: i64, offset: u64, size: u64, xdata: Dict<'a>, }
    /// Fills a byte range with zeros (`gfx_zerofill_req`).
    ZeroFill<'a> { gfid: Gfid, fd: i64, offset: u64, size: u64, xdata: Dict<'a>, }
    /// A message to one of the brick's translators (`gfx_ipc_req`).
    Ipc<'a> { operation: i32, xdata: Dict<'a>, }
    /// Finds the next data (`what` = 0) or hole (1) from `offset` (`gfx_seek_req`).
    Seek<'a> { gfid: Gfid, fd: i64, offset: u64, what: i32, xdata: Dict<'a>, }
    /// Upstream's lease request (`gfx_lease_req`): lets a client cache a file until the brick recalls the
    /// lease.
    Lease<'a> { gfid: Gfid, lease: LeaseOf, xdata: Dict<'a>, }
    /// Lists an inode's POSIX locks so that rebalance can migrate them (`gfx_getactivelk_req`).
    GetActiveLk<'a> { gfid: Gfid, xdata: Dict<'a>, }
    /// Installs migrated POSIX locks on the destination brick (`gfx_setactivelk_req`).
    SetActiveLk<'a> { gfid: Gfid, locks: Listing<ActiveLock<'a>>, xdata: Dict<'a>, }
    /// Creates an inode that has no name yet (`gfx_icreate_req`).
    ICreate<'a> { gfid: Gfid, mode: u32, xdata: Dict<'a>, }
    /// Gives a name to an inode made by [`ICreate`] (`gfx_namelink_req`).
    NameLink<'a> { parent: Gfid, name: Bytes<'a>, xdata: Dict<'a>, }
    /// Creates a file with its contents in one call (`gfx_put_req`). `size` bytes of data follow the request.
    Put<'a> {
        parent: Gfid, name: Bytes<'a>, mode: u32, umask: u32, flags: OpenFlags, offset: u64, size: u32, values: Dict<'a>,
        xdata: Dict<'a>,
    }
    /// Copies a byte range between two open files on the brick (`gfx_copy_file_range_req`).
    CopyFileRange<'a> {
        gfid: Gfid, to_gfid: Gfid, fd: i64, to_fd: i64, offset: u64, to_offset: u64, size: u32, flags: u32,
        xdata: Dict<'a>,
    }
}

/// Defines [`Request`] from pairs of a procedure and its argument type.
macro_rules! requests {
    ($($name:ident($body:ident),)*) => {
        /// The arguments of any file operation, tagged by procedure.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Request<'a> { $($name($body<'a>),)* }

        impl<'a> Request<'a> {
            /// Decodes the arguments of `procedure`. Any payload stays in the reader.
            ///
            /// # Errors
            /// If the arguments are truncated or invalid.
            pub fn read(procedure: Fop, from: &mut Reader<'a>) -> Result<Self, Malformed> {
                Ok(match procedure { $(Fop::$name => Self::$name(Xdr::read(from)?),)* })
            }

            /// Appends the encoded arguments. The caller appends any payload.
            pub fn write(&self, to: &mut Vec<u8>) {
                match self { $(Self::$name(request) => request.write(to),)* }
            }

            /// The RPC procedure that carries this request.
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

//! A brick's replies to file operations.

use crate::Malformed;
use crate::dict::Dict;
use crate::iatt::Iatt;
use crate::xdr::{Bytes, Reader, Xdr, structures};

/// The reply to every fop except READ: a status, xdata and an operation-specific body. The body is also
/// encoded after a failure, but is then meaningless.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reply<'a, B> {
    /// `op_ret`: -1 on failure. Some operations return a count here.
    pub result: i32,
    /// `op_errno`: a Linux error number.
    pub errno: i32,
    /// Optional extra results, mostly those requested in the call's xdata.
    pub xdata: Dict<'a>,
    pub body: B,
}

impl<'a, B: Xdr<'a>> Xdr<'a> for Reply<'a, B> {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        from.at("reply", "op_ret");
        Ok(Self {
            result: Xdr::read(from)?,
            errno: Xdr::read(from)?,
            xdata: Xdr::read(from)?,
            body: Xdr::read(from)?,
        })
    }
    fn write(&self, to: &mut Vec<u8>) {
        self.result.write(to);
        self.errno.write(to);
        self.xdata.write(to);
        self.body.write(to);
    }
}

structures! {
    /// The reply to READ (`gfx_read_rsp`). `size` bytes of file data follow it in the record.
    ReadReply<'a> { result: i32, errno: i32, attributes: Iatt, size: u32, xdata: Dict<'a>, }
    /// Body of a STAT or FSTAT reply (`gfx_common_iatt_rsp`).
    Attributes { attributes: Iatt, }
    /// Attributes before and after an operation (`gfx_common_2iatt_rsp`). For LOOKUP, `pre` describes the
    /// inode and `post` its parent.
    PrePost { pre: Iatt, post: Iatt, }
    /// Body of a reply that creates a name (`gfx_common_3iatt_rsp`): the inode's attributes, and the parent's
    /// before and after.
    Linked { attributes: Iatt, parent_pre: Iatt, parent_post: Iatt, }
    /// Body of a CREATE reply (`gfx_create_rsp`).
    Created { attributes: Iatt, fd: u64, parent_pre: Iatt, parent_post: Iatt, }
    /// Body of a RENAME reply (`gfx_rename_rsp`).
    Renamed {
        attributes: Iatt, old_parent_pre: Iatt, old_parent_post: Iatt, new_parent_pre: Iatt, new_parent_post: Iatt,
    }
    /// Body of a READLINK reply (`gfx_readlink_rsp`).
    Target<'a> { attributes: Iatt, path: Bytes<'a>, }
    /// Body of an OPEN or OPENDIR reply (`gfx_open_rsp`).
    OpenedFd { fd: i64, }
    /// Body of a STATFS reply (`gf_statfs`), with the fields of `struct statvfs`.
    StatFs {
        bsize: u64, frsize: u64, blocks: u64, bfree: u64, bavail: u64, files: u64, ffree: u64, favail: u64, fsid: u64,
        flag: u64, namemax: u64,
    }
    /// Body of a GETXATTR or XATTROP reply (`gfx_common_dict_rsp`).
    Values<'a> { values: Dict<'a>, pre: Iatt, post: Iatt, }
    /// Body of an RCHECKSUM reply (`gfx_rchecksum_rsp`).
    Checksum<'a> { flags: u32, weak: u32, strong: Bytes<'a>, }
    /// Body of a SEEK reply (`gfx_seek_rsp`).
    SeekOffset { offset: u64, }
}

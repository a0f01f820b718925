//! What a brick answers.

use crate::Malformed;
use crate::dict::Dict;
use crate::iatt::Iatt;
use crate::xdr::{Bytes, Reader, Xdr, structures};

/// The form of all replies but that of READ: how it went, a dictionary, the body. The body is there after a failure, too; then it
/// means nothing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reply<'a, B> {
    /// `op_ret`: -1 for a failure; some operations count something here.
    pub result: i32,
    /// `op_errno`: as errno(3) has it on Linux.
    pub errno: i32,
    /// Whatever else there is to say.
    pub xdata: Dict<'a>,
    /// What was asked for.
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
    /// `gfx_read_rsp`; `size` bytes that were read follow it.
    ReadReply<'a> { result: i32, errno: i32, attributes: Iatt, size: u32, xdata: Dict<'a>, }
    /// Body of `gfx_common_iatt_rsp`.
    Attributes { attributes: Iatt, }
    /// Body of `gfx_common_2iatt_rsp`: attributes before and after; of LOOKUP: the inode's and its parent's.
    PrePost { pre: Iatt, post: Iatt, }
    /// Body of `gfx_common_3iatt_rsp`: a new name for an inode, and the directory before and after.
    Linked { attributes: Iatt, parent_pre: Iatt, parent_post: Iatt, }
    /// Body of `gfx_create_rsp`.
    Created { attributes: Iatt, fd: u64, parent_pre: Iatt, parent_post: Iatt, }
    /// Body of `gfx_rename_rsp`.
    Renamed {
        attributes: Iatt, old_parent_pre: Iatt, old_parent_post: Iatt, new_parent_pre: Iatt, new_parent_post: Iatt,
    }
    /// Body of `gfx_readlink_rsp`.
    Target<'a> { attributes: Iatt, path: Bytes<'a>, }
    /// Body of `gfx_open_rsp`.
    OpenedFd { fd: i64, }
    /// Body of `gfx_statfs_rsp`, `gf_statfs`: as `struct statvfs`.
    StatFs {
        bsize: u64, frsize: u64, blocks: u64, bfree: u64, bavail: u64, files: u64, ffree: u64, favail: u64, fsid: u64,
        flag: u64, namemax: u64,
    }
    /// Body of `gfx_common_dict_rsp`.
    Values<'a> { values: Dict<'a>, pre: Iatt, post: Iatt, }
    /// Body of `gfx_rchecksum_rsp`.
    Checksum<'a> { flags: u32, weak: u32, strong: Bytes<'a>, }
    /// Body of `gfx_seek_rsp`.
    SeekOffset { offset: u64, }
}

//! Entry operations that a mount has acknowledged under a directory's [write delegation](crate::write_delegation):
//! their requests, and their records in the mount's shared memory (docs/dev/gluster-write-behind.md).

use crate::fop::Listing;
use crate::write_delegation::Timestamp;
use crate::xdr::{Bytes, Reader, Xdr, structures};
use crate::{Gfid, Malformed};

/// The xdata key of a deferred CREATE, MKDIR, UNLINK or RMDIR, with the gfid of the inode. Such a request needs the
/// parent's write delegation, and also succeeds if an earlier attempt has taken effect.
pub const KEY: &str = "lockstep.deferred";

/// The xdata key for the owner, mode and times that the file of a deferred CREATE has before it gets its name.
pub const ATTRIBUTES_KEY: &str = "lockstep.deferred-attributes";

/// The xdata key for the contents of that file.
pub const CONTENTS_KEY: &str = "lockstep.deferred-contents";

/// The operation of a record. A [`BufferHeader`](crate::write_delegation::BufferHeader) has 0 or 1 in its place.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Kind {
    #[default]
    Create = 2,
    MkDir = 3,
    Unlink = 4,
    RmDir = 5,
    /// Changes a directory's attributes. The record has that directory as its parent, and no name.
    SetAttr = 6,
}

impl<'a> Xdr<'a> for Kind {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        let number = u32::read(from)?;
        [Self::Create, Self::MkDir, Self::Unlink, Self::RmDir, Self::SetAttr]
            .into_iter()
            .find(|kind| *kind as u32 == number)
            .ok_or_else(|| from.malformed(number, "2 to 6"))
    }
    fn write(&self, to: &mut Vec<u8>) {
        (*self as u32).write(to);
    }
}

structures! {
    /// The start of a record, which a later release must be able to read. Amendments follow.
    Header<'a> {
        gfid: Gfid,
        /// Orders all deferred operations of a mount.
        sequence: u64,
        kind: Kind,
        parent: Gfid,
        name: Bytes<'a>,
        time: Timestamp,
        uid: u32,
        gid: u32,
        /// The permissions of a new inode, with the umask applied.
        mode: u32,
        /// The subvolumes to change. The first is the hashed one, or for a `SetAttr` the directory's MDS.
        targets: Listing<Target<'a>>,
    }
    /// A subvolume by name, and its hash range in a new directory.
    Target<'a> { subvolume: Bytes<'a>, range: Option<[u8; 16]>, }
    /// A change of attributes, or data that is appended to a new file.
    Amendment<'a> {
        time: Timestamp,
        mode: Option<u32>,
        uid: Option<u32>,
        gid: Option<u32>,
        atime: Option<Timestamp>,
        mtime: Option<Timestamp>,
        data: Bytes<'a>,
    }
}

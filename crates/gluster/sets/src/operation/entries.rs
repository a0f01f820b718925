//! The creation and removal of names.

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{Create, Link, MkDir, MkNod, Request, RmDir, SymLink, Unlink};
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::OpenFlags;

use super::Reach;
use crate::brick_set::BrickSet;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::inode::{DIRECTORY, SYMBOLIC_LINK, kind};

/// A name that is to lead to the inode `gfid`.
#[derive(Clone, Debug)]
pub struct NewEntry<'a> {
    pub parent: Gfid,
    pub name: &'a [u8],
    pub gfid: Gfid,
    /// The xattrs with which a new inode starts, its gfid, and the conditions that the bricks check.
    pub xdata: Dict<'a>,
    pub reach: Reach,
}

impl<'a> NewEntry<'a> {
    pub const fn new((parent, name): (Gfid, &'a [u8]), gfid: Gfid, xdata: Dict<'a>) -> Self {
        Self { parent, name, gfid, xdata, reach: Reach::Quorum }
    }

    pub fn link_request(&self) -> Request<'a> {
        let xdata = self.xdata.clone();
        Request::Link(Link { gfid: self.gfid, new_parent: self.parent, new_name: self.name.into(), xdata })
    }
}

/// An inode that is made without being opened.
#[derive(Clone, Copy, Debug)]
pub enum NewInode<'a> {
    /// `mode` includes the file type, as for mknod(2).
    Node {
        mode: u32,
        umask: u32,
        dev: u64,
    },
    Directory {
        mode: u32,
        umask: u32,
    },
    SymbolicLink {
        target: &'a [u8],
        umask: u32,
    },
    /// A further name of an inode that a migration is making. A copy that misses it may lack the whole inode.
    FurtherName {
        kind: u32,
    },
}

impl<'a> NewInode<'a> {
    pub const fn kind(self) -> u32 {
        match self {
            Self::Node { mode, .. } => kind(mode),
            Self::Directory { .. } => DIRECTORY,
            Self::SymbolicLink { .. } => SYMBOLIC_LINK,
            Self::FurtherName { kind } => kind,
        }
    }

    pub fn request(self, entry: &NewEntry<'a>) -> Request<'a> {
        let parent = entry.parent;
        let name = entry.name.into();
        let xdata = entry.xdata.clone();
        match self {
            Self::Node { mode, umask, dev } => {
                Request::MkNod(MkNod { parent, dev, mode, umask, name, xdata })
            }
            Self::Directory { mode, umask } => Request::MkDir(MkDir { parent, mode, umask, name, xdata }),
            Self::SymbolicLink { target, umask } => {
                Request::SymLink(SymLink { parent, name, umask, target: target.into(), xdata })
            }
            Self::FurtherName { .. } => entry.link_request(),
        }
    }
}

/// A regular file that is made and opened in one step.
#[derive(Clone, Copy, Debug)]
pub struct NewFile {
    pub flags: OpenFlags,
    pub mode: u32,
    pub umask: u32,
}

impl NewFile {
    pub fn request<'a>(self, entry: &NewEntry<'a>) -> Request<'a> {
        let Self { flags, mode, umask } = self;
        let name = entry.name.into();
        Request::Create(Create { parent: entry.parent, flags, mode, umask, name, xdata: entry.xdata.clone() })
    }
}

#[derive(Debug)]
pub struct MadeInode {
    pub attributes: Iatt,
    /// The copies that are known to be good without a lookup.
    pub good: BrickSet,
}

#[derive(Debug)]
pub struct CreatedFile {
    pub inode: MadeInode,
    /// Each copy's descriptor.
    pub fds: Vec<i64>,
    /// The connections to which the descriptors belong.
    pub connected: ConnectionSnapshot,
}

/// A name to remove.
#[derive(Clone, Debug)]
pub struct Removal<'a> {
    pub parent: Gfid,
    pub name: &'a [u8],
    /// The conditions under which the bricks refuse, and how they account for the removal.
    pub xdata: Dict<'a>,
    pub reach: Reach,
}

impl<'a> Removal<'a> {
    pub const fn new((parent, name): (Gfid, &'a [u8]), xdata: Dict<'a>) -> Self {
        Self { parent, name, xdata, reach: Reach::Quorum }
    }

    pub fn unlink_request(&self) -> Request<'a> {
        let xdata = self.xdata.clone();
        Request::Unlink(Unlink { parent: self.parent, name: self.name.into(), flags: 0, xdata })
    }

    /// With `is_recursive`, a brick moves a directory that is not empty to its landfill.
    pub fn rmdir_request(&self, is_recursive: bool) -> Request<'a> {
        let xdata = self.xdata.clone();
        Request::RmDir(RmDir {
            parent: self.parent,
            flags: is_recursive.into(),
            name: self.name.into(),
            xdata,
        })
    }
}

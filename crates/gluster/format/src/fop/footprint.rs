//! Classifies each request by the inodes and names that it accesses. Client and brick both use this table to
//! decide which leases a request needs or breaks.

use crate::Gfid;
use crate::dict::Dict;
use crate::fop::{EntryLockCommand, LockKind, Request};
use crate::open_flags::O_TRUNC;

/// The kind of access that a file operation makes to inodes and directory entries. It decides which leases
/// the request needs or breaks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Effect {
    /// The request reads file data, or opens the file without truncating it.
    Reads,
    /// The request looks up a name or reads attributes.
    Inspects,
    /// The request takes an INODELK or ENTRYLK.
    Locks,
    /// The request may change the result of a later LOOKUP, STAT, GETXATTR or READ.
    Changes,
}

/// The inodes and directory entries that a request accesses, and the kind of access.
#[derive(Clone, Copy, Debug)]
pub struct Footprint<'r> {
    pub effect: Effect,
    inode: Option<Gfid>,
    names: [Option<(Gfid, &'r [u8])>; 2],
}

impl<'r> Footprint<'r> {
    /// The accessed entries, as parent gfid and name. The inodes behind them are accessed too, but only the
    /// brick can resolve those.
    pub fn names(&self) -> impl Iterator<Item = (Gfid, &'r [u8])> + use<'r> {
        self.names.into_iter().flatten()
    }

    /// The gfids in the request, including parent directories. May contain duplicates.
    pub fn inodes(&self) -> impl Iterator<Item = Gfid> + use<'r> {
        self.names().map(|(directory, _)| directory).chain(self.inode)
    }
}

impl Request<'_> {
    /// Returns the inodes and directory entries that this request accesses, and how. Returns `None` if the
    /// request neither needs nor breaks a lease.
    pub fn footprint(&self) -> Option<Footprint<'_>> {
        use Effect::{Changes, Inspects, Locks, Reads};
        let inode = |effect, gfid| Some(Footprint { effect, inode: Some(gfid), names: [None; 2] });
        let name = |effect, inode, parent, name| {
            Some(Footprint { effect, inode, names: [Some((parent, name)), None] })
        };
        let new = |xdata: &Dict<'_>| Gfid::try_from(xdata.get("gfid-req")?.as_bytes()?).ok();
        let unlock = LockKind::Unlock as u32;
        let unlock_name = EntryLockCommand::Unlock as u32;
        match self {
            Self::Lookup(r) if r.name.is_empty() => inode(Inspects, r.gfid),
            Self::Lookup(r) => name(Inspects, None, r.parent, &*r.name),
            Self::Stat(r) => inode(Inspects, r.gfid),
            Self::FStat(r) => inode(Inspects, r.gfid),
            Self::GetXattr(r) => inode(Inspects, r.gfid),
            Self::Read(r) => inode(Reads, r.gfid),
            Self::Open(r) => inode(if r.flags.intersects(O_TRUNC) { Changes } else { Reads }, r.gfid),
            Self::InodeLk(r) => inode(Locks, r.gfid).filter(|_| r.range.kind != unlock),
            Self::FInodeLk(r) => inode(Locks, r.gfid).filter(|_| r.range.kind != unlock),
            Self::EntryLk(r) => inode(Locks, r.gfid).filter(|_| r.command != unlock_name),
            Self::FEntryLk(r) => inode(Locks, r.gfid).filter(|_| r.command != unlock_name),
            Self::Create(r) => name(Changes, new(&r.xdata), r.parent, &*r.name),
            Self::MkNod(r) => name(Changes, new(&r.xdata), r.parent, &*r.name),
            Self::MkDir(r) => name(Changes, new(&r.xdata), r.parent, &*r.name),
            Self::SymLink(r) => name(Changes, new(&r.xdata), r.parent, &*r.name),
            Self::Put(r) => name(Changes, new(&r.xdata), r.parent, &*r.name),
            Self::NameLink(r) => name(Changes, new(&r.xdata), r.parent, &*r.name),
            Self::Link(r) => name(Changes, Some(r.gfid), r.new_parent, &*r.new_name),
            Self::Unlink(r) => name(Changes, None, r.parent, &*r.name),
            Self::RmDir(r) => name(Changes, None, r.parent, &*r.name),
            Self::Rename(r) => {
                let names = [Some((r.old_parent, &*r.old_name)), Some((r.new_parent, &*r.new_name))];
                Some(Footprint { effect: Changes, inode: None, names })
            }
            Self::Lease(r) if r.xdata.contains(crate::write_delegation::KEY) => inode(Changes, r.gfid),
            Self::ICreate(r) => inode(Changes, r.gfid),
            Self::Write(r) => inode(Changes, r.gfid),
            Self::Truncate(r) => inode(Changes, r.gfid),
            Self::FTruncate(r) => inode(Changes, r.gfid),
            Self::Fallocate(r) => inode(Changes, r.gfid),
            Self::Discard(r) => inode(Changes, r.gfid),
            Self::ZeroFill(r) => inode(Changes, r.gfid),
            Self::CopyFileRange(r) => inode(Changes, r.to_gfid),
            Self::SetAttr(r) => inode(Changes, r.gfid),
            Self::FSetAttr(r) => inode(Changes, r.gfid),
            Self::SetXattr(r) => inode(Changes, r.gfid),
            Self::FSetXattr(r) => inode(Changes, r.gfid),
            Self::RemoveXattr(r) => inode(Changes, r.gfid),
            Self::FRemoveXattr(r) => inode(Changes, r.gfid),
            Self::XattrOp(r) => inode(Changes, r.gfid),
            Self::FXattrOp(r) => inode(Changes, r.gfid),
            Self::ReadLink(_)
            | Self::StatFs(_)
            | Self::Flush(_)
            | Self::Fsync(_)
            | Self::OpenDir(_)
            | Self::FsyncDir(_)
            | Self::Access(_)
            | Self::Lk(_)
            | Self::ReadDir(_)
            | Self::ReadDirP(_)
            | Self::FGetXattr(_)
            | Self::RChecksum(_)
            | Self::Release(_)
            | Self::ReleaseDir(_)
            | Self::Ipc(_)
            | Self::Seek(_)
            | Self::Lease(_)
            | Self::GetActiveLk(_)
            | Self::SetActiveLk(_) => None,
        }
    }
}

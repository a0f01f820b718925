//! Which contents of which file a request changes. Every stage of a brick that guards or records data reads this table.

use crate::Gfid;
use crate::dict::Dict;
use crate::fop::{ANONYMOUS_FD, Request};
use crate::open_flags::O_TRUNC;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ChangedFile<'r> {
    Inode(Gfid),
    /// Whichever file has this name in this directory, if any does. Only the brick can resolve it.
    Name(Gfid, &'r [u8]),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DataChangeKind {
    /// WRITE and COPY_FILE_RANGE.
    Write,
    /// FALLOCATE and ZEROFILL, which can take any amount of space at once.
    Allocation,
    Discard,
    /// TRUNCATE, FTRUNCATE, and OPEN or CREATE with `O_TRUNC`.
    Truncation,
}

#[derive(Clone, Copy, Debug)]
pub struct DataChange<'r> {
    pub kind: DataChangeKind,
    pub file: ChangedFile<'r>,
    /// [`ANONYMOUS_FD`] if the request names no descriptor.
    pub fd: i64,
    pub offset: u64,
    /// `u64::MAX` for a truncation.
    pub size: u64,
    pub xdata: &'r Dict<'r>,
}

impl DataChange<'_> {
    /// Whether the change may need further blocks.
    pub const fn may_take_space(&self) -> bool {
        matches!(self.kind, DataChangeKind::Write | DataChangeKind::Allocation)
    }
}

impl Request<'_> {
    /// Returns `None` if the request leaves the contents and the size of every file as they are.
    pub fn data_change(&self) -> Option<DataChange<'_>> {
        use ChangedFile::{Inode, Name};
        use DataChangeKind::{Allocation, Discard, Truncation, Write};
        let change =
            |kind, file, fd, offset, size, xdata| Some(DataChange { kind, file, fd, offset, size, xdata });
        let truncation = |file, fd, offset, xdata| change(Truncation, file, fd, offset, u64::MAX, xdata);
        match self {
            Self::Write(r) => change(Write, Inode(r.gfid), r.fd, r.offset, r.size.into(), &r.xdata),
            Self::CopyFileRange(r) => {
                change(Write, Inode(r.to_gfid), r.to_fd, r.to_offset, r.size.into(), &r.xdata)
            }
            Self::Fallocate(r) => change(Allocation, Inode(r.gfid), r.fd, r.offset, r.size, &r.xdata),
            Self::ZeroFill(r) => change(Allocation, Inode(r.gfid), r.fd, r.offset, r.size, &r.xdata),
            Self::Discard(r) => change(Discard, Inode(r.gfid), r.fd, r.offset, r.size, &r.xdata),
            Self::FTruncate(r) => truncation(Inode(r.gfid), r.fd, r.offset, &r.xdata),
            Self::Truncate(r) => truncation(Inode(r.gfid), ANONYMOUS_FD, r.offset, &r.xdata),
            Self::Open(r) if r.flags.intersects(O_TRUNC) => {
                truncation(Inode(r.gfid), ANONYMOUS_FD, 0, &r.xdata)
            }
            Self::Create(r) if r.flags.intersects(O_TRUNC) => {
                truncation(Name(r.parent, &r.name), ANONYMOUS_FD, 0, &r.xdata)
            }
            _ => None,
        }
    }
}

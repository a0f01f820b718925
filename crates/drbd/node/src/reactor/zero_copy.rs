//! Reads from a disk straight into the pages of a ublk request.
//!
//! Writes are always copied. An application may change its pages during a write, and both disks must get the same bytes.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use block::Buffer;
use io_uring::{opcode, squeue, types};
use ublk::Pages;
use units::SectorRange;

use crate::driver::DiskOp;

/// Copying less than this is cheaper than registering the pages.
pub(super) const BYTES_MIN: u64 = 64 << 10;

#[derive(Clone, Copy)]
enum Stage {
    Register,
    Read,
    Unregister { is_filled: bool },
}

pub(super) enum Progress {
    /// The next command is due.
    Continue,
    Filled,
    /// The disk may only have refused the pages' alignment, so an ordinary read decides whether it has failed.
    Retry(DiskOp),
}

pub(super) struct ZeroCopyRead {
    pages: Pages,
    range: SectorRange,
    stage: Stage,
}

impl ZeroCopyRead {
    pub fn new(pages: Pages, range: SectorRange) -> Self {
        Self { pages, range, stage: Stage::Register }
    }

    /// The command of the current stage. `slot` is the read's entry in the ring's buffer table.
    pub fn command(&self, disk: BorrowedFd<'_>, slot: u16) -> squeue::Entry {
        match self.stage {
            Stage::Register => self.pages.register(slot),
            Stage::Read => opcode::ReadFixed::new(
                types::Fd(disk.as_raw_fd()),
                std::ptr::null_mut(),
                self.range.bytes() as u32,
                slot,
            )
            .offset(self.range.byte_offset())
            .build(),
            Stage::Unregister { .. } => self.pages.unregister(slot),
        }
    }

    pub fn advance(&mut self, result: io::Result<usize>) -> Progress {
        let len = self.range.bytes() as usize;
        self.stage = match self.stage {
            Stage::Register if result.is_ok() => Stage::Read,
            Stage::Read => Stage::Unregister { is_filled: result.is_ok_and(|read| read == len) },
            Stage::Unregister { is_filled: true } => return Progress::Filled,
            Stage::Register | Stage::Unregister { .. } => {
                return Progress::Retry(DiskOp::Read {
                    offset: self.range.byte_offset(),
                    buffer: Buffer::new(len),
                });
            }
        };
        Progress::Continue
    }
}

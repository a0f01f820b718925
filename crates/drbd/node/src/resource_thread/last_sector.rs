//! I/O to the end of a device whose size is not a multiple of its disk's logical sector.
//!
//! `size` and the peer's disk can give such a size. A resync or a verify then covers part of a sector, which the disk
//! would refuse. The rest of that sector is unused, because the disk and its metadata are aligned to sectors.

use block::Buffer;

use crate::driver::{Chunk, DiskOp};

#[derive(Clone, Copy, Debug)]
pub struct LastSector {
    sector_bytes: u64,
    device_bytes: u64,
}

impl LastSector {
    pub fn new(sector_bytes: u32) -> Self {
        Self { sector_bytes: sector_bytes.into(), device_bytes: 0 }
    }

    pub fn resize(&mut self, device_bytes: u64) {
        self.device_bytes = device_bytes;
    }

    /// Extends an operation that reaches the end of the device to the end of the disk's sector.
    pub fn pad(self, op: DiskOp) -> DiskOp {
        let padding = self.device_bytes.next_multiple_of(self.sector_bytes) - self.device_bytes;
        let is_short = |offset: u64, len: u64| padding != 0 && offset + len == self.device_bytes;
        match op {
            DiskOp::Read { offset, buffer } if is_short(offset, buffer.len() as u64) => {
                DiskOp::Read { offset, buffer: Buffer::new(buffer.len() + padding as usize) }
            }
            DiskOp::Write { offset, data, fua } if is_short(offset, data.len as u64) => {
                let mut buffer = Buffer::zeroed(data.len + padding as usize);
                buffer[..data.len].copy_from_slice(data.bytes());
                DiskOp::Write { offset, data: Chunk::whole(buffer), fua }
            }
            DiskOp::Zero { offset, len, may_unmap } if is_short(offset, len) => {
                DiskOp::Zero { offset, len: len + padding, may_unmap }
            }
            op => op,
        }
    }
}

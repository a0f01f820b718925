//! Buffers block writes, merging consecutive blocks into large requests.

use std::io;

use block::{Buffer, Device};

/// Maximum size of one write request.
const BUFFER_BYTES: usize = 1 << 20;

/// A write buffer for a device. Call `finish` to write the remaining blocks.
pub struct BlockWriter<'a> {
    device: &'a dyn Device,
    block_bytes: usize,
    /// The byte offset on the device at which the first of the buffered blocks will be written.
    offset: u64,
    buffer: Buffer,
    buffered_bytes: usize,
}

impl<'a> BlockWriter<'a> {
    pub fn new(device: &'a dyn Device, block_bytes: usize) -> Self {
        Self { device, block_bytes, offset: 0, buffer: Buffer::new(BUFFER_BYTES), buffered_bytes: 0 }
    }

    /// Returns a zeroed buffer for the block at `addr`, which the caller fills.
    ///
    /// # Errors
    /// If writing earlier blocks fails.
    pub fn block(&mut self, addr: u64) -> io::Result<&mut [u8]> {
        let offset = addr * self.block_bytes as u64;
        if self.buffered_bytes == self.buffer.len() || self.offset + self.buffered_bytes as u64 != offset {
            self.write()?;
            self.offset = offset;
        }
        let block = &mut self.buffer[self.buffered_bytes..][..self.block_bytes];
        self.buffered_bytes += self.block_bytes;
        block.fill(0);
        Ok(block)
    }

    /// Overwrites a range of blocks with zeroes.
    ///
    /// # Errors
    /// If a write fails.
    pub fn clear(&mut self, mut blocks: std::ops::Range<u64>) -> io::Result<()> {
        blocks.try_for_each(|addr| self.block(addr).map(drop))
    }

    fn write(&mut self) -> io::Result<()> {
        let collected = std::mem::take(&mut self.buffered_bytes);
        if collected == 0 { Ok(()) } else { self.device.write_at(&self.buffer[..collected], self.offset) }
    }

    /// Writes the buffered blocks and flushes the device.
    ///
    /// # Errors
    /// If the write or the flush fails.
    pub fn finish(mut self) -> io::Result<()> {
        self.write()?;
        self.device.flush()
    }
}

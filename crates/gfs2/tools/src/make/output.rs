//! Blocks on their way to the disk, in large pieces where they follow each other.

use std::io;

use block::{Buffer, Device};

/// What is written at once at most.
const PIECE_BYTES: usize = 1 << 20;

/// Collects blocks. What is left is written by `finish`.
pub struct Output<'a> {
    device: &'a dyn Device,
    block_bytes: usize,
    /// Where the collected bytes belong.
    offset: u64,
    piece: Buffer,
    collected: usize,
}

impl<'a> Output<'a> {
    /// To this disk.
    pub fn new(device: &'a dyn Device, block_bytes: usize) -> Self {
        Self { device, block_bytes, offset: 0, piece: Buffer::new(PIECE_BYTES), collected: 0 }
    }

    /// The block of this address, to be filled; it is all zeroes.
    ///
    /// # Errors
    /// From the disk, about earlier ones.
    pub fn block(&mut self, addr: u64) -> io::Result<&mut [u8]> {
        let offset = addr * self.block_bytes as u64;
        if self.collected == self.piece.len() || self.offset + self.collected as u64 != offset {
            self.write()?;
            self.offset = offset;
        }
        let block = &mut self.piece[self.collected..][..self.block_bytes];
        self.collected += self.block_bytes;
        block.fill(0);
        Ok(block)
    }

    /// Writes zeroes.
    ///
    /// # Errors
    /// From the disk.
    pub fn clear(&mut self, mut blocks: std::ops::Range<u64>) -> io::Result<()> {
        blocks.try_for_each(|addr| self.block(addr).map(drop))
    }

    fn write(&mut self) -> io::Result<()> {
        let collected = std::mem::take(&mut self.collected);
        if collected == 0 { Ok(()) } else { self.device.write_at(&self.piece[..collected], self.offset) }
    }

    /// Writes what is left, and returns when everything is stable.
    ///
    /// # Errors
    /// From the disk.
    pub fn finish(mut self) -> io::Result<()> {
        self.write()?;
        self.device.flush()
    }
}

//! Keeps nodes from mounting a file system between the start of its check and the writing of its repairs.

use std::io;

use block::Device;
use gfs2_format::{SUPERBLOCK_OFFSET, Superblock};
use zerocopy::{FromZeros, IntoBytes};

use crate::superblock::guarded;

/// A device whose superblock has a protocol that no node mounts. Reads return the superblock as it was.
pub struct Guarded<'a> {
    device: &'a dyn Device,
    /// `None` if no node could mount it anyway.
    original: Option<Superblock>,
}

impl<'a> Guarded<'a> {
    /// # Errors
    /// If the superblock cannot be written.
    pub fn new(device: &'a dyn Device) -> io::Result<Self> {
        let mut stored = Superblock::new_zeroed();
        let is_read = device.read_at(stored.as_mut_bytes(), SUPERBLOCK_OFFSET).is_ok();
        let original = Superblock::read(stored.as_bytes()).ok().filter(|_| is_read);
        let this = Self { device, original };
        if let Some(mut guard) = original {
            guard.set_lock_proto(&guarded(&guard.lock_proto()));
            this.write_superblock(&guard)?;
        }
        Ok(this)
    }

    /// Puts the superblock back. It is for a device to which no plan has been written, because that ends with its own.
    ///
    /// # Errors
    /// If the superblock cannot be written.
    pub fn release(&self) -> io::Result<()> {
        self.original.as_ref().map_or(Ok(()), |original| self.write_superblock(original))
    }

    fn write_superblock(&self, superblock: &Superblock) -> io::Result<()> {
        self.device.write_at(superblock.as_bytes(), SUPERBLOCK_OFFSET).and_then(|()| self.device.flush())
    }
}

impl Device for Guarded<'_> {
    fn size_bytes(&self) -> u64 {
        self.device.size_bytes()
    }

    /// The checker's reads of the superblock all start with it.
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.device.read_at(into, offset)?;
        if let Some(original) = self.original.as_ref()
            && offset == SUPERBLOCK_OFFSET
        {
            into.iter_mut().zip(original.as_bytes()).for_each(|(byte, original)| *byte = *original);
        }
        Ok(())
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.device.write_at(from, offset)
    }

    fn flush(&self) -> io::Result<()> {
        self.device.flush()
    }

    fn discard(&self, offset: u64, len: u64) -> io::Result<()> {
        self.device.discard(offset, len)
    }

    fn will_read(&self, offset: u64, len: u64) {
        self.device.will_read(offset, len);
    }
}

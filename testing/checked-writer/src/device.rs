//! Reads and writes whole blocks past the page cache.

use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use checked_writer::contents::BLOCK_BYTES;

/// A block device, or the image of one.
pub struct Device(File);

impl Device {
    pub fn open(path: &Path, is_writable: bool) -> io::Result<Self> {
        OpenOptions::new().read(true).write(is_writable).custom_flags(libc::O_DIRECT).open(path).map(Self)
    }

    pub fn blocks(&self) -> io::Result<u64> {
        Ok((&self.0).seek(SeekFrom::End(0))? / BLOCK_BYTES as u64)
    }

    pub fn read(&self, first_block: u64, blocks: usize) -> io::Result<Vec<u8>> {
        with_aligned(blocks * BLOCK_BYTES, |buffer| {
            self.0.read_exact_at(buffer, first_block * BLOCK_BYTES as u64).map(|()| buffer.to_vec())
        })
    }

    pub fn write(&self, first_block: u64, bytes: &[u8]) -> io::Result<()> {
        with_aligned(bytes.len(), |buffer| {
            buffer.copy_from_slice(bytes);
            self.0.write_all_at(buffer, first_block * BLOCK_BYTES as u64)
        })
    }

    pub fn flush(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

/// Lends `use_buffer` memory that starts at a block boundary, as `O_DIRECT` requires.
fn with_aligned<T>(size: usize, use_buffer: impl FnOnce(&mut [u8]) -> T) -> T {
    let mut memory = vec![0; size + BLOCK_BYTES];
    let start = memory.as_ptr().align_offset(BLOCK_BYTES);
    use_buffer(&mut memory[start..start + size])
}

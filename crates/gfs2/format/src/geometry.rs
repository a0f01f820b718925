//! The block size, and the capacities derived from it.

use crate::dinode::{DINODE_BYTES, HEIGHT_MAX};
use crate::directory::{DEPTH_MAX, DIRENT_BYTES_MIN, LEAF_BYTES};
use crate::header::HEADER_BYTES;
use crate::log::DESCRIPTOR_BYTES;
use crate::malformed::{Malformed, ensure};

const POINTER_BYTES: usize = 8;

/// A valid file system block size: a power of two from 512 to 4096 bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BlockSize(u32);

impl BlockSize {
    /// The default block size of `mkfs.gfs2`.
    pub const DEFAULT: Self = Self(4096);

    /// Validates a block size given in bytes.
    ///
    /// # Errors
    /// `Malformed` for a size that the kernel cannot mount on a machine with 4 KiB pages.
    pub fn new(bytes: u32) -> Result<Self, Malformed> {
        let fits = bytes.is_power_of_two() && (512..=4096).contains(&bytes);
        ensure(fits, "superblock", "sb_bsize", bytes, "512, 1024, 2048 or 4096")?;
        Ok(Self(bytes))
    }

    pub const fn bytes(self) -> usize {
        self.0 as usize
    }

    /// The base-2 logarithm of the size, for converting between blocks and bytes.
    pub const fn shift(self) -> u32 {
        self.0.trailing_zeros()
    }
}

/// The capacities of each kind of block at one block size, as `gfs2_read_sb` computes them.
#[derive(Clone, Debug)]
pub struct Geometry {
    pub block: BlockSize,
    /// Number of block pointers in a dinode (`sd_diptrs`).
    pub dinode_pointers: usize,
    /// Number of block pointers in an indirect block (`sd_inptrs`).
    pub indirect_pointers: usize,
    /// Bytes available in a block after its metadata header (`sd_jbsize`).
    pub payload_bytes: usize,
    /// Maximum number of content bytes that can be stuffed into a dinode block.
    pub stuffed_bytes_max: usize,
    /// Maximum file size in bytes, indexed by the height of the pointer tree (`sd_heightsize`).
    pub height_bytes: Vec<u64>,
    /// Number of entries in a directory's initial hash table (`sd_hash_ptrs`).
    pub hash_pointers: usize,
    /// Maximum number of directory entries in a leaf (`sd_max_dents_per_leaf`).
    pub dirents_per_leaf: usize,
    /// Number of block addresses that fit into a log descriptor block (`sd_ldptrs`).
    pub descriptor_pointers: usize,
    /// Number of records in a block of a `quota_change` file (`sd_qc_per_block`).
    pub quota_changes_per_block: usize,
}

impl Geometry {
    pub fn new(block: BlockSize) -> Self {
        let bytes = block.bytes();
        let dinode_pointers = (bytes - DINODE_BYTES) / POINTER_BYTES;
        let indirect_pointers = (bytes - HEADER_BYTES) / POINTER_BYTES;
        let stuffed_bytes_max = bytes - DINODE_BYTES;
        let mut height_bytes = vec![stuffed_bytes_max as u64, (bytes * dinode_pointers) as u64];
        while height_bytes.len() <= HEIGHT_MAX {
            let last = height_bytes[height_bytes.len() - 1];
            match last.checked_mul(indirect_pointers as u64) {
                Some(more) => height_bytes.push(more),
                None => {
                    height_bytes.push(u64::MAX);
                    break;
                }
            }
        }
        Self {
            block,
            dinode_pointers,
            indirect_pointers,
            payload_bytes: bytes - HEADER_BYTES,
            stuffed_bytes_max,
            height_bytes,
            hash_pointers: bytes / 2 / POINTER_BYTES,
            dirents_per_leaf: (bytes - LEAF_BYTES) / DIRENT_BYTES_MIN,
            descriptor_pointers: (bytes - DESCRIPTOR_BYTES) / POINTER_BYTES,
            quota_changes_per_block: (bytes - HEADER_BYTES) / size_of::<crate::quota::QuotaChange>(),
        }
    }

    /// The number of blocks needed to hold `bytes` bytes, rounded up.
    pub fn blocks(&self, bytes: u64) -> u64 {
        bytes.div_ceil(self.block.bytes() as u64)
    }

    /// The height of the pointer tree that a file of `bytes` bytes needs; at least 1.
    pub fn height_for(&self, bytes: u64) -> u16 {
        let height = self.height_bytes[1..].iter().position(|reach| bytes <= *reach);
        (1 + height.unwrap_or(self.height_bytes.len() - 2)) as u16
    }

    /// The worst-case number of blocks that adding one directory entry allocates (`sd_max_dirres`).
    pub fn dirent_blocks_max(&self) -> u64 {
        let hash_bytes = (POINTER_BYTES as u64) << DEPTH_MAX;
        let hash_blocks = hash_bytes.div_ceil(self.payload_bytes as u64);
        let mut indirect = 0;
        let mut level = hash_blocks;
        while level > self.dinode_pointers as u64 {
            level = level.div_ceil(self.indirect_pointers as u64);
            indirect += level;
        }
        hash_blocks + indirect + 2 + DEPTH_MAX as u64
    }
}

#[cfg(test)]
mod tests {
    use super::{BlockSize, Geometry};

    #[test]
    fn capacities_of_4_kib_blocks() {
        let geometry = Geometry::new(BlockSize::DEFAULT);
        assert_eq!((geometry.dinode_pointers, geometry.indirect_pointers), (483, 509));
        assert_eq!((geometry.stuffed_bytes_max, geometry.payload_bytes), (3864, 4072));
        assert_eq!(geometry.height_for(1), 1);
        assert_eq!(geometry.height_for(483 * 4096), 1);
        assert_eq!(geometry.height_for(483 * 4096 + 1), 2);
        assert_eq!(geometry.height_for(u64::MAX), geometry.height_bytes.len() as u16 - 1);
        assert_eq!(geometry.dirent_blocks_max(), 258 + 19);
    }

    #[test]
    fn invalid_block_sizes_are_rejected() {
        for bytes in [0, 1, 256, 511, 1000, 8192, u32::MAX] {
            assert!(BlockSize::new(bytes).is_err(), "{bytes}");
        }
        assert_eq!(BlockSize::new(1024).map(BlockSize::shift), Ok(10));
    }
}

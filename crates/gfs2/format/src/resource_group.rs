//! Resource groups (rgrps): contiguous ranges of blocks, each with an allocation bitmap of two bits per
//! block.

use std::ops::Range;

use zerocopy::big_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::disk_hash;
use crate::geometry::Geometry;
use crate::header::{BlockKind, HEADER_BYTES, MetaHeader};
use crate::malformed::{Malformed, ensure};

/// Number of blocks that one bitmap byte describes (`GFS2_NBBY`).
pub const BLOCKS_PER_BYTE: u32 = 4;

/// The allocation state of a block in a resource group's bitmap (`GFS2_BLKST_*`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub enum BlockState {
    Free = 0,
    /// Allocated as data, or as metadata other than a dinode.
    Used = 1,
    /// A dinode with no links, which is still open on some node or was left behind by a failed node.
    Unlinked = 2,
    /// A dinode with at least one link.
    Dinode = 3,
}

impl BlockState {
    const fn of_bits(bits: u8) -> Self {
        match bits & 3 {
            0 => Self::Free,
            1 => Self::Used,
            2 => Self::Unlinked,
            _ => Self::Dinode,
        }
    }
}

/// An entry of the `rindex` file, which locates one resource group (`struct gfs2_rindex`).
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct RindexEntry {
    /// Address of the resource group's header block.
    pub addr: U64,
    /// Number of header and bitmap blocks.
    pub length: U32,
    pub pad: U32,
    /// Address of the first allocatable block.
    pub data0: U64,
    /// Number of allocatable blocks.
    pub data: U32,
    /// Total length of the bitmap in bytes, over all bitmap blocks.
    pub bitmap_bytes: U32,
    pub reserved: [u8; 64],
}

/// The header in the first block of a resource group (`struct gfs2_rgrp`).
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct RgrpHeader {
    pub header: MetaHeader,
    /// `GFS2_RGF_*` flags, such as [`NO_ALLOCATION`] and [`TRIMMED`].
    pub flags: U32,
    /// Number of free blocks in the resource group.
    pub free: U32,
    /// Number of dinodes in the resource group, including unlinked ones.
    pub dinodes: U32,
    /// Distance in blocks to the next resource group, or 0 for the last one.
    pub skip: U32,
    /// The generation number for the next dinode allocated here.
    pub generation: U64,
    /// Address of the first allocatable block, copied from the `rindex` entry.
    pub data0: U64,
    /// Number of allocatable blocks, copied from the `rindex` entry.
    pub data: U32,
    /// Length of the bitmap, copied from the `rindex` entry.
    pub bitmap_bytes: U32,
    /// CRC-32 of this structure, computed with this field set to 0.
    pub crc: U32,
    pub reserved: [u8; 60],
}

/// `GFS2_RGF_NOALLOC`: no blocks may be allocated from the resource group.
pub const NO_ALLOCATION: u32 = 0x0000_0008;

/// `GFS2_RGF_TRIMMED`: the resource group's free blocks have been discarded.
pub const TRIMMED: u32 = 0x0000_0010;

const GROUP_BYTES: usize = size_of::<RgrpHeader>();

impl RindexEntry {
    /// Checks that the entry is consistent and lies within a device of `device_blocks` blocks.
    ///
    /// # Errors
    /// `Malformed` for the first field that is out of range.
    pub fn check(&self, geometry: &Geometry, device_blocks: u64) -> Result<(), Malformed> {
        const PLACE: &str = "rindex";
        let addr = self.addr.get();
        let length = u64::from(self.length.get());
        let data0 = self.data0.get();
        let data = u64::from(self.data.get());
        let bytes = self.bitmap_bytes.get();
        ensure(length > 0, PLACE, "ri_length", length, "at least 1")?;
        ensure(
            addr.checked_add(length) == Some(data0),
            PLACE,
            "ri_data0",
            data0,
            format_args!("{addr} + {length}"),
        )?;
        let end = data0.saturating_add(data);
        ensure(
            end <= device_blocks,
            PLACE,
            "ri_data",
            data,
            format_args!("an end within {device_blocks} blocks"),
        )?;
        ensure(data == u64::from(bytes) * 4, PLACE, "ri_data", data, format_args!("4 * {bytes}"))?;
        let room =
            (geometry.block.bytes() - GROUP_BYTES) as u64 + (length - 1) * geometry.payload_bytes as u64;
        let fits = u64::from(bytes) <= room && u64::from(bytes) + geometry.payload_bytes as u64 > room;
        ensure(
            length == 1 && u64::from(bytes) <= room || fits,
            PLACE,
            "ri_bitbytes",
            bytes,
            format_args!("to fill {length} blocks"),
        )
    }

    /// Returns whether `block` is one of this resource group's allocatable blocks.
    pub fn contains(&self, block: u64) -> bool {
        (self.data0.get()..self.end()).contains(&block)
    }

    /// The address of the first block after the resource group.
    pub fn end(&self) -> u64 {
        self.data0.get() + u64::from(self.data.get())
    }

    /// Locates the two bitmap bits of `block`. Returns the bitmap block's offset from `addr`, and the index
    /// of the bit pair in it.
    pub fn position(&self, block: u64, geometry: &Geometry) -> (u32, u32) {
        let pair = (block - self.data0.get()) as u32;
        let first = (geometry.block.bytes() - GROUP_BYTES) as u32 * BLOCKS_PER_BYTE;
        let each = geometry.payload_bytes as u32 * BLOCKS_PER_BYTE;
        match pair.checked_sub(first) {
            None => (0, pair),
            Some(rest) => (1 + rest / each, rest % each),
        }
    }

    /// Describes bitmap block number `index`: the first block address that it covers, and the byte range of
    /// the bitmap within it.
    pub fn bitmap_part(&self, index: u32, geometry: &Geometry) -> (u64, Range<usize>) {
        let first = geometry.block.bytes() - GROUP_BYTES;
        let total = self.bitmap_bytes.get() as usize;
        if index == 0 {
            return (self.data0.get(), GROUP_BYTES..GROUP_BYTES + total.min(first));
        }
        let before = first + (index as usize - 1) * geometry.payload_bytes;
        let bytes = total.saturating_sub(before).min(geometry.payload_bytes);
        (self.data0.get() + before as u64 * u64::from(BLOCKS_PER_BYTE), HEADER_BYTES..HEADER_BYTES + bytes)
    }
}

impl RgrpHeader {
    /// Validates `block` and returns its resource group header.
    ///
    /// # Errors
    /// `Malformed` if the block is of another kind, its counts exceed the size in `index`, or its checksum is
    /// wrong.
    pub fn check<'a>(block: &'a [u8], index: &RindexEntry) -> Result<&'a Self, Malformed> {
        const PLACE: &str = "rgrp";
        BlockKind::ResourceGroup.check(block)?;
        let (group, _) = Self::ref_from_prefix(block)
            .map_err(|_| Malformed::new(PLACE, "length", block.len(), GROUP_BYTES))?;
        let data = index.data.get();
        let free = group.free.get();
        let dinodes = group.dinodes.get();
        let sum = u64::from(free) + u64::from(dinodes);
        ensure(sum <= u64::from(data), PLACE, "rg_free + rg_dinodes", sum, format_args!("at most {data}"))?;
        // Resource groups written before Linux 4.15 have no checksum.
        if group.crc != 0 {
            let crc = group.checksum();
            ensure(group.crc == crc, PLACE, "rg_crc", group.crc, crc)?;
        }
        Ok(group)
    }

    /// Builds the header, including its checksum, for the resource group that `index` describes.
    pub fn new(index: &RindexEntry, skip: u32, free: u32, dinodes: u32) -> Self {
        let mut group = Self {
            header: BlockKind::ResourceGroup.header(0),
            flags: U32::ZERO,
            free: U32::new(free),
            dinodes: U32::new(dinodes),
            skip: U32::new(skip),
            generation: U64::ZERO,
            data0: index.data0,
            data: index.data,
            bitmap_bytes: index.bitmap_bytes,
            crc: U32::ZERO,
            reserved: [0; 60],
        };
        group.crc = U32::new(group.checksum());
        group
    }

    /// Computes the correct value of the `crc` field.
    pub fn checksum(&self) -> u32 {
        let plain = Self { crc: U32::ZERO, ..*self };
        disk_hash(plain.as_bytes())
    }
}

pub fn state(bitmap: &[u8], pair: u32) -> BlockState {
    BlockState::of_bits(bitmap[(pair / BLOCKS_PER_BYTE) as usize] >> (pair % BLOCKS_PER_BYTE * 2))
}

pub fn set_state(bitmap: &mut [u8], pair: u32, state: BlockState) {
    let byte = &mut bitmap[(pair / BLOCKS_PER_BYTE) as usize];
    let shift = pair % BLOCKS_PER_BYTE * 2;
    *byte = *byte & !(3 << shift) | (state as u8) << shift;
}

/// Returns the first bit pair at or after `from` that has the state `wanted` in both `bitmap` and `stable`.
/// With the last committed bitmap as `stable`, this skips blocks whose freeing is not durable yet.
pub fn find(bitmap: &[u8], stable: &[u8], from: u32, wanted: BlockState) -> Option<u32> {
    let pattern = u64::from_ne_bytes([wanted as u8 * 0x55; 8]);
    let begin = (from / BLOCKS_PER_BYTE) as usize;
    // Mask out the pairs that precede `from` in the first byte.
    let mut mask = !((1_u64 << (from % BLOCKS_PER_BYTE * 2)) - 1);
    let mut at = begin;
    while at < bitmap.len() {
        let bytes = (bitmap.len() - at).min(8);
        let word = |of: &[u8]| {
            let mut word = [0; 8];
            word[..bytes].copy_from_slice(&of[at..at + bytes]);
            u64::from_le_bytes(word)
        };
        let differs = (word(bitmap) ^ pattern) | (word(stable) ^ pattern);
        let mut equal = !(differs | differs >> 1) & 0x5555_5555_5555_5555 & mask;
        if bytes < 8 {
            equal &= (1 << (bytes * 8)) - 1;
        }
        if equal != 0 {
            return Some(at as u32 * BLOCKS_PER_BYTE + equal.trailing_zeros() / 2);
        }
        at += 8;
        mask = u64::MAX;
    }
    None
}

pub fn count(bitmap: &[u8], wanted: BlockState) -> u32 {
    let pattern = wanted as u8 * 0x55;
    bitmap
        .iter()
        .map(|byte| {
            let differs = byte ^ pattern;
            (!(differs | differs >> 1) & 0x55).count_ones()
        })
        .sum()
}

const _: () = assert!(GROUP_BYTES == 128 && size_of::<RindexEntry>() == 96);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{BlockState, count, find, set_state, state};

    const STATES: [BlockState; 4] =
        [BlockState::Free, BlockState::Used, BlockState::Unlinked, BlockState::Dinode];

    proptest! {
        #[test]
        fn find_and_count_match_a_linear_scan(bitmap in proptest::collection::vec(prop_oneof![Just(0x55_u8), any::<u8>()], 1..40),
                              from in 0_u32..170, wanted in 0_usize..4, freed in proptest::collection::vec(0_u32..160, 0..4)) {
            let wanted = STATES[wanted];
            let mut stable = bitmap.clone();
            let pairs = bitmap.len() as u32 * 4;
            for pair in freed.into_iter().filter(|pair| *pair < pairs) {
                set_state(&mut stable, pair, BlockState::Used);
            }
            let plain = (from..pairs).find(|pair| state(&bitmap, *pair) == wanted && state(&stable, *pair) == wanted);
            prop_assert_eq!(find(&bitmap, &stable, from, wanted), plain);
            let all = (0..pairs).filter(|pair| state(&bitmap, *pair) == wanted).count();
            prop_assert_eq!(count(&bitmap, wanted) as usize, all);
        }
    }
}

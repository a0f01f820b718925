//! Resource groups: runs of blocks, each with a bitmap of what its blocks are.

use std::ops::Range;

use zerocopy::big_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::disk_hash;
use crate::geometry::Geometry;
use crate::header::{BlockKind, HEADER_BYTES, MetaHeader};
use crate::malformed::{Malformed, ensure};

/// `GFS2_NBBY`: blocks that one byte of a bitmap tells of.
pub const BLOCKS_PER_BYTE: u32 = 4;

/// What a block of a resource group is (`GFS2_BLKST_*`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub enum BlockState {
    /// Nobody's.
    Free = 0,
    /// Somebody's data or metadata.
    Used = 1,
    /// A dinode without a name, still open on some node or left by one that died.
    Unlinked = 2,
    /// A dinode.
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

/// `struct gfs2_rindex`: an entry of the file `rindex`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct IndexEntry {
    /// First block of the resource group.
    pub addr: U64,
    /// Blocks of header and bitmap.
    pub length: U32,
    /// Zero.
    pub pad: U32,
    /// First block that the bitmap tells of.
    pub data0: U64,
    /// How many it tells of.
    pub data: U32,
    /// Length of the bitmap.
    pub bitmap_bytes: U32,
    /// Zero.
    pub reserved: [u8; 64],
}

/// `struct gfs2_rgrp`: the head of a resource group's first block.
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct GroupHeader {
    /// Of kind `ResourceGroup`.
    pub header: MetaHeader,
    /// `GFS2_RGF_*`, see [`NO_ALLOCATION`] and [`TRIMMED`].
    pub flags: U32,
    /// Free blocks.
    pub free: U32,
    /// Blocks that are dinodes, with or without a name.
    pub dinodes: U32,
    /// Blocks to the next resource group, or 0.
    pub skip: U32,
    /// The next dinode's generation.
    pub generation: U64,
    /// As in the index.
    pub data0: U64,
    /// As in the index.
    pub data: U32,
    /// As in the index.
    pub bitmap_bytes: U32,
    /// CRC-32 of this structure with this field 0.
    pub crc: U32,
    /// Zero.
    pub reserved: [u8; 60],
}

/// `GFS2_RGF_NOALLOC`.
pub const NO_ALLOCATION: u32 = 0x0000_0008;

/// `GFS2_RGF_TRIMMED`: its free blocks were discarded.
pub const TRIMMED: u32 = 0x0000_0010;

const GROUP_BYTES: usize = size_of::<GroupHeader>();

impl IndexEntry {
    /// Checks that the numbers agree with each other and with a device of `device_blocks`.
    ///
    /// # Errors
    /// `Malformed` where they do not.
    pub fn check(&self, geometry: &Geometry, device_blocks: u64) -> Result<(), Malformed> {
        const PLACE: &str = "rindex";
        let (addr, length, data0) = (self.addr.get(), u64::from(self.length.get()), self.data0.get());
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

    /// Whether a block is one that the bitmap tells of.
    pub fn contains(&self, block: u64) -> bool {
        (self.data0.get()..self.end()).contains(&block)
    }

    /// The block after the last one.
    pub fn end(&self) -> u64 {
        self.data0.get() + u64::from(self.data.get())
    }

    /// Where a block's two bits are: the block of the bitmap, counted from `addr`, and the number of the pair in it.
    pub fn position(&self, block: u64, geometry: &Geometry) -> (u32, u32) {
        let pair = (block - self.data0.get()) as u32;
        let first = (geometry.block.bytes() - GROUP_BYTES) as u32 * BLOCKS_PER_BYTE;
        let each = geometry.payload_bytes as u32 * BLOCKS_PER_BYTE;
        match pair.checked_sub(first) {
            None => (0, pair),
            Some(rest) => (1 + rest / each, rest % each),
        }
    }

    /// The part of the bitmap that the `index`th block has: the first block it tells of, and the bytes in the block.
    pub fn part(&self, index: u32, geometry: &Geometry) -> (u64, Range<usize>) {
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

impl GroupHeader {
    /// The head of a resource group's first block.
    ///
    /// # Errors
    /// `Malformed` where it is none, or is not the one of `index`.
    pub fn check<'a>(block: &'a [u8], index: &IndexEntry) -> Result<&'a Self, Malformed> {
        const PLACE: &str = "rgrp";
        BlockKind::ResourceGroup.check(block)?;
        let (group, _) = Self::ref_from_prefix(block)
            .map_err(|_| Malformed::new(PLACE, "length", block.len(), GROUP_BYTES))?;
        let data = index.data.get();
        let (free, dinodes) = (group.free.get(), group.dinodes.get());
        let sum = u64::from(free) + u64::from(dinodes);
        ensure(sum <= u64::from(data), PLACE, "rg_free + rg_dinodes", sum, format_args!("at most {data}"))?;
        // Formats before Linux 4.15 have no checksum.
        if group.crc != 0 {
            let crc = group.checksum();
            ensure(group.crc == crc, PLACE, "rg_crc", group.crc, crc)?;
        }
        Ok(group)
    }

    /// The head of a resource group that `index` names, with its checksum.
    pub fn new(index: &IndexEntry, skip: u32, free: u32, dinodes: u32) -> Self {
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

    /// What `crc` has to be.
    pub fn checksum(&self) -> u32 {
        let plain = Self { crc: U32::ZERO, ..*self };
        disk_hash(plain.as_bytes())
    }
}

/// What pair number `pair` of a part of a bitmap says.
pub fn state(bitmap: &[u8], pair: u32) -> BlockState {
    BlockState::of_bits(bitmap[(pair / BLOCKS_PER_BYTE) as usize] >> (pair % BLOCKS_PER_BYTE * 2))
}

/// Sets it.
pub fn set_state(bitmap: &mut [u8], pair: u32, state: BlockState) {
    let byte = &mut bitmap[(pair / BLOCKS_PER_BYTE) as usize];
    let shift = pair % BLOCKS_PER_BYTE * 2;
    *byte = *byte & !(3 << shift) | (state as u8) << shift;
}

/// The first pair from `from` on that is in this state, for which `stable` says the same: blocks that were freed since
/// `stable` are not free yet.
pub fn find(bitmap: &[u8], stable: &[u8], from: u32, wanted: BlockState) -> Option<u32> {
    let pattern = u64::from_ne_bytes([wanted as u8 * 0x55; 8]);
    let begin = (from / BLOCKS_PER_BYTE) as usize;
    // Pairs before `from` in its byte do not count.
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

/// How many pairs say this.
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

const _: () = assert!(GROUP_BYTES == 128 && size_of::<IndexEntry>() == 96);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{BlockState, count, find, set_state, state};

    const STATES: [BlockState; 4] =
        [BlockState::Free, BlockState::Used, BlockState::Unlinked, BlockState::Dinode];

    proptest! {
        #[test]
        fn found_is_the_first(bitmap in proptest::collection::vec(prop_oneof![Just(0x55_u8), any::<u8>()], 1..40),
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

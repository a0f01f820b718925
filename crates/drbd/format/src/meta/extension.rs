//! Lockstep's fields in the reserved bytes of the superblock.
//!
//! The kernel and drbdmeta ignore those bytes, and zero them with every superblock that they write. So the fields are
//! present only if no other implementation has used the disk since.

use units::SectorRange;
use zerocopy::big_endian::{U16, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::Malformed;

/// "LKST".
const MAGIC: u32 = 0x4c4b_5354;

const ERASED_ON_MOVE: u16 = 1;

const PEER_STALE: u16 = 2;

const DIFFERENCES: u16 = 4;

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct OnDiskRange {
    start: U64,
    count: U32,
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct OnDiskExtension {
    magic: U32,
    flags: U16,
    lost_count: U16,
    lost: [OnDiskRange; Extension::LOST_RANGES_MAX],
}

/// What Lockstep records in a superblock beyond format v08.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Extension {
    /// The superblock's writer clears this flag before it moves the metadata. So a superblock that has it is not a
    /// copy that an online resize has left behind.
    pub is_erased_on_move: bool,
    /// The peer's disk was not UpToDate when it was last seen. `PEER_OUT_DATED` does not cover a missing disk.
    pub is_peer_stale: bool,
    /// A verify has found blocks that differ, and no resync has made them equal. The bitmap does not tell them from writes.
    pub has_differences: bool,
    /// The sectors that the sync source could not read. Their content on this disk is stale.
    pub lost: Vec<SectorRange>,
}

impl Extension {
    /// The number of ranges that fit into the superblock's first sector, which a power cut does not tear.
    pub const LOST_RANGES_MAX: usize = 34;

    pub(super) fn encode(&self) -> OnDiskExtension {
        let mut on_disk = OnDiskExtension::new_zeroed();
        if *self == Self::default() {
            return on_disk;
        }
        assert!(self.lost.len() <= Self::LOST_RANGES_MAX, "{} lost ranges do not fit", self.lost.len());
        on_disk.magic.set(MAGIC);
        let erased_on_move = if self.is_erased_on_move { ERASED_ON_MOVE } else { 0 };
        let peer_stale = if self.is_peer_stale { PEER_STALE } else { 0 };
        let differences = if self.has_differences { DIFFERENCES } else { 0 };
        on_disk.flags.set(erased_on_move | peer_stale | differences);
        on_disk.lost_count.set(self.lost.len() as u16);
        for (slot, range) in on_disk.lost.iter_mut().zip(&self.lost) {
            slot.start.set(range.start);
            slot.count.set(u32::try_from(range.count).unwrap_or(u32::MAX));
        }
        on_disk
    }

    /// Decodes the fields of a superblock whose device has `size_sectors`.
    pub(super) fn decode(on_disk: &OnDiskExtension, size_sectors: u64) -> Result<Self, Malformed> {
        if on_disk.magic != MAGIC {
            return Ok(Self::default());
        }
        let count = on_disk.lost_count.get();
        let Some(slots) = on_disk.lost.get(..count.into()) else {
            let expected = format!("at most {}", Self::LOST_RANGES_MAX);
            return Err(Malformed::new("superblock", "number of lost ranges", count, expected));
        };
        // The device may have shrunk, so a range beyond its end is no error.
        let inside = slots.iter().filter(|slot| slot.start.get() < size_sectors && slot.count != 0);
        let lost = inside.map(|slot| {
            let start = slot.start.get();
            SectorRange::new(start, u64::from(slot.count.get()).min(size_sectors - start))
        });
        Ok(Self {
            is_erased_on_move: on_disk.flags.get() & ERASED_ON_MOVE != 0,
            is_peer_stale: on_disk.flags.get() & PEER_STALE != 0,
            has_differences: on_disk.flags.get() & DIFFERENCES != 0,
            lost: lost.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::{Layout, SuperBlock};

    #[test]
    fn the_fields_fit_into_the_first_sector_and_are_read_back() {
        let mut block = SuperBlock::fresh(&Layout::internal(1 << 30).unwrap(), 7);
        block.la_size_sectors = 1 << 20;
        assert!(block.encode()[96..].iter().all(|&byte| byte == 0));
        let lost = (0..Extension::LOST_RANGES_MAX as u64).map(|at| SectorRange::new(at * 100, 8)).collect();
        block.extension =
            Extension { is_erased_on_move: true, is_peer_stale: true, has_differences: true, lost };
        let mut bytes = block.encode();
        assert!(bytes[512..].iter().all(|&byte| byte == 0));
        assert_eq!(SuperBlock::decode(&bytes), Ok(block));
        bytes[103] += 1;
        assert!(SuperBlock::decode(&bytes).unwrap_err().to_string().contains("number of lost ranges"));
    }
}

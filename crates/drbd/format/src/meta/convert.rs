//! Converts superblocks of the metadata formats v07 and v09 to v08.
//!
//! Upstream: `struct md_on_disk_07`, `struct meta_data_on_disk_9`, and drbdmeta's `md_convert_07_to_08` and
//! `md_convert_09_to_08`.

use zerocopy::big_endian::{I32, U32, U64};
use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

use super::{
    BYTES_PER_BIT, DEFAULT_AL_STRIPE_SIZE_4K, DEFAULT_AL_STRIPES, Extension, Magic, MetaFlags,
    SUPER_BLOCK_BYTES, SuperBlock,
};

#[derive(FromBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct OnDisk07 {
    la_kb: U64,
    flags: U32,
    human_count: U32,
    timeout_count: U32,
    connected_count: U32,
    arbitrary_count: U32,
    magic: U32,
    md_size_kb: U32,
    al_offset: I32,
    al_nr_extents: U32,
    bm_offset: I32,
    reserved: [u8; 4048],
}
const _: () = assert!(size_of::<OnDisk07>() == SUPER_BLOCK_BYTES);

/// The number of peer slots in a v09 superblock (`DRBD_PEERS_MAX`).
const PEERS: usize = 32;

#[derive(FromBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Peer09 {
    bitmap_uuid: U64,
    bitmap_dagtag: U64,
    flags: U32,
    bitmap_index: I32,
    reserved: [U32; 2],
}

#[derive(FromBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct OnDisk09 {
    effective_size: U64,
    current_uuid: U64,
    reserved_u64: [U64; 4],
    device_uuid: U64,
    flags: U32,
    magic: U32,
    md_size_sect: U32,
    al_offset: I32,
    al_nr_extents: U32,
    bm_offset: I32,
    bm_bytes_per_bit: U32,
    la_peer_max_bio_size: U32,
    bm_max_peers: U32,
    node_id: I32,
    al_stripes: U32,
    al_stripe_size_4k: U32,
    reserved_u32: [U32; 2],
    peers: [Peer09; PEERS],
    history_uuids: [U64; PEERS],
    padding: [u8; 2704],
}
const _: () = assert!(size_of::<OnDisk09>() == SUPER_BLOCK_BYTES);

/// Maps v09's `MDF_PEER_CONNECTED`, `MDF_PEER_OUTDATED` and `MDF_PEER_FULL_SYNC` to their v08 flags.
const PEER_FLAGS_09: [(u32, MetaFlags); 3] =
    [(1, MetaFlags::CONNECTED_IND), (2, MetaFlags::PEER_OUT_DATED), (8, MetaFlags::FULL_SYNC)];

/// The mask of the superblock flags that DRBD's meta-data format v08 defines.
const FLAGS_08: u32 = 0x1ff;

/// A v07 or v09 superblock, converted to v08.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ConvertedSuperBlock {
    /// The original format, as drbdmeta names it: `v07` or `v09`.
    pub version: &'static str,
    /// The DRBD superblock, converted to meta-data format v08. Its offsets still describe the on-disk layout
    /// of the format (v07 or v09) that it was read in.
    pub block: SuperBlock,
}

impl ConvertedSuperBlock {
    /// Decodes a v07 or v09 superblock. Returns `None` for any other content.
    pub fn decode(bytes: &[u8; SUPER_BLOCK_BYTES]) -> Option<Self> {
        Self::decode_07(bytes).or_else(|| Self::decode_09(bytes))
    }

    fn decode_07(bytes: &[u8; SUPER_BLOCK_BYTES]) -> Option<Self> {
        let disk = OnDisk07::ref_from_bytes(bytes).ok().filter(|disk| disk.magic == Magic::V07.0)?;
        // v07 has generation counters. Build UUIDs that keep their order.
        let count = |number: u32| u64::from(number & 0xffff);
        let arbitrary = disk.connected_count.get().wrapping_add(disk.arbitrary_count.get());
        let current = count(disk.human_count.get()) << 48
            | count(disk.timeout_count.get()) << 32
            | count(arbitrary) << 16
            | 0xbabe;
        let block = SuperBlock {
            la_size_sectors: disk.la_kb.get().saturating_mul(2),
            uuids: [current, 0, current.wrapping_sub(0x1_0000), current.wrapping_sub(0x2_0000)],
            device_uuid: 0,
            flags: MetaFlags(disk.flags.get() & FLAGS_08),
            magic: Magic::V08,
            md_size_sectors: disk.md_size_kb.get().saturating_mul(2),
            al_offset_sectors: disk.al_offset.get(),
            al_extents: disk.al_nr_extents.get(),
            bm_offset_sectors: disk.bm_offset.get(),
            bytes_per_bit: BYTES_PER_BIT,
            peer_max_bio_bytes: 0,
            al_stripes: DEFAULT_AL_STRIPES,
            al_stripe_size_4k: DEFAULT_AL_STRIPE_SIZE_4K,
            extension: Extension::default(),
        };
        Some(Self { version: "v07", block })
    }

    fn decode_09(bytes: &[u8; SUPER_BLOCK_BYTES]) -> Option<Self> {
        let disk = OnDisk09::ref_from_bytes(bytes).ok().filter(|disk| disk.magic == Magic::V09.0)?;
        let peer = &disk.peers[0];
        let mut flags = MetaFlags(disk.flags.get() & FLAGS_08);
        for (_, flag) in PEER_FLAGS_09.iter().filter(|(bit, _)| peer.flags.get() & bit != 0) {
            flags = flags.with(*flag);
        }
        // The bitmaps of several peers are interleaved and cannot be reused, so a full sync is needed.
        if disk.bm_max_peers != 1 || disk.bm_bytes_per_bit != BYTES_PER_BIT {
            flags = flags.with(MetaFlags::FULL_SYNC);
        }
        let [younger, older, ..] = disk.history_uuids.map(U64::get);
        let block = SuperBlock {
            la_size_sectors: disk.effective_size.get(),
            uuids: [disk.current_uuid.get(), peer.bitmap_uuid.get(), younger, older],
            device_uuid: disk.device_uuid.get(),
            flags,
            magic: Magic::V08,
            md_size_sectors: disk.md_size_sect.get(),
            al_offset_sectors: disk.al_offset.get(),
            al_extents: disk.al_nr_extents.get(),
            bm_offset_sectors: disk.bm_offset.get(),
            bytes_per_bit: BYTES_PER_BIT,
            peer_max_bio_bytes: disk.la_peer_max_bio_size.get(),
            al_stripes: disk.al_stripes.get(),
            al_stripe_size_4k: disk.al_stripe_size_4k.get(),
            extension: Extension::default(),
        };
        Some(Self { version: "v09", block })
    }
}

#[cfg(test)]
mod tests {
    use super::{ConvertedSuperBlock, SUPER_BLOCK_BYTES};
    use crate::meta::MetaFlags;

    fn superblock(words: &[(usize, &[u8])]) -> [u8; SUPER_BLOCK_BYTES] {
        let mut bytes = [0; SUPER_BLOCK_BYTES];
        for (at, word) in words {
            bytes[*at..at + word.len()].copy_from_slice(word);
        }
        bytes
    }

    #[test]
    fn counted_generations_become_identifiers() {
        let counts = [0x13_u32, 3, 2, 5, 1].map(u32::to_be_bytes).concat();
        let former =
            ConvertedSuperBlock::decode(&superblock(&[(8, &counts), (28, &[0x83, 0x74, 0x02, 0x6a])]))
                .unwrap();
        assert_eq!((former.version, former.block.flags), ("v07", MetaFlags(0x13)));
        assert_eq!(former.block.uuids, [0x3_0002_0006_babe, 0, 0x3_0002_0005_babe, 0x3_0002_0004_babe]);
    }

    #[test]
    fn the_first_peer_of_version_09_becomes_the_peer() {
        let parts: &[(usize, &[u8])] = &[
            (8, &[1, 2, 3, 4, 5, 6, 7, 8]),
            (56, &[0, 0, 0, 0x91]),
            (60, &[0x83, 0x74, 0x02, 0x6d]),
            (80, &[0, 0, 0x10, 0]),
            (88, &[0, 0, 0, 1]),
            (112, &[9; 8]),
            (128, &[0, 0, 0, 3]),
            (1136, &[7; 16]),
        ];
        let one = ConvertedSuperBlock::decode(&superblock(parts)).unwrap();
        let uuids =
            [0x0102_0304_0506_0708, 0x0909_0909_0909_0909, 0x0707_0707_0707_0707, 0x0707_0707_0707_0707];
        assert_eq!((one.version, one.block.uuids), ("v09", uuids));
        assert_eq!(one.block.flags, MetaFlags(0x91 | 0x4 | 0x20));
        let several = [parts, &[(88, &[0, 0, 0, 2][..])]].concat();
        assert!(
            ConvertedSuperBlock::decode(&superblock(&several)).unwrap().block.flags.has(MetaFlags::FULL_SYNC)
        );
        assert_eq!(ConvertedSuperBlock::decode(&[0; SUPER_BLOCK_BYTES]), None);
    }
}

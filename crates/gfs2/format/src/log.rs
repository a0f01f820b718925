//! A node's journal: a ring of transactions. Each is a run of descriptors, every one followed by the blocks it names, and
//! ends with a header; what is between the last header's tail and itself is replayed after a crash.

use zerocopy::big_endian::{I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::disk_hash;
use crate::header::{BlockKind, MetaHeader};
use crate::malformed::{Malformed, ensure};
use crate::quota::StatfsChange;

/// `struct gfs2_log_header`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct LogHeader {
    /// Of kind `LogHeader`.
    pub header: MetaHeader,
    /// Grows by one with each header.
    pub sequence: U64,
    /// `GFS2_LOG_HEAD_*`, see [`UNMOUNT`].
    pub flags: U32,
    /// The oldest block of the journal that is still needed.
    pub tail: U32,
    /// Where in the journal this header is.
    pub block: U32,
    /// CRC-32 of everything before it.
    pub hash: U32,
    /// CRC-32C of everything after it to the end of the block, not inverted; 0 in version 1, which ends here.
    pub crc: U32,
    /// When it was written.
    pub time_ns: U32,
    /// When it was written.
    pub time_s: U64,
    /// Where on the disk this header is.
    pub addr: U64,
    /// The journal's dinode.
    pub journal: U64,
    /// The node's file `statfs_change`.
    pub statfs_addr: U64,
    /// The node's file `quota_change`.
    pub quota_addr: U64,
    /// What that `statfs_change` says.
    pub statfs: StatfsChange,
}

/// Length of version 1.
const VERSION_1_BYTES: usize = 48;

/// `GFS2_LOG_HEAD_UNMOUNT`: nothing is to be replayed.
pub const UNMOUNT: u32 = 0x0000_0001;
/// `GFS2_LOG_HEAD_FLUSH_NORMAL`.
pub const FLUSH_NORMAL: u32 = 0x0000_0002;
/// `GFS2_LOG_HEAD_FLUSH_SYNC`.
pub const FLUSH_SYNC: u32 = 0x0000_0004;
/// `GFS2_LOG_HEAD_FLUSH_SHUTDOWN`.
pub const FLUSH_SHUTDOWN: u32 = 0x0000_0008;
/// `GFS2_LOG_HEAD_FLUSH_FREEZE`.
pub const FLUSH_FREEZE: u32 = 0x0000_0010;
/// `GFS2_LOG_HEAD_RECOVERY`: written after a replay.
pub const RECOVERY: u32 = 0x0000_0020;
/// `GFS2_LOG_HEAD_USERSPACE`: written by a program that makes or repairs file systems.
pub const USERSPACE: u32 = 0x8000_0000;

impl LogHeader {
    /// A header of version 2 without checksums, which `into_block` adds.
    pub fn new(jid: u32, sequence: u64, flags: u32, tail: u32, block: u32, addr: u64, journal: u64) -> Self {
        Self {
            header: BlockKind::LogHeader.header(jid),
            sequence: U64::new(sequence),
            flags: U32::new(flags),
            tail: U32::new(tail),
            block: U32::new(block),
            hash: U32::ZERO,
            crc: U32::ZERO,
            time_ns: U32::ZERO,
            time_s: U64::ZERO,
            addr: U64::new(addr),
            journal: U64::new(journal),
            statfs_addr: U64::ZERO,
            quota_addr: U64::ZERO,
            statfs: StatfsChange { total: I64::ZERO, free: I64::ZERO, dinodes: I64::ZERO },
        }
    }

    /// The header in `block`, which is the one at place `at` of its journal.
    ///
    /// # Errors
    /// `Malformed` where it is none, or not whole.
    pub fn read(block: &[u8], at: u32) -> Result<Self, Malformed> {
        const PLACE: &str = "log header";
        BlockKind::LogHeader.check(block)?;
        let (header, _) = Self::read_from_prefix(block)
            .map_err(|_| Malformed::new(PLACE, "length", block.len(), size_of::<Self>()))?;
        ensure(header.block == at, PLACE, "lh_blkno", header.block, at)?;
        let hash = header.hash_of_version_1();
        ensure(header.hash == hash, PLACE, "lh_hash", header.hash, hash)?;
        let crc = crc_of_version_2(block);
        ensure(header.crc == 0 || header.crc == crc, PLACE, "lh_crc", header.crc, crc)?;
        Ok(header)
    }

    /// A whole block with this header and its checksums.
    pub fn into_block(self, block_bytes: usize) -> Vec<u8> {
        let mut block = vec![0; block_bytes];
        self.write_to(&mut block);
        block
    }

    /// Puts this header with its checksums into a block of zeroes.
    ///
    /// # Panics
    /// If the block is shorter than a header.
    pub fn write_to(mut self, block: &mut [u8]) {
        self.hash = U32::new(self.hash_of_version_1());
        block[..size_of::<Self>()].copy_from_slice(self.as_bytes());
        let crc = crc_of_version_2(block);
        block[VERSION_1_BYTES..VERSION_1_BYTES + 4].copy_from_slice(&crc.to_be_bytes());
    }

    fn hash_of_version_1(&self) -> u32 {
        let plain = Self { hash: U32::ZERO, ..*self };
        disk_hash(&plain.as_bytes()[..VERSION_1_BYTES])
    }
}

fn crc_of_version_2(block: &[u8]) -> u32 {
    !crc32c::crc32c(&block[VERSION_1_BYTES + 4..])
}

/// What a descriptor describes (`GFS2_LOG_DESC_*`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u32)]
pub enum DescriptorKind {
    /// Blocks of metadata; their addresses follow the descriptor's head.
    Metadata = 300,
    /// Addresses of blocks whose earlier copies are not to be replayed.
    Revoke = 301,
    /// Blocks of data; an address and a word each, which is 1 where the first four bytes were [`MAGIC`](crate::MAGIC) and
    /// were written as 0.
    JournaledData = 302,
}

/// `struct gfs2_log_descriptor`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct LogDescriptor {
    /// Of kind `LogDescriptor`.
    pub header: MetaHeader,
    /// See [`DescriptorKind`].
    pub kind: U32,
    /// Blocks of the journal from this one to the next descriptor or header.
    pub length: U32,
    /// Addresses in it.
    pub count: U32,
    /// Zero.
    pub data2: U32,
    /// Zero.
    pub reserved: [u8; 32],
}

/// Length of [`LogDescriptor`]; block numbers follow.
pub const DESCRIPTOR_BYTES: usize = size_of::<LogDescriptor>();

impl LogDescriptor {
    /// The descriptor in `block`, with its kind; none for a kind that this version does not know, which is skipped as the
    /// kernel does.
    ///
    /// # Errors
    /// `Malformed` where it is none, or says more than fits.
    pub fn read(block: &[u8], journal_blocks: u32) -> Result<(Self, Option<DescriptorKind>), Malformed> {
        const PLACE: &str = "log descriptor";
        BlockKind::LogDescriptor.check(block)?;
        let (descriptor, addresses) = Self::read_from_prefix(block)
            .map_err(|_| Malformed::new(PLACE, "length", block.len(), DESCRIPTOR_BYTES))?;
        let (length, count) = (descriptor.length.get(), descriptor.count.get());
        let within = (1..journal_blocks).contains(&length);
        ensure(within, PLACE, "ld_length", length, format_args!("1 to {journal_blocks}"))?;
        let kind = match descriptor.kind.get() {
            300 => Some(DescriptorKind::Metadata),
            301 => Some(DescriptorKind::Revoke),
            302 => Some(DescriptorKind::JournaledData),
            _ => None,
        };
        let room = match kind {
            Some(DescriptorKind::Metadata) => (addresses.len() / 8).min(length as usize - 1),
            Some(DescriptorKind::JournaledData) => (addresses.len() / 16).min(length as usize - 1),
            Some(DescriptorKind::Revoke) => {
                let more = (block.len() - size_of::<MetaHeader>()) / 8;
                addresses.len() / 8 + (length as usize - 1) * more
            }
            None => usize::MAX,
        };
        ensure(count as usize <= room, PLACE, "ld_data1", count, format_args!("at most {room}"))?;
        Ok((descriptor, kind))
    }

    /// A descriptor of `count` addresses that is followed by `length - 1` blocks.
    pub fn new(kind: DescriptorKind, length: u32, count: u32) -> Self {
        Self {
            header: BlockKind::LogDescriptor.header(0),
            kind: U32::new(kind as u32),
            length: U32::new(length),
            count: U32::new(count),
            data2: U32::ZERO,
            reserved: [0; 32],
        }
    }
}

const _: () = assert!(DESCRIPTOR_BYTES == 72 && size_of::<LogHeader>() == 120);

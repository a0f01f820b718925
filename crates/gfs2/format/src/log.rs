//! The journal on disk. Each node has one: a ring buffer of transactions. A transaction is a series of
//! descriptors, each followed by the blocks that it lists, and is committed by a log header. Recovery replays
//! the blocks between the newest header's tail pointer and that header.

use zerocopy::big_endian::{I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::disk_hash;
use crate::header::{BlockKind, MetaHeader};
use crate::malformed::{Malformed, ensure};
use crate::quota::StatfsChange;

/// The commit record of a journal transaction (`struct gfs2_log_header`).
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct LogHeader {
    pub header: MetaHeader,
    /// Sequence number, incremented for each header.
    pub sequence: U64,
    /// `GFS2_LOG_HEAD_*` flags, such as [`UNMOUNT`].
    pub flags: U32,
    /// Journal block number of the oldest block that replay still needs.
    pub tail: U32,
    /// Journal block number of this header.
    pub block: U32,
    /// CRC-32 of the version 1 fields, computed with this field set to 0.
    pub hash: U32,
    /// CRC-32C, not inverted, of the rest of the block after this field. It is 0 in a version 1 header, which
    /// ends here.
    pub crc: U32,
    /// Time of writing: nanoseconds within the second.
    pub time_ns: U32,
    /// Time of writing: seconds since the Unix epoch.
    pub time_s: U64,
    /// Disk block address of this header.
    pub addr: U64,
    /// Address of the journal's dinode.
    pub journal: U64,
    /// Address of the dinode of the node's `statfs_change` file.
    pub statfs_addr: U64,
    /// Address of the dinode of the node's `quota_change` file.
    pub quota_addr: U64,
    /// The changes to the block and inode counts that this node has not yet merged into the shared `statfs`
    /// file, as of this journal commit.
    pub statfs: StatfsChange,
}

/// Size of a version 1 log header.
const VERSION_1_BYTES: usize = 48;

/// `GFS2_LOG_HEAD_UNMOUNT`: the journal is clean and needs no replay.
pub const UNMOUNT: u32 = 0x0000_0001;
/// `GFS2_LOG_HEAD_FLUSH_NORMAL`: the header was written by an ordinary commit.
pub const FLUSH_NORMAL: u32 = 0x0000_0002;
/// `GFS2_LOG_HEAD_FLUSH_SYNC`: the header was written by a sync of the file system.
pub const FLUSH_SYNC: u32 = 0x0000_0004;
/// `GFS2_LOG_HEAD_FLUSH_SHUTDOWN`: the header was written on unmount or on a switch to read-only.
pub const FLUSH_SHUTDOWN: u32 = 0x0000_0008;
/// `GFS2_LOG_HEAD_FLUSH_FREEZE`: the header was written when the file system was frozen.
pub const FLUSH_FREEZE: u32 = 0x0000_0010;
/// `GFS2_LOG_HEAD_RECOVERY`: the header was written after a replay.
pub const RECOVERY: u32 = 0x0000_0020;
/// `GFS2_LOG_HEAD_USERSPACE`: the header was written by a tool such as mkfs or fsck.
pub const USERSPACE: u32 = 0x8000_0000;

impl LogHeader {
    /// Builds a version 2 header without checksums; `into_block` and `write_to` add them.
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

    /// Parses and verifies the log header in `block`, which was read from journal block number `at`.
    ///
    /// # Errors
    /// `Malformed` if the block is not a log header, records another position, or fails a checksum.
    pub fn read(block: &[u8], at: u32) -> Result<Self, Malformed> {
        let header = Self::read_without_crc(block, at)?;
        let crc = crc_of_version_2(block);
        ensure(header.crc == 0 || header.crc == crc, "log header", "lh_crc", header.crc, crc)?;
        Ok(header)
    }

    /// Like [`Self::read`], but verifies only the fields of version 1: the sequence number, flags, tail and position.
    ///
    /// # Errors
    /// `Malformed` if the block is not a log header, records another position, or fails the hash.
    pub fn read_without_crc(block: &[u8], at: u32) -> Result<Self, Malformed> {
        const PLACE: &str = "log header";
        BlockKind::LogHeader.check(block)?;
        let (header, _) = Self::read_from_prefix(block)
            .map_err(|_| Malformed::new(PLACE, "length", block.len(), size_of::<Self>()))?;
        ensure(header.block == at, PLACE, "lh_blkno", header.block, at)?;
        let hash = header.hash_of_version_1();
        ensure(header.hash == hash, PLACE, "lh_hash", header.hash, hash)?;
        Ok(header)
    }

    /// Serializes the header, with its checksums, into a new block of `block_bytes` bytes.
    pub fn into_block(self, block_bytes: usize) -> Vec<u8> {
        let mut block = vec![0; block_bytes];
        self.write_to(&mut block);
        block
    }

    /// Serializes the header, with its checksums, into `block`, which must be zeroed.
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

/// The kind of entries that a log descriptor lists (`GFS2_LOG_DESC_*`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u32)]
pub enum DescriptorKind {
    /// Addresses of metadata blocks, whose copies follow the descriptor block.
    Metadata = 300,
    /// Addresses of blocks whose earlier copies in the journal must not be replayed.
    Revoke = 301,
    /// Addresses of journaled data blocks, each paired with an escape flag. The flag is 1 if the block starts
    /// with [`MAGIC`](crate::MAGIC), which is zeroed in the journal's copy.
    JournaledData = 302,
}

/// The header of a journal block that lists logged or revoked blocks (`struct gfs2_log_descriptor`).
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct LogDescriptor {
    pub header: MetaHeader,
    /// A [`DescriptorKind`] as a number.
    pub kind: U32,
    /// Number of journal blocks from this descriptor to the next descriptor or log header.
    pub length: U32,
    /// Number of block addresses that the descriptor lists.
    pub count: U32,
    pub data2: U32,
    pub reserved: [u8; 32],
}

/// Size of a descriptor's fixed part, which is the offset of its list of block addresses.
pub const DESCRIPTOR_BYTES: usize = size_of::<LogDescriptor>();

impl LogDescriptor {
    /// Parses the descriptor in `block`. The returned kind is `None` if it is unknown; replay skips such
    /// descriptors, as the kernel does.
    ///
    /// # Errors
    /// `Malformed` if the block is not a descriptor, or its length or count is out of range.
    pub fn read(block: &[u8], journal_blocks: u32) -> Result<(Self, Option<DescriptorKind>), Malformed> {
        const PLACE: &str = "log descriptor";
        BlockKind::LogDescriptor.check(block)?;
        let (descriptor, addresses) = Self::read_from_prefix(block)
            .map_err(|_| Malformed::new(PLACE, "length", block.len(), DESCRIPTOR_BYTES))?;
        let length = descriptor.length.get();
        let count = descriptor.count.get();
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

    /// Builds a descriptor that lists `count` addresses and is followed by `length - 1` blocks.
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

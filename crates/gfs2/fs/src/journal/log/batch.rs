//! A closed transaction, and its encoding as journal blocks.

use std::borrow::Cow;

use gfs2_format::log::{DescriptorKind, LogDescriptor, LogHeader};
use gfs2_format::quota::StatfsChange;
use gfs2_format::{BlockKind, Geometry, HEADER_BYTES, MAGIC};
use zerocopy::IntoBytes;
use zerocopy::big_endian::{U32, U64};

use crate::journal::disk::Journal;
use crate::transaction::cache::Block;

/// A closed transaction that is being written to the journal.
#[derive(Debug)]
pub(crate) struct Batch {
    pub generation: u64,
    /// The dirty file data, which is written in place before the transaction is logged.
    pub ordered_data: Vec<(u64, Block)>,
    pub(super) metadata: Vec<(u64, Block)>,
    pub(super) data: Vec<(u64, Block)>,
    pub(super) revokes: Vec<u64>,
    pub(super) first: u64,
    pub(super) sequence: u64,
    /// The tail position to record in the transaction's log header.
    pub(super) tail: u64,
}

pub(super) fn revoke_blocks(revokes: usize, geometry: &Geometry) -> u64 {
    if revokes == 0 {
        return 0;
    }
    let more = revokes.saturating_sub(geometry.descriptor_pointers);
    1 + more.div_ceil(geometry.indirect_pointers) as u64
}

impl Batch {
    /// The addresses and contents of the transaction's metadata blocks.
    pub fn metadata(&self) -> &[(u64, Block)] {
        &self.metadata
    }

    /// Returns the descriptors, blocks and revokes, one journal block each, and the position of the first. The log
    /// header must follow them.
    pub fn blocks(&self, geometry: &Geometry) -> (Vec<Cow<'_, [u8]>>, u64) {
        let mut out: Vec<Cow<'_, [u8]>> = Vec::new();
        let size = geometry.block.bytes();
        for chunk in self.metadata.chunks(geometry.descriptor_pointers) {
            let addresses = chunk.iter().map(|(addr, _)| *addr);
            out.push(descriptor(size, DescriptorKind::Metadata, chunk.len(), addresses).into());
            out.extend(chunk.iter().map(|(_, block)| Cow::Borrowed(&**block)));
        }
        for chunk in self.data.chunks(geometry.descriptor_pointers / 2) {
            let words = chunk.iter().map(|(addr, block)| [*addr, u64::from(is_escaped(block))]);
            out.push(descriptor(size, DescriptorKind::JournaledData, chunk.len(), words.flatten()).into());
            for (_, block) in chunk {
                let mut logged: Cow<'_, [u8]> = Cow::Borrowed(block);
                if is_escaped(block) {
                    logged.to_mut()[..4].fill(0);
                }
                out.push(logged);
            }
        }
        let mut revokes: Vec<u8> = Vec::new();
        self.push_revokes(&mut revokes, geometry);
        out.extend(revokes.chunks(size).map(|block| block.to_vec().into()));
        (out, self.first)
    }

    fn push_revokes(&self, out: &mut Vec<u8>, geometry: &Geometry) {
        if self.revokes.is_empty() {
            return;
        }
        let length = revoke_blocks(self.revokes.len(), geometry) as u32;
        let (first, more) = self.revokes.split_at(self.revokes.len().min(geometry.descriptor_pointers));
        let begin = out.len();
        out.extend_from_slice(
            LogDescriptor::new(DescriptorKind::Revoke, length, self.revokes.len() as u32).as_bytes(),
        );
        first.iter().for_each(|addr| out.extend_from_slice(&addr.to_be_bytes()));
        out.resize(begin + geometry.block.bytes(), 0);
        for chunk in more.chunks(geometry.indirect_pointers) {
            let begin = out.len();
            out.extend_from_slice(BlockKind::LogBlock.header(0).as_bytes());
            debug_assert_eq!(out.len() - begin, HEADER_BYTES);
            chunk.iter().for_each(|addr| out.extend_from_slice(&addr.to_be_bytes()));
            out.resize(begin + geometry.block.bytes(), 0);
        }
    }

    /// Serializes the log header that commits the transaction after its `blocks` blocks, and returns it with
    /// its journal position.
    pub fn header(&self, log: &HeaderFields<'_>, geometry: &Geometry, blocks: u64) -> (Vec<u8>, u64) {
        let position = self.first + blocks;
        let in_ring = |position: u64| (position % u64::from(log.journal.blocks)) as u32;
        let at = in_ring(position);
        let mut header = LogHeader::new(
            log.journal.jid,
            self.sequence,
            log.flags,
            in_ring(self.tail),
            at,
            log.journal.address(at),
            log.journal.dinode,
        );
        header.time_s = U64::new(log.time.s as u64);
        header.time_ns = U32::new(log.time.ns);
        header.statfs_addr = U64::new(log.statfs_addr);
        header.quota_addr = U64::new(log.quota_addr);
        header.statfs = log.statfs;
        (header.into_block(geometry.block.bytes()), position)
    }
}

/// The fields of a log header that do not come from the transaction itself.
pub(crate) struct HeaderFields<'a> {
    pub journal: &'a Journal,
    pub flags: u32,
    pub time: gfs2_format::dinode::Timestamp,
    pub statfs_addr: u64,
    pub quota_addr: u64,
    pub statfs: StatfsChange,
}

/// Returns whether a data block starts with the GFS2 magic number. It must be escaped, or recovery could
/// mistake it for metadata.
fn is_escaped(block: &[u8]) -> bool {
    block.starts_with(&MAGIC.to_be_bytes())
}

fn descriptor(
    block_bytes: usize,
    kind: DescriptorKind,
    blocks: usize,
    words: impl Iterator<Item = u64>,
) -> Vec<u8> {
    let mut out: Vec<u8> = Vec::with_capacity(block_bytes);
    out.extend_from_slice(LogDescriptor::new(kind, blocks as u32 + 1, blocks as u32).as_bytes());
    words.for_each(|word| out.extend_from_slice(&word.to_be_bytes()));
    out.resize(block_bytes, 0);
    out
}

//! Creates the dinodes of a new file system.

use gfs2_format::dinode::{DINODE_BYTES, Dinode, FileType, Flags, Timestamp};
use gfs2_format::resource_group::BlockState;
use gfs2_format::{BlockKind, Inum};
use zerocopy::big_endian::{U32, U64};
use zerocopy::{FromZeros, IntoBytes};

use super::LayoutError;
use super::allocator::Allocator;

/// Creates dinodes with consecutive formal inode numbers (`no_formal_ino`) and a common timestamp.
#[derive(Debug)]
pub struct DinodeFactory {
    /// The formal inode number for the next dinode.
    pub next: u64,
    /// The creation time of the file system.
    pub time: Timestamp,
}

impl DinodeFactory {
    /// Allocates a block and returns a new dinode for it.
    ///
    /// # Errors
    /// If no block is free.
    pub fn inode(
        &mut self,
        space: &mut Allocator<'_>,
        kind: FileType,
        permissions: u32,
        flags: Flags,
    ) -> Result<Dinode, LayoutError> {
        let addr = space.allocate(BlockState::Dinode)?;
        Ok(self.inode_at(addr, kind, permissions, flags))
    }

    /// Returns a new dinode for the already allocated block `addr`.
    pub fn inode_at(&mut self, addr: u64, kind: FileType, permissions: u32, flags: Flags) -> Dinode {
        let mut dinode = Dinode::new_zeroed();
        dinode.header = BlockKind::Dinode.header(0);
        dinode.num = Inum::new(self.next, addr);
        self.next += 1;
        dinode.mode = U32::new(kind as u32 | permissions);
        dinode.nlink = U32::new(1);
        dinode.blocks = U64::new(1);
        dinode.set_atime(self.time);
        dinode.set_mtime(self.time);
        dinode.set_ctime(self.time);
        dinode.goal_meta = U64::new(addr);
        dinode.goal_data = U64::new(addr);
        dinode.flags = U32::new(flags.0);
        dinode
    }
}

/// Allocates one more block for an inode, updates its block count, and returns the address.
///
/// # Errors
/// If no block is free.
pub fn allocate_block(dinode: &mut Dinode, space: &mut Allocator<'_>) -> Result<u64, LayoutError> {
    let addr = space.allocate(BlockState::Used)?;
    dinode.goal_meta = U64::new(addr);
    dinode.blocks += 1;
    Ok(addr)
}

/// Serializes a dinode and the content that follows it into a zero-padded block.
pub fn block(dinode: &Dinode, after: &[u8], block_bytes: usize) -> Vec<u8> {
    let mut block = vec![0; block_bytes];
    block[..DINODE_BYTES].copy_from_slice(dinode.as_bytes());
    block[DINODE_BYTES..][..after.len()].copy_from_slice(after);
    block
}

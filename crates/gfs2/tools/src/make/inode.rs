//! What all inodes of a new file system have in common.

use gfs2_format::dinode::{DINODE_BYTES, Dinode, FileType, Flags, Timestamp};
use gfs2_format::resource_group::BlockState;
use gfs2_format::{BlockKind, Inum};
use zerocopy::big_endian::{U32, U64};
use zerocopy::{FromZeros, IntoBytes};

use super::Refusal;
use super::space::Space;

/// Numbers that no longer name anything are not given again: one counter for all inodes (`no_formal_ino`).
#[derive(Debug)]
pub struct Numbers {
    /// The next one.
    pub next: u64,
    /// When the file system is made.
    pub time: Timestamp,
}

impl Numbers {
    /// An inode in a block of its own.
    ///
    /// # Errors
    /// There is no space.
    pub fn inode(
        &mut self,
        space: &mut Space<'_>,
        kind: FileType,
        permissions: u32,
        flags: Flags,
    ) -> Result<Dinode, Refusal> {
        let addr = space.take(BlockState::Dinode)?;
        Ok(self.inode_at(addr, kind, permissions, flags))
    }

    /// An inode in this block.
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

/// One more block for an inode.
///
/// # Errors
/// There is no space.
pub fn grow(dinode: &mut Dinode, space: &mut Space<'_>) -> Result<u64, Refusal> {
    let addr = space.take(BlockState::Used)?;
    dinode.goal_meta = U64::new(addr);
    dinode.blocks += 1;
    Ok(addr)
}

/// A dinode's whole block.
pub fn block(dinode: &Dinode, after: &[u8], block_bytes: usize) -> Vec<u8> {
    let mut block = vec![0; block_bytes];
    block[..DINODE_BYTES].copy_from_slice(dinode.as_bytes());
    block[DINODE_BYTES..][..after.len()].copy_from_slice(after);
    block
}

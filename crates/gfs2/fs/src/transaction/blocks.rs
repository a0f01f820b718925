//! Access to cached blocks within an attempt. Reads check the glock, and changes enter the undo log.

use std::sync::Arc;

use gfs2_format::dinode::{DINODE_BYTES, Dinode};
use gfs2_format::{BlockKind, HEADER_BYTES, Malformed, MetaHeader};
use rustix::io::Errno;
use zerocopy::big_endian::{U32, U64};
use zerocopy::{FromBytes, IntoBytes};

use super::cache::{Block, Buffer, BufferState};
use super::data_write::WriteSource;
use super::{Transaction, Undo};
use crate::error::{Abort, AtBlock, Attempt};
use crate::glock::name::{LockMode, LockName};
use crate::journal::log::Log;
use crate::redo::RedoOp;

impl Transaction<'_> {
    /// The glock that protects the block at `addr`. `kind` is `None` for journaled file data.
    fn glock_for(&self, addr: u64, kind: Option<BlockKind>) -> LockName {
        match kind {
            Some(BlockKind::ResourceGroup | BlockKind::ResourceBitmap) => {
                LockName::rgrp(self.core.rgrps.group_of_bitmap(addr))
            }
            Some(BlockKind::Dinode) => LockName::inode(addr),
            _ => LockName::inode(self.inode),
        }
    }

    fn writable_log(&mut self) -> Attempt<&mut Log> {
        let log: &mut Log = self.core.log.as_mut().ok_or(Abort::Refused(Errno::ROFS))?;
        self.core.gate.admit()?;
        Ok(log)
    }

    /// Returns whether a block is cached, first restoring it from the log if it awaits a checkpoint.
    fn is_cached(&mut self, addr: u64) -> bool {
        if self.core.cache.contains(addr) {
            return true;
        }
        let Some(block) = self.core.log.as_ref().and_then(|log| log.pending(addr)) else { return false };
        self.core.cache.put(addr, Buffer::new(block, BufferState::Clean, 0));
        true
    }

    /// Requires the inode and iopen glocks of all `inodes`, then their dinodes, so that each is fetched in
    /// one batch.
    pub fn prefetch_inodes(&mut self, inodes: &[u64]) -> Attempt<()> {
        if self.core.glocks.is_some() {
            let names = inodes.iter().flat_map(|ino| [LockName::inode(*ino), LockName::iopen(*ino)]);
            self.require_glocks(&names.map(|name| (name, LockMode::Shared)).collect::<Vec<_>>())?;
        }
        self.require_blocks(inodes)
    }

    /// Fails with `Abort::MissingBlocks` unless all these blocks are cached, so that the missing ones are
    /// read in one batch before the operation is retried.
    pub fn require_blocks(&mut self, addresses: &[u64]) -> Attempt<()> {
        let missing: Vec<u64> = addresses.iter().copied().filter(|addr| !self.is_cached(*addr)).collect();
        if missing.is_empty() { Ok(()) } else { Err(Abort::MissingBlocks(missing)) }
    }

    fn buffer(&mut self, addr: u64, kind: Option<BlockKind>) -> Attempt<&mut Buffer> {
        let glock = self.core.glocks.is_some().then(|| self.glock_for(addr, kind));
        if let Some(glock) = glock {
            self.require_glocks(&[(glock, LockMode::Shared)])?;
        }
        if !self.is_cached(addr) {
            return Err(Abort::MissingBlocks(vec![addr]));
        }
        if let Some(glock) = glock {
            self.core.cache.assign_glock(addr, glock);
        }
        Ok(self.core.cache.get(addr).expect("the block is cached"))
    }

    /// Returns a metadata block after checking that it is of the given kind.
    pub fn block(&mut self, addr: u64, kind: BlockKind) -> Attempt<Block> {
        let data = Arc::clone(&self.buffer(addr, Some(kind))?.data);
        kind.check(&data).at(addr)?;
        Ok(data)
    }

    /// Returns a data block of a file with journaled data.
    pub fn data_block(&mut self, addr: u64) -> Attempt<Block> {
        Ok(Arc::clone(&self.buffer(addr, None)?.data))
    }

    /// Returns a validated dinode block, and attributes subsequent block accesses to that inode's glock.
    pub fn dinode(&mut self, addr: u64) -> Attempt<Block> {
        let data = Arc::clone(&self.buffer(addr, Some(BlockKind::Dinode))?.data);
        self.inode = addr;
        Dinode::check(&data, addr, &self.core.geometry).at(addr)?;
        Ok(data)
    }

    /// The last committed contents of the cached bitmap block at `addr`, if it has changed since.
    pub fn committed_bitmap(&mut self, addr: u64) -> Option<Block> {
        self.core.cache.get(addr).and_then(|buffer| buffer.committed.clone())
    }

    /// Adds a metadata block of the given kind to the transaction and returns it for modification.
    pub fn modify(&mut self, addr: u64, kind: BlockKind) -> Attempt<&mut [u8]> {
        kind.check(&self.buffer(addr, Some(kind))?.data).at(addr)?;
        self.mark_dirty(addr, BufferState::Metadata)
    }

    /// Adds a journaled data block to the transaction and returns it for modification.
    pub fn modify_data(&mut self, addr: u64) -> Attempt<&mut [u8]> {
        self.buffer(addr, None)?;
        self.mark_dirty(addr, BufferState::Data)
    }

    /// Adds a dinode block to the transaction. Returns the dinode and the rest of the block for modification.
    pub fn modify_dinode(&mut self, addr: u64) -> Attempt<(&mut Dinode, &mut [u8])> {
        self.dinode(addr)?;
        let block = self.mark_dirty(addr, BufferState::Metadata)?;
        Ok(Dinode::mut_from_prefix(block).expect("the block is validated"))
    }

    fn mark_dirty(&mut self, addr: u64, state: BufferState) -> Attempt<&mut [u8]> {
        self.writable_log()?;
        let log = self.core.log.as_mut().expect("the log is writable");
        let buffer = self.core.cache.get(addr).ok_or_else(|| Abort::MissingBlocks(vec![addr]))?;
        if buffer.saved_by != self.attempt {
            self.undo.push(Undo::Block(addr, Some(buffer.clone())));
            buffer.saved_by = self.attempt;
        }
        let is_bitmap = state == BufferState::Metadata
            && matches!(
                BlockKind::of(&buffer.data),
                Some(BlockKind::ResourceGroup | BlockKind::ResourceBitmap)
            );
        if is_bitmap && buffer.committed.is_none() {
            buffer.committed = Some(Arc::clone(&buffer.data));
        }
        let is_first = buffer.state != state;
        let data = Arc::make_mut(&mut buffer.data);
        if is_first {
            buffer.state = state;
            log.set_state(addr, state);
            if state == BufferState::Metadata {
                let (header, _) =
                    MetaHeader::mut_from_prefix(data).expect("a block is longer than its header");
                header.jid = U32::new(log.jid());
                header.pad = U64::ZERO;
            }
        }
        Ok(data)
    }

    /// Initializes a newly allocated metadata block with a header and zeroes, without reading it.
    pub fn create(&mut self, addr: u64, kind: BlockKind) -> Attempt<&mut [u8]> {
        let jid = self.writable_log()?.jid();
        let mut data = vec![0; self.core.geometry.block.bytes()];
        data[..HEADER_BYTES].copy_from_slice(kind.header(jid).as_bytes());
        if kind == BlockKind::Dinode {
            self.inode = addr;
        }
        self.put_new(addr, data.into(), BufferState::Metadata)
    }

    /// Initializes a newly allocated journaled data block with zeroes, without reading it.
    pub fn create_data(&mut self, addr: u64) -> Attempt<&mut [u8]> {
        let data = vec![0; self.core.geometry.block.bytes()];
        self.put_new(addr, data.into(), BufferState::Data)
    }

    fn put_new(&mut self, addr: u64, data: Block, state: BufferState) -> Attempt<&mut [u8]> {
        let attempt = self.attempt;
        self.writable_log()?.set_state(addr, state);
        let mut buffer = Buffer::new(data, state, attempt);
        buffer.glock = Some(LockName::inode(self.inode));
        let before = self.core.cache.put(addr, buffer);
        if before.as_ref().is_none_or(|buffer| buffer.saved_by != attempt) {
            self.undo.push(Undo::Block(addr, before));
        }
        Ok(Arc::make_mut(&mut self.core.cache.get(addr).expect("the block was just cached").data))
    }

    /// Drops a freed metadata or journaled data block from the cache, and revokes any copy in the journal.
    pub fn revoke(&mut self, addr: u64) -> Attempt<()> {
        let attempt = self.attempt;
        let log = self.writable_log()?;
        log.set_state(addr, BufferState::Clean);
        let is_revoked = log.has_copy(addr) && log.revoke(addr);
        if is_revoked {
            self.undo.push(Undo::Revoked(addr));
        }
        let before = self.core.cache.remove(addr);
        if before.as_ref().is_some_and(|buffer| buffer.saved_by != attempt) {
            self.undo.push(Undo::Block(addr, before));
        }
        Ok(())
    }

    /// Reapplies the changes in a redo record that a previous mount daemon left uncommitted.
    pub fn apply_redo(&mut self, steps: &[RedoOp]) -> Attempt<()> {
        for step in steps {
            match step {
                RedoOp::Revoke(addr) => self.revoke(*addr)?,
                RedoOp::Change { addr, state, is_new, at, bytes } => {
                    let block = if *is_new {
                        let data = vec![0; self.core.geometry.block.bytes()];
                        self.put_new(*addr, data.into(), *state)?
                    } else {
                        self.buffer(*addr, None)?;
                        self.mark_dirty(*addr, *state)?
                    };
                    let target = block.get_mut(*at..at + bytes.len());
                    let outside = || Malformed::new("redo record", "place", at, "inside of its block");
                    target.ok_or_else(|| Abort::corrupt(*addr, outside()))?.copy_from_slice(bytes);
                }
                RedoOp::Buffer(addr) => self.buffered_blocks.push(*addr),
                RedoOp::Write { offset, bytes } => {
                    self.queue_write(*offset, WriteSource::Bytes(bytes.clone()));
                }
                RedoOp::Zeroes { offset, len } => {
                    self.queue_write(*offset, WriteSource::Zeroes(*len));
                }
            }
        }
        Ok(())
    }

    pub fn copy_of_dinode(&mut self, ino: u64) -> Attempt<Dinode> {
        let block = self.dinode(ino)?;
        Dinode::from_block(&block).at(ino).copied()
    }

    /// Reads the record at the start of a stuffed system file.
    pub fn read_stuffed<T: FromBytes>(&mut self, ino: u64) -> Attempt<T> {
        let block = self.dinode(ino)?;
        let short = |_| Malformed::new("system file", "length", block.len(), DINODE_BYTES + size_of::<T>());
        T::read_from_prefix(&block[DINODE_BYTES..]).map(|(value, _)| value).map_err(short).at(ino)
    }
}

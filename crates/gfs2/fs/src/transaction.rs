//! One attempt at an operation on the cached metadata. It either completes or is rolled back entirely.
//!
//! Rollback keeps operations sequential: one that lacks a cached block, a glock, disk space or journal space
//! simply returns an error. The blocks are authoritative; all other in-memory state can be derived from them.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use gfs2_format::dinode::{Dinode, Timestamp};
use gfs2_format::quota::StatfsChange;
use gfs2_format::{BlockKind, Geometry, HEADER_BYTES, Malformed, MetaHeader};
use rustix::io::Errno;
use zerocopy::big_endian::{I64, U32, U64};
use zerocopy::{FromBytes, IntoBytes};

use crate::cache::{Block, Buffer, BufferCache, BufferState};
use crate::error::{Abort, AtBlock, Attempt};
use crate::glock::{GlockTable, LockMode, LockName};
use crate::log::Log;
use crate::quota::Quotas;
use crate::redo::{RedoLog, RedoOp, WriteMarker};
use crate::rgrp::ResourceGroups;

/// The in-core state of a mounted file system, protected by one mutex. Metadata is changed through `attempt`,
/// which rolls back on failure.
#[derive(Debug)]
pub(crate) struct Core {
    pub geometry: Geometry,
    pub cache: BufferCache,
    /// This node's journal state. `None` on a spectator mount and after unmount.
    pub log: Option<Log>,
    /// The log that lets the next daemon redo uncommitted operations, if the mount supports restarts.
    pub redo: Option<RedoLog>,
    /// While set, operations that modify the file system block.
    pub is_frozen: bool,
    /// While set, operations that modify the file system fail with EROFS.
    pub is_read_only: bool,
    pub rgrps: ResourceGroups,
    pub quotas: Quotas,
    pub statfs: Statfs,
    pub system_inodes: SystemInodes,
    /// This node's glocks. `None` on a single-node mount and after unmount.
    pub glocks: Option<GlockTable>,
    /// The glocks that the last attempt used, possibly with duplicates.
    pub used_glocks: Vec<LockName>,
    /// The inode number of the root directory.
    pub root: u64,
    /// Number of attempts so far. Serves as an ID, so that an attempt saves each block for undo only once.
    attempts: u64,
}

/// The statfs counters: the shared values as last read (`master`), and this node's changes since (`local`).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Statfs {
    pub master: StatfsChange,
    pub local: StatfsChange,
    /// The value of `local` last written to this node's `statfs_change` file.
    pub recorded: StatfsChange,
}

/// The dinode addresses of the system files that this node uses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SystemInodes {
    /// The master directory, which contains all system files.
    pub master: u64,
    /// The resource group index. It is 0 until the last step of mounting, which loads the index.
    pub rindex: u64,
    pub statfs: u64,
    pub quota: u64,
    /// This node's file of unsynced statfs changes.
    pub statfs_change: u64,
    /// This node's file of unsynced quota changes.
    pub quota_change: u64,
}

/// A write of file data, performed after the attempt completes and before its transaction commits.
#[derive(Debug)]
pub(crate) struct DataWrite {
    /// Byte offset on the device.
    pub offset: u64,
    pub source: WriteSource,
}

/// The data for a `DataWrite`.
#[derive(Debug)]
pub(crate) enum WriteSource {
    Bytes(Vec<u8>),
    /// This many zero bytes.
    Zeroes(u64),
    /// A range of the caller's payload, which avoids copying it.
    Payload(Range<usize>),
}

impl DataWrite {
    pub fn end(&self) -> u64 {
        self.offset
            + match &self.source {
                WriteSource::Bytes(bytes) => bytes.len() as u64,
                WriteSource::Zeroes(len) => *len,
                WriteSource::Payload(range) => range.len() as u64,
            }
    }
}

impl WriteSource {
    pub fn bytes<'a>(&'a self, payload: &'a [u8]) -> Cow<'a, [u8]> {
        match self {
            Self::Bytes(bytes) => Cow::Borrowed(bytes),
            Self::Zeroes(len) => Cow::Owned(vec![0; *len as usize]),
            Self::Payload(range) => Cow::Borrowed(&payload[range.clone()]),
        }
    }
}

/// The result of a successful attempt, and the data writes that remain to be done.
#[derive(Debug)]
pub(crate) struct Completed<T> {
    pub value: T,
    /// File data that must reach the device before the transaction commits.
    pub writes: Vec<DataWrite>,
    /// The offset of the operation's redo record, and the handle for marking its writes as done.
    pub record: Option<(u64, WriteMarker)>,
}

enum Undo {
    /// The buffer that was cached at this address before the attempt, if any.
    Block(u64, Option<Buffer>),
    Revoked(u64),
}

/// One attempt at an operation, with exclusive access to the in-core state.
///
/// Every block access checks the glock, and every change is entered in an undo log. A successful attempt
/// becomes part of the journal's running transaction, which commits many attempts at once.
pub(crate) struct Transaction<'a> {
    pub core: &'a mut Core,
    /// The timestamp for all changes of this attempt.
    pub now: Timestamp,
    pub writes: Vec<DataWrite>,
    attempt: u64,
    undo: Vec<Undo>,
    /// The inode whose dinode was accessed last. Its glock is taken to protect every block accessed next,
    /// except resource group blocks.
    inode: u64,
}

impl Core {
    pub fn new(geometry: Geometry, blocks_max: usize) -> Self {
        Self {
            geometry,
            cache: BufferCache::new(blocks_max),
            log: None,
            redo: None,
            is_frozen: false,
            is_read_only: false,
            rgrps: ResourceGroups::default(),
            quotas: Quotas::default(),
            statfs: Statfs::default(),
            system_inodes: SystemInodes::default(),
            glocks: None,
            used_glocks: Vec::new(),
            root: 0,
            attempts: 0,
        }
    }

    /// Runs `operation` once. If it fails, or its changes cannot be admitted to the journal, rolls them all
    /// back.
    pub fn attempt<T>(
        &mut self,
        now: Timestamp,
        operation: impl FnOnce(&mut Transaction<'_>) -> Attempt<T>,
    ) -> Attempt<Completed<T>> {
        self.attempts += 1;
        let attempt = self.attempts;
        let statfs = self.statfs;
        self.quotas.begin();
        self.used_glocks.clear();
        let mut tx = Transaction { core: self, now, writes: Vec::new(), attempt, undo: Vec::new(), inode: 0 };
        let result = tx.ensure_rindex().and_then(|()| operation(&mut tx)).and_then(|value| {
            let record = if tx.undo.is_empty() { None } else { tx.admit()? };
            Ok(Completed { value, writes: std::mem::take(&mut tx.writes), record })
        });
        if result.is_err() {
            tx.roll_back();
            self.statfs = statfs;
            self.quotas.roll_back();
        }
        result
    }

    /// Returns whether the file system accepts changes now: it has a journal and is neither frozen nor
    /// read-only.
    pub fn is_writable(&self) -> bool {
        self.log.is_some() && !self.is_frozen && !self.is_read_only
    }

    /// Returns whether the running transaction has grown large enough, in the journal or the redo log, to be
    /// committed.
    pub fn wants_commit(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.wants_commit(&self.geometry))
            || self.redo.as_ref().is_some_and(RedoLog::is_half_full)
    }

    /// Returns whether a commit or a checkpoint is due.
    pub fn is_due(&self) -> bool {
        self.wants_commit() || self.log.as_ref().is_some_and(Log::wants_checkpoint)
    }

    /// Modifies a per-node block outside any attempt, while the running transaction is being closed. Uses the
    /// journal's spare blocks. Returns false if the block is not cached.
    pub fn update_during_commit(&mut self, addr: u64, change: impl FnOnce(&mut [u8])) -> bool {
        let Some(log) = self.log.as_mut() else { return false };
        let Some(buffer) = self.cache.get(addr) else { return false };
        if buffer.state == BufferState::Clean {
            buffer.state = BufferState::Metadata;
            log.set_state(addr, BufferState::Metadata);
        }
        change(Arc::make_mut(&mut buffer.data));
        true
    }
}

impl Transaction<'_> {
    /// Checks glocks and journal space for the attempt's changes, and appends them to the redo log.
    fn admit(&mut self) -> Attempt<Option<(u64, WriteMarker)>> {
        self.require_glocks_for_changes()?;
        let Core { log: Some(log), redo, cache, statfs, geometry, .. } = &mut *self.core else {
            return Ok(None);
        };
        if !log.has_space(geometry) {
            return Err(Abort::LogFull);
        }
        let Some(redo) = redo else { return Ok(None) };
        redo.begin();
        for undo in &self.undo {
            let Undo::Block(addr, before) = undo else { continue };
            match cache.peek(*addr) {
                Some(buffer) => {
                    let before = before.as_ref().map(|buffer| &buffer.data[..]);
                    redo.change(*addr, buffer.state, before, &buffer.data);
                }
                None => redo.revoke(*addr),
            }
        }
        let record = redo.end(log.next_sequence(), statfs.local, &self.writes).ok_or(Abort::LogFull)?;
        Ok(record.map(|record| (record, redo.write_marker())))
    }

    /// Reapplies the steps of a redo record from a previous daemon.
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
                RedoOp::Write { offset, bytes } => {
                    self.writes
                        .push(DataWrite { offset: *offset, source: WriteSource::Bytes(bytes.clone()) });
                }
                RedoOp::Zeroes { offset, len } => {
                    self.writes.push(DataWrite { offset: *offset, source: WriteSource::Zeroes(*len) });
                }
            }
        }
        Ok(())
    }

    /// Aborts unless this node holds the glock of every modified block exclusively.
    fn require_glocks_for_changes(&mut self) -> Attempt<()> {
        let Some(glocks) = &self.core.glocks else { return Ok(()) };
        let mut missing = Vec::new();
        for undo in &self.undo {
            let Undo::Block(addr, before) = undo else { continue };
            let now = self.core.cache.peek(*addr).and_then(|buffer| buffer.glock);
            let glock = now.or(before.as_ref().and_then(|buffer| buffer.glock));
            let glock = glock.expect("a modified block has a glock");
            if !glocks.is_usable(glock, LockMode::Exclusive) {
                missing.push((glock, LockMode::Exclusive));
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(Abort::NeedsGlocks(missing)) }
    }

    /// Aborts unless this node holds these glocks, and records them as used by the attempt.
    pub fn require_glocks(&mut self, needs: &[(LockName, LockMode)]) -> Attempt<()> {
        let Some(glocks) = &self.core.glocks else { return Ok(()) };
        let missing = needs.iter().filter(|(name, mode)| !glocks.is_usable(*name, *mode));
        let missing: Vec<_> = missing.copied().collect();
        if !missing.is_empty() {
            return Err(Abort::NeedsGlocks(missing));
        }
        for (name, _) in needs {
            if self.core.used_glocks.last() != Some(name) {
                self.core.used_glocks.push(*name);
            }
        }
        Ok(())
    }

    /// Requires the shared iopen glock of an inode that will be reported to the kernel.
    pub fn require_iopen(&mut self, ino: u64) -> Attempt<()> {
        self.require_glocks(&[(LockName::iopen(ino), LockMode::Shared)])
    }

    /// Requires the exclusive inode glock and the shared iopen glock of a newly allocated inode.
    pub fn require_new_inode_glocks(&mut self, ino: u64) -> Attempt<()> {
        self.require_glocks(&[
            (LockName::inode(ino), LockMode::Exclusive),
            (LockName::iopen(ino), LockMode::Shared),
        ])
    }

    /// Runs `operation` with block accesses attributed to the glock of `ino`, then restores the current
    /// inode.
    pub fn with_inode<T>(&mut self, ino: u64, operation: impl FnOnce(&mut Self) -> Attempt<T>) -> Attempt<T> {
        let before = std::mem::replace(&mut self.inode, ino);
        let done = operation(self);
        self.inode = before;
        done
    }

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

    fn roll_back(&mut self) {
        for undo in std::mem::take(&mut self.undo).into_iter().rev() {
            let Some(log) = self.core.log.as_mut() else { continue };
            match undo {
                Undo::Block(addr, buffer) => {
                    log.set_state(addr, buffer.as_ref().map_or(BufferState::Clean, |buffer| buffer.state));
                    match buffer {
                        Some(buffer) => drop(self.core.cache.put(addr, buffer)),
                        None => drop(self.core.cache.remove(addr)),
                    }
                }
                Undo::Revoked(addr) => log.unrevoke(addr),
            }
        }
    }

    fn writable_log(&mut self) -> Attempt<&mut Log> {
        match self.core.log.as_mut() {
            Some(_) if self.core.is_frozen => Err(Abort::Frozen),
            Some(log) if !self.core.is_read_only => Ok(log),
            _ => Err(Abort::Refused(Errno::ROFS)),
        }
    }

    /// Returns whether a block is cached, first restoring it from the log if it awaits a checkpoint.
    pub fn is_cached(&mut self, addr: u64) -> bool {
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

    /// Aborts unless all these blocks are cached, so that the missing ones are read in one batch.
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
                (header.jid, header.pad) = (U32::new(log.journal.jid), U64::ZERO);
            }
        }
        Ok(data)
    }

    /// Initializes a newly allocated metadata block with a header and zeroes, without reading it.
    pub fn create(&mut self, addr: u64, kind: BlockKind) -> Attempt<&mut [u8]> {
        let jid = self.writable_log()?.journal.jid;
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

    /// Adds to this node's local counts of free blocks and dinodes.
    pub fn adjust_statfs(&mut self, free: i64, dinodes: i64) {
        let local = &mut self.core.statfs.local;
        local.free = I64::new(local.free.get() + free);
        local.dinodes = I64::new(local.dinodes.get() + dinodes);
    }
}

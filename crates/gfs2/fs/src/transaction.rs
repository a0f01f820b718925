//! One attempt at an operation on the cached metadata. It either completes or is rolled back entirely.
//!
//! Rollback keeps operations sequential: one that lacks a cached block, a glock, disk space or journal space
//! simply returns an error. The blocks are authoritative; all other in-memory state can be derived from them.

mod blocks;
mod budget;
pub(crate) mod cache;
pub(crate) mod data_write;
pub(crate) mod dirty_data;
pub(crate) mod gate;
mod invariants;
pub(crate) mod overwrites;
pub(crate) mod run;
pub(crate) mod state;

use std::cell::OnceCell;
use std::ops::Range;

use gfs2_format::dinode::Timestamp;

use crate::error::{Abort, Attempt};
use crate::glock::held::HeldGlocks;
use crate::glock::name::{LockMode, LockName};
use crate::inode::file::ReadSegment;
use crate::redo::WriteMarker;
use crate::redo::request::RedoTag;
use crate::rgrp::rindex::ensure_rindex;
use crate::transaction::cache::{Buffer, BufferState};
use crate::transaction::data_write::{DataWrite, WriteSource};
use crate::transaction::dirty_data::BufferedWrites;
use crate::transaction::state::Core;

/// The result of a file system operation that has succeeded on the cached metadata, and the data writes that
/// remain to be done.
#[derive(Debug)]
struct Completed<T> {
    value: T,
    /// File data that must reach the device before the transaction commits.
    writes: Vec<DataWrite>,
    /// The file, if the operation only [overwrites] its data.
    overwritten: Option<u64>,
    /// The offset of the operation's record in the redo log, from which a restarted daemon repeats
    /// uncommitted operations. It comes with the handle that marks the record's data writes as done.
    record: Option<(u64, WriteMarker)>,
}

enum Undo {
    /// A block address, and the buffer that was cached for it before the current operation changed it, if
    /// any. Rolling the operation back restores that buffer.
    Block(u64, Option<Buffer>),
    Revoked(u64),
}

/// What an attempt needs to know of its request.
#[derive(Clone, Copy)]
struct Requester<'a> {
    glocks: &'a HeldGlocks,
    redo_tag: Option<&'a RedoTag<'a>>,
    is_quota_limited: bool,
}

/// One attempt at an operation, with exclusive access to the in-core state.
///
/// Every block access checks the glock, and every change is entered in an undo log. A successful attempt
/// becomes part of the journal's running transaction, which commits many attempts at once.
pub(crate) struct Transaction<'a> {
    pub core: &'a mut Core,
    requester: Requester<'a>,
    now: OnceCell<Timestamp>,
    writes: Vec<DataWrite>,
    /// The new data blocks that stay in memory until the commit.
    buffered_blocks: Vec<u64>,
    /// The file that the attempt writes to within its size.
    rewritten: Option<u64>,
    attempt: u64,
    undo: Vec<Undo>,
    /// The inode whose dinode was accessed last. Blocks accessed after it are assumed to be protected by this
    /// inode's glock, except for resource group blocks.
    inode: u64,
}

impl Transaction<'_> {
    /// The timestamp for all changes of this attempt. Most attempts need none, and reading the clock can be a system call.
    pub fn now(&self) -> Timestamp {
        *self.now.get_or_init(crate::clock::now)
    }

    /// Runs `operation` once. If it fails, or its changes cannot be admitted to the journal, rolls them all
    /// back.
    fn attempt<T>(
        core: &mut Core,
        requester: Requester<'_>,
        payload: &[u8],
        operation: impl FnOnce(&mut Transaction<'_>) -> Attempt<T>,
    ) -> Attempt<Completed<T>> {
        let attempt = core.begin_attempt();
        let statfs = core.statfs;
        let mut tx = Transaction {
            core: &mut *core,
            requester,
            now: OnceCell::new(),
            writes: Vec::new(),
            buffered_blocks: Vec::new(),
            rewritten: None,
            attempt,
            undo: Vec::new(),
            inode: 0,
        };
        let result = ensure_rindex(&mut tx).and_then(|()| operation(&mut tx)).and_then(|value| {
            let new_blocks = std::mem::take(&mut tx.buffered_blocks);
            let buffered = tx.core.dirty_data.take_from(&mut tx.writes, new_blocks, payload);
            let is_logged = !tx.undo.is_empty() || !buffered.parts.is_empty();
            let record = if is_logged { tx.admit(&buffered)? } else { None };
            // The one block is the dinode, with its new times.
            let overwritten = tx.rewritten.filter(|_| tx.undo.len() == 1 && buffered.parts.is_empty());
            if let Some(log) = &tx.core.log
                && (is_logged || !tx.writes.is_empty())
            {
                tx.core.dirty_data.apply(&buffered, log.generation());
                tx.core.overwrites.record(overwritten, log.generation());
            }
            tx.check_invariants();
            let writes = std::mem::take(&mut tx.writes);
            Ok(Completed { value, writes, overwritten, record })
        });
        if result.is_err() {
            tx.roll_back();
            core.statfs = statfs;
            core.quotas.roll_back();
        }
        result
    }

    /// Checks that this node has the glocks and the journal space for the operation's changes. Then appends
    /// the changes to the redo log, from which a restarted daemon repeats uncommitted operations.
    fn admit(&mut self, buffered: &BufferedWrites) -> Attempt<Option<(u64, WriteMarker)>> {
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
        redo.buffer(buffered);
        let tag = self.requester.redo_tag;
        let record =
            redo.end(log.next_sequence(), tag, statfs.local(), &self.writes).ok_or(Abort::LogFull)?;
        Ok(record.map(|record| (record, redo.write_marker())))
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
                    self.core.check_block(addr);
                }
                Undo::Revoked(addr) => log.unrevoke(addr),
            }
        }
    }

    /// Queues a write of file data. It is dropped if the current file system operation is rolled back.
    pub fn queue_write(&mut self, offset: u64, source: WriteSource) {
        self.writes.push(DataWrite { offset, source });
    }

    /// Declares that the attempt changes nothing in a file's dinode but its times. It is then an [overwrite](overwrites),
    /// unless it changes other blocks too.
    pub fn declare_rewrite(&mut self, ino: u64) {
        self.rewritten = Some(ino);
    }

    /// If the device has no page cache, keeps newly allocated data blocks in memory until the commit. The attempt must
    /// write all their bytes.
    pub fn buffer_new_blocks(&mut self, blocks: Range<u64>) {
        if (self.core.is_device_uncached || self.core.glocks.is_some()) && self.core.dirty_data.has_room() {
            self.buffered_blocks.extend(blocks);
        }
    }

    /// The segments from which a byte range of the device is read.
    pub fn plan_device_read(&self, bytes: Range<u64>) -> impl Iterator<Item = ReadSegment> {
        self.core.dirty_data.plan_read(bytes)
    }

    /// Aborts the current file system operation unless this node holds the glock of every modified block
    /// exclusively.
    fn require_glocks_for_changes(&mut self) -> Attempt<()> {
        let (Some(glocks), Some(log)) = (&mut self.core.glocks, &self.core.log) else { return Ok(()) };
        let mut missing = Vec::new();
        for undo in &self.undo {
            let Undo::Block(addr, before) = undo else { continue };
            let now = self.core.cache.peek(*addr).and_then(|buffer| buffer.glock);
            let glock = now.or(before.as_ref().and_then(|buffer| buffer.glock));
            // A block that is freed without having been used has none. Its inode is modified too.
            let Some(glock) = glock else { continue };
            if glocks.is_usable(glock, LockMode::Exclusive, self.requester.glocks) {
                glocks.note_change(glock, log.generation());
            } else {
                missing.push((glock, LockMode::Exclusive));
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(Abort::NeedsGlocks(missing)) }
    }

    /// Aborts the current file system operation unless this node holds these glocks, and records that the
    /// operation uses them.
    pub fn require_glocks(&mut self, needs: &[(LockName, LockMode)]) -> Attempt<()> {
        let Some(glocks) = &mut self.core.glocks else { return Ok(()) };
        glocks.require(needs, self.requester.glocks).map_err(Abort::NeedsGlocks)
    }

    /// Returns whether the inode can be reported to the kernel without waiting for a glock.
    pub fn has_inode_glocks(&self, ino: u64) -> bool {
        [LockName::inode(ino), LockName::iopen(ino)]
            .into_iter()
            .all(|name| self.has_glock(name, LockMode::Shared))
    }

    /// Returns whether the attempt could use a glock without waiting, as it always can on a single-node mount.
    pub fn has_glock(&self, name: LockName, mode: LockMode) -> bool {
        self.core.glocks.as_ref().is_none_or(|glocks| glocks.is_usable(name, mode, self.requester.glocks))
    }

    /// Returns whether quota limits apply to the request. Its usage is accounted in any case.
    pub fn is_quota_limited(&self) -> bool {
        self.requester.is_quota_limited
    }

    /// Requires the shared iopen glock of an inode that will be reported to the kernel.
    pub fn require_iopen(&mut self, ino: u64) -> Attempt<()> {
        self.require_glocks(&[(LockName::iopen(ino), LockMode::Shared)])
    }

    /// Runs `operation` with block accesses attributed to the glock of `ino`, then restores the current
    /// inode.
    pub fn with_inode<T>(&mut self, ino: u64, operation: impl FnOnce(&mut Self) -> Attempt<T>) -> Attempt<T> {
        let before = std::mem::replace(&mut self.inode, ino);
        let done = operation(self);
        self.inode = before;
        done
    }
}

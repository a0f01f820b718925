//! One attempt at an operation on the metadata in memory: it comes to its end, or leaves everything as it was.
//!
//! That is what makes straight-line code possible: an operation that needs a block which is not in memory, or for which disk
//! or journal have no room, just stops. Blocks are the only truth: whatever else is kept in memory can be found again in them.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use gfs2_format::dinode::{Dinode, Timestamp};
use gfs2_format::quota::StatfsChange;
use gfs2_format::{BlockKind, Geometry, HEADER_BYTES, Malformed, MetaHeader};
use rustix::io::Errno;
use zerocopy::big_endian::{I64, U32, U64};
use zerocopy::{FromBytes, IntoBytes};

use crate::cache::{Block, Cache, Slot, State};
use crate::cluster::{Held, LockMode, LockName};
use crate::log::Log;
use crate::quota::Quotas;
use crate::redo::{Again, Redo, Written};
use crate::space::Groups;
use crate::stop::{At, Attempt, Stop};

/// Everything about a mounted file system that is in memory.
#[derive(Debug)]
pub(crate) struct Core {
    pub geometry: Geometry,
    pub cache: Cache,
    /// None where nothing may ever be changed.
    pub log: Option<Log>,
    /// What a successor of this process does again, if there can be one.
    pub redo: Option<Redo>,
    /// Until it is thawed, who wants to change something waits.
    pub is_frozen: bool,
    /// While it is mounted to be read, who wants to change something is refused.
    pub is_read_only: bool,
    pub groups: Groups,
    pub quotas: Quotas,
    pub statfs: Statfs,
    pub files: Files,
    /// Locks, if other nodes can have it mounted, too.
    pub held: Option<Held>,
    /// Those that the last attempt had, some of them more than once.
    pub used: Vec<LockName>,
    /// The directory that is mounted.
    pub root: u64,
    /// Counts attempts, so that each keeps what was in a block before it once.
    attempts: u64,
}

/// Totals of the file system: what all nodes had agreed on, and what this one has changed since.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Statfs {
    pub master: StatfsChange,
    pub local: StatfsChange,
    /// What the node's own record says of `local`.
    pub recorded: StatfsChange,
}

/// Dinodes of the file system's own files that a node works with.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Files {
    /// The directory of all these files.
    pub master: u64,
    /// 0 until somebody needs to know which resource groups there are.
    pub rindex: u64,
    pub statfs: u64,
    pub quota: u64,
    /// This node's.
    pub statfs_change: u64,
    /// This node's.
    pub quota_change: u64,
}

/// Bytes for a place on the disk that belongs to a file. They are written after the attempt and before the transaction is
/// committed.
#[derive(Debug)]
pub(crate) struct DataWrite {
    /// In bytes.
    pub offset: u64,
    pub source: Source,
}

/// What is written there.
#[derive(Debug)]
pub(crate) enum Source {
    Bytes(Vec<u8>),
    /// So many zeroes.
    Zeroes(u64),
    /// A part of what the caller wants written.
    Payload(Range<usize>),
}

impl DataWrite {
    pub fn end(&self) -> u64 {
        self.offset
            + match &self.source {
                Source::Bytes(bytes) => bytes.len() as u64,
                Source::Zeroes(len) => *len,
                Source::Payload(range) => range.len() as u64,
            }
    }
}

impl Source {
    pub fn bytes<'a>(&'a self, payload: &'a [u8]) -> Cow<'a, [u8]> {
        match self {
            Self::Bytes(bytes) => Cow::Borrowed(bytes),
            Self::Zeroes(len) => Cow::Owned(vec![0; *len as usize]),
            Self::Payload(range) => Cow::Borrowed(&payload[range.clone()]),
        }
    }
}

/// An operation that came to its end.
#[derive(Debug)]
pub(crate) struct Done<T> {
    pub value: T,
    /// To be written before the next commit ends.
    pub writes: Vec<DataWrite>,
    /// The record that is to be told of that, with the way to it.
    pub record: Option<(u64, Written)>,
}

enum Undo {
    /// What was at an address, if anything.
    Block(u64, Option<Slot>),
    Revoked(u64),
}

pub(crate) struct Transaction<'a> {
    pub core: &'a mut Core,
    /// The time for whatever changes.
    pub now: Timestamp,
    pub writes: Vec<DataWrite>,
    attempt: u64,
    undo: Vec<Undo>,
    /// The inode whose own block was looked at last: what is read next, unless it is a bitmap, belongs to it.
    inode: u64,
}

impl Core {
    pub fn new(geometry: Geometry, blocks_max: usize) -> Self {
        Self {
            geometry,
            cache: Cache::new(blocks_max),
            log: None,
            redo: None,
            is_frozen: false,
            is_read_only: false,
            groups: Groups::default(),
            quotas: Quotas::default(),
            statfs: Statfs::default(),
            files: Files::default(),
            held: None,
            used: Vec::new(),
            root: 0,
            attempts: 0,
        }
    }

    /// Tries an operation.
    pub fn attempt<T>(
        &mut self,
        now: Timestamp,
        operation: impl FnOnce(&mut Transaction<'_>) -> Attempt<T>,
    ) -> Attempt<Done<T>> {
        self.attempts += 1;
        let attempt = self.attempts;
        let statfs = self.statfs;
        self.quotas.begin();
        self.used.clear();
        let mut tx = Transaction { core: self, now, writes: Vec::new(), attempt, undo: Vec::new(), inode: 0 };
        let result = tx.know_groups().and_then(|()| operation(&mut tx)).and_then(|value| {
            let record = if tx.undo.is_empty() { None } else { tx.admit()? };
            Ok(Done { value, writes: std::mem::take(&mut tx.writes), record })
        });
        if result.is_err() {
            tx.roll_back();
            self.statfs = statfs;
            self.quotas.roll_back();
        }
        result
    }

    /// Whether something may change now.
    pub fn is_writable(&self) -> bool {
        self.log.is_some() && !self.is_frozen && !self.is_read_only
    }

    /// Whether it is time to commit, although nobody asks for it.
    pub fn wants_commit(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.wants_commit(&self.geometry))
            || self.redo.as_ref().is_some_and(Redo::is_half_full)
    }

    /// Whether the journal is to be written: the running transaction, or what is committed to its places.
    pub fn is_due(&self) -> bool {
        self.wants_commit() || self.log.as_ref().is_some_and(Log::wants_checkpoint)
    }

    /// Changes a block of the node's own records while the running transaction is being closed; it was let in with room for
    /// them. False if the block is not in memory.
    pub fn record(&mut self, addr: u64, change: impl FnOnce(&mut [u8])) -> bool {
        let Some(log) = self.log.as_mut() else { return false };
        let Some(slot) = self.cache.get(addr) else { return false };
        if slot.state == State::Clean {
            slot.state = State::Metadata;
            log.note(addr, State::Metadata);
        }
        change(Arc::make_mut(&mut slot.data));
        true
    }
}

impl Transaction<'_> {
    /// Makes sure that what was done can be committed, and that a successor can do it again.
    fn admit(&mut self) -> Attempt<Option<(u64, Written)>> {
        self.check_locks()?;
        let Core { log: Some(log), redo, cache, statfs, geometry, .. } = &mut *self.core else {
            return Ok(None);
        };
        if !log.has_room(geometry) {
            return Err(Stop::LogFull);
        }
        let Some(redo) = redo else { return Ok(None) };
        redo.begin();
        for undo in &self.undo {
            let Undo::Block(addr, before) = undo else { continue };
            match cache.peek(*addr) {
                Some(slot) => {
                    let before = before.as_ref().map(|slot| &slot.data[..]);
                    redo.change(*addr, slot.state, before, &slot.data);
                }
                None => redo.forget(*addr),
            }
        }
        let record = redo.end(log.next_sequence(), statfs.local, &self.writes).ok_or(Stop::LogFull)?;
        Ok(record.map(|record| (record, redo.written())))
    }

    /// Does again what a process did that died.
    pub fn repeat(&mut self, steps: &[Again]) -> Attempt<()> {
        for step in steps {
            match step {
                Again::Forget(addr) => self.forget(*addr)?,
                Again::Change { addr, state, is_new, at, bytes } => {
                    let block = if *is_new {
                        let data = vec![0; self.core.geometry.block.bytes()];
                        self.put_new(*addr, data.into(), *state)?
                    } else {
                        self.slot(*addr, None)?;
                        self.touch(*addr, *state)?
                    };
                    let place = block.get_mut(*at..at + bytes.len());
                    let outside = || Malformed::new("redo record", "place", at, "inside of its block");
                    place.ok_or_else(|| Stop::damaged(*addr, outside()))?.copy_from_slice(bytes);
                }
                Again::Write { offset, bytes } => {
                    self.writes.push(DataWrite { offset: *offset, source: Source::Bytes(bytes.clone()) });
                }
                Again::Zeroes { offset, len } => {
                    self.writes.push(DataWrite { offset: *offset, source: Source::Zeroes(*len) });
                }
            }
        }
        Ok(())
    }

    /// Whatever was changed has to be this node's alone.
    fn check_locks(&mut self) -> Attempt<()> {
        let Some(held) = &self.core.held else { return Ok(()) };
        let mut missing = Vec::new();
        for undo in &self.undo {
            let Undo::Block(addr, before) = undo else { continue };
            let now = self.core.cache.peek(*addr).and_then(|slot| slot.owner);
            let owner = now.or(before.as_ref().and_then(|slot| slot.owner));
            let owner = owner.expect("whoever changes a block knows whose it is");
            if !held.has(owner, LockMode::Exclusive) {
                missing.push((owner, LockMode::Exclusive));
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(Stop::Unlocked(missing)) }
    }

    /// Goes on only if this node has these locks.
    pub fn need_locks(&mut self, needs: &[(LockName, LockMode)]) -> Attempt<()> {
        let Some(held) = &self.core.held else { return Ok(()) };
        let missing = needs.iter().filter(|(name, mode)| !held.has(*name, *mode));
        let missing: Vec<_> = missing.copied().collect();
        if !missing.is_empty() {
            return Err(Stop::Unlocked(missing));
        }
        for (name, _) in needs {
            if self.core.used.last() != Some(name) {
                self.core.used.push(*name);
            }
        }
        Ok(())
    }

    /// Somebody will hear of an inode.
    pub fn introduce(&mut self, ino: u64) -> Attempt<()> {
        self.need_locks(&[(LockName::open(ino), LockMode::Shared)])
    }

    /// Somebody will hear of an inode that is new.
    pub fn introduce_new(&mut self, ino: u64) -> Attempt<()> {
        self.need_locks(&[
            (LockName::inode(ino), LockMode::Exclusive),
            (LockName::open(ino), LockMode::Shared),
        ])
    }

    /// Looks at blocks of another inode; what comes after that belongs to the one before.
    pub fn aside<T>(&mut self, ino: u64, look: impl FnOnce(&mut Self) -> Attempt<T>) -> Attempt<T> {
        let before = std::mem::replace(&mut self.inode, ino);
        let done = look(self);
        self.inode = before;
        done
    }

    /// The lock that covers a block of this kind.
    fn owner(&self, addr: u64, kind: Option<BlockKind>) -> LockName {
        match kind {
            Some(BlockKind::ResourceGroup | BlockKind::ResourceBitmap) => {
                LockName::group(self.core.groups.group_of_bitmap(addr))
            }
            Some(BlockKind::Dinode) => LockName::inode(addr),
            _ => LockName::inode(self.inode),
        }
    }

    fn roll_back(&mut self) {
        for undo in std::mem::take(&mut self.undo).into_iter().rev() {
            let Some(log) = self.core.log.as_mut() else { continue };
            match undo {
                Undo::Block(addr, slot) => {
                    log.note(addr, slot.as_ref().map_or(State::Clean, |slot| slot.state));
                    match slot {
                        Some(slot) => drop(self.core.cache.put(addr, slot)),
                        None => drop(self.core.cache.remove(addr)),
                    }
                }
                Undo::Revoked(addr) => log.unrevoke(addr),
            }
        }
    }

    fn log(&mut self) -> Attempt<&mut Log> {
        match self.core.log.as_mut() {
            Some(_) if self.core.is_frozen => Err(Stop::Frozen),
            Some(log) if !self.core.is_read_only => Ok(log),
            _ => Err(Stop::Refused(Errno::ROFS)),
        }
    }

    /// Whether a block is in memory; what is committed and not in its place yet is taken from there.
    pub fn is_present(&mut self, addr: u64) -> bool {
        if self.core.cache.contains(addr) {
            return true;
        }
        let Some(block) = self.core.log.as_ref().and_then(|log| log.pending(addr)) else { return false };
        self.core.cache.put(addr, Slot::new(block, State::Clean, 0));
        true
    }

    /// Somebody will hear of many inodes: asks for their locks, then for their own blocks, all at once.
    pub fn introduce_all(&mut self, inodes: &[u64]) -> Attempt<()> {
        if self.core.held.is_some() {
            let names = inodes.iter().flat_map(|ino| [LockName::inode(*ino), LockName::open(*ino)]);
            self.need_locks(&names.map(|name| (name, LockMode::Shared)).collect::<Vec<_>>())?;
        }
        self.need_all(inodes)
    }

    /// Asks for many blocks at once.
    pub fn need_all(&mut self, addresses: &[u64]) -> Attempt<()> {
        let missing: Vec<u64> = addresses.iter().copied().filter(|addr| !self.is_present(*addr)).collect();
        if missing.is_empty() { Ok(()) } else { Err(Stop::Missing(missing)) }
    }

    fn slot(&mut self, addr: u64, kind: Option<BlockKind>) -> Attempt<&mut Slot> {
        let owner = self.core.held.is_some().then(|| self.owner(addr, kind));
        if let Some(owner) = owner {
            self.need_locks(&[(owner, LockMode::Shared)])?;
        }
        if !self.is_present(addr) {
            return Err(Stop::Missing(vec![addr]));
        }
        if let Some(owner) = owner {
            self.core.cache.cover(addr, owner);
        }
        Ok(self.core.cache.get(addr).expect("it is present"))
    }

    /// A block of metadata.
    pub fn block(&mut self, addr: u64, kind: BlockKind) -> Attempt<Block> {
        let data = Arc::clone(&self.slot(addr, Some(kind))?.data);
        kind.check(&data).at(addr)?;
        Ok(data)
    }

    /// A block of a file whose data go through the journal.
    pub fn data_block(&mut self, addr: u64) -> Attempt<Block> {
        Ok(Arc::clone(&self.slot(addr, None)?.data))
    }

    /// An inode's own block.
    pub fn dinode(&mut self, addr: u64) -> Attempt<Block> {
        let data = Arc::clone(&self.slot(addr, Some(BlockKind::Dinode))?.data);
        self.inode = addr;
        Dinode::check(&data, addr, &self.core.geometry).at(addr)?;
        Ok(data)
    }

    /// A block of metadata, to be changed.
    pub fn change(&mut self, addr: u64, kind: BlockKind) -> Attempt<&mut [u8]> {
        kind.check(&self.slot(addr, Some(kind))?.data).at(addr)?;
        self.touch(addr, State::Metadata)
    }

    /// A block of a file whose data go through the journal, to be changed.
    pub fn change_data(&mut self, addr: u64) -> Attempt<&mut [u8]> {
        self.slot(addr, None)?;
        self.touch(addr, State::Data)
    }

    /// The dinode of an inode's own block, to be changed, and what follows it.
    pub fn change_dinode(&mut self, addr: u64) -> Attempt<(&mut Dinode, &mut [u8])> {
        self.dinode(addr)?;
        let block = self.touch(addr, State::Metadata)?;
        Ok(Dinode::mut_from_prefix(block).expect("it was checked"))
    }

    fn touch(&mut self, addr: u64, state: State) -> Attempt<&mut [u8]> {
        self.log()?;
        let log = self.core.log.as_mut().expect("just seen");
        let slot = self.core.cache.get(addr).ok_or_else(|| Stop::Missing(vec![addr]))?;
        if slot.saved_by != self.attempt {
            self.undo.push(Undo::Block(addr, Some(slot.clone())));
            slot.saved_by = self.attempt;
        }
        let is_bitmap = state == State::Metadata
            && matches!(
                BlockKind::of(&slot.data),
                Some(BlockKind::ResourceGroup | BlockKind::ResourceBitmap)
            );
        if is_bitmap && slot.stable.is_none() {
            slot.stable = Some(Arc::clone(&slot.data));
        }
        let is_first = slot.state != state;
        let data = Arc::make_mut(&mut slot.data);
        if is_first {
            slot.state = state;
            log.note(addr, state);
            if state == State::Metadata {
                let (header, _) =
                    MetaHeader::mut_from_prefix(data).expect("a block is longer than its header");
                (header.jid, header.pad) = (U32::new(log.journal.jid), U64::ZERO);
            }
        }
        Ok(data)
    }

    /// A new block of metadata: its header, then zeroes. It was free before.
    pub fn create(&mut self, addr: u64, kind: BlockKind) -> Attempt<&mut [u8]> {
        let jid = self.log()?.journal.jid;
        let mut data = vec![0; self.core.geometry.block.bytes()];
        data[..HEADER_BYTES].copy_from_slice(kind.header(jid).as_bytes());
        if kind == BlockKind::Dinode {
            self.inode = addr;
        }
        self.put_new(addr, data.into(), State::Metadata)
    }

    /// A new block of zeroes of a file whose data go through the journal. It was free before.
    pub fn create_data(&mut self, addr: u64) -> Attempt<&mut [u8]> {
        let data = vec![0; self.core.geometry.block.bytes()];
        self.put_new(addr, data.into(), State::Data)
    }

    fn put_new(&mut self, addr: u64, data: Block, state: State) -> Attempt<&mut [u8]> {
        let attempt = self.attempt;
        self.log()?.note(addr, state);
        let mut slot = Slot::new(data, state, attempt);
        slot.owner = Some(LockName::inode(self.inode));
        let before = self.core.cache.put(addr, slot);
        if before.as_ref().is_none_or(|slot| slot.saved_by != attempt) {
            self.undo.push(Undo::Block(addr, before));
        }
        Ok(Arc::make_mut(&mut self.core.cache.get(addr).expect("just put").data))
    }

    /// A block of metadata or of journaled data was freed: nothing of it may come back after a crash.
    pub fn forget(&mut self, addr: u64) -> Attempt<()> {
        let attempt = self.attempt;
        let log = self.log()?;
        log.note(addr, State::Clean);
        let is_revoked = log.has_copy(addr) && log.revoke(addr);
        if is_revoked {
            self.undo.push(Undo::Revoked(addr));
        }
        let before = self.core.cache.remove(addr);
        if before.as_ref().is_some_and(|slot| slot.saved_by != attempt) {
            self.undo.push(Undo::Block(addr, before));
        }
        Ok(())
    }

    /// The file system's totals change by this much.
    pub fn count(&mut self, free: i64, dinodes: i64) {
        let local = &mut self.core.statfs.local;
        local.free = I64::new(local.free.get() + free);
        local.dinodes = I64::new(local.dinodes.get() + dinodes);
    }
}

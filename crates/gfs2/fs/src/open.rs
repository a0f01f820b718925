//! Mounting and journal recovery: reads the superblock and system files, and replays the journals of failed
//! nodes.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use block::Device;
use gfs2_format::dinode::{DINODE_BYTES, Dinode};
use gfs2_format::log::{LogHeader, UNMOUNT};
use gfs2_format::quota::StatfsChange;
use gfs2_format::{Geometry, Malformed, SUPERBLOCK_OFFSET, Superblock};
use rustc_hash::FxHashSet;
use rustix::io::Errno;
use zerocopy::big_endian::{I64, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::bmap::Extent;
use crate::commit::OrderedWrites;
use crate::error::{Abort, AtBlock, Attempt, Error};
use crate::file_system::FileSystem;
use crate::glock::{GlockTable, LockMode, LockModule, LockName};
use crate::io_lock::InodeIoLocks;
use crate::journal::{Journal, JournalError};
use crate::log::Log;
use crate::quota::QuotaMode;
use crate::redo::RedoLog;
use crate::transaction::{Core, SystemInodes, Transaction};

/// The mount options that affect the file system core.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Options {
    /// Rejects changes until `set_read_only(false)`. Dirty journals are still replayed.
    pub read_only: bool,
    /// Never writes to the device (`spectator`). All journals must be clean.
    pub spectator: bool,
    /// Mounts a cluster file system without locking (`lockproto=lock_nolock`). No other node may have it
    /// mounted.
    pub is_nolock: bool,
    /// The journal to use on a single-node mount. A shared mount gets its journal ID from the lock manager.
    pub jid: u32,
    /// Whether quotas are accounted and enforced (`quota=`).
    pub quota: QuotaMode,
    /// Discards blocks on the device as they are freed.
    pub discard: bool,
    /// Size limit of the metadata cache in bytes. Blocks that are not yet written may exceed it.
    pub memory_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            read_only: false,
            spectator: false,
            is_nolock: false,
            jid: 0,
            quota: QuotaMode::Off,
            discard: false,
            memory_bytes: 256 << 20,
        }
    }
}

/// The reason why a mount failed. Nothing was written, except by journal replay.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The device has no valid GFS2 superblock of a supported format.
    #[error("the device has no valid GFS2 superblock: {0}")]
    NotGfs2(Malformed),
    /// The device is smaller than the file system.
    #[error("the device is too small: it has {has} blocks, but the file system needs {needs}")]
    TooShort {
        /// Size of the device in blocks.
        has: u64,
        /// Size of the file system in blocks.
        needs: u64,
    },
    /// The file system uses a cluster lock protocol, but no lock manager was supplied. Holds the lock table
    /// name.
    #[error(
        "the file system was made for a cluster ({0}); if no other node has it mounted, use `-o lockproto=lock_nolock`"
    )]
    NeedsCluster(String),
    /// The named mount option is not supported on a shared mount.
    #[error("the option `{0}` is not supported with lock_dlm; omit it")]
    SingleNodeOnly(&'static str),
    /// Writing one block would rewrite its neighbors in the sector, which other nodes may have locked.
    #[error(
        "the block size ({block_bytes}) is smaller than the device's logical sector size ({sector_bytes}), which is unsupported \
         with lock_dlm; recreate the file system with `mkfs.gfs2 -b {sector_bytes}`, or copy it to a device with smaller sectors"
    )]
    BlockSize {
        /// The file system's block size.
        block_bytes: u64,
        /// The device's logical sector size.
        sector_bytes: u64,
    },
    /// Another node holds the live lock exclusively, because it mounted with `lock_nolock`.
    #[error("another node has the file system mounted with lock_nolock; unmount it there first")]
    MountedNolock,
    /// A request to the cluster's lock manager failed.
    #[error("the cluster's lock manager failed: {0}")]
    LockModule(Errno),
    /// The journal assigned to this node does not exist.
    #[error("there is no journal {jid}, only 0 to {last}; add journals with gfs2_jadd(8)")]
    NoJournal {
        /// The requested journal ID.
        jid: u32,
        /// The highest existing journal ID.
        last: u32,
    },
    /// The journal with this ID needs replay, which a spectator mount cannot do.
    #[error(
        "journal {0} needs to be replayed; mount the file system once on a writable device and without `spectator`"
    )]
    Dirty(u32),
    /// A journal is corrupt or unreadable.
    #[error("{0}; fsck.gfs2 can repair it")]
    Journal(String),
    /// A system file is missing, corrupt or unreadable.
    #[error(transparent)]
    Damaged(#[from] Error),
    /// The device at this path cannot be opened or accessed.
    #[error("{0}: {1}")]
    Disk(PathBuf, std::io::Error),
}

impl From<JournalError> for OpenError {
    fn from(why: JournalError) -> Self {
        Self::Journal(why.to_string())
    }
}

/// How often to read the journal index, which another node may be changing, before giving up.
const JINDEX_READ_TRIES: u32 = 100;
const JINDEX_RETRY_DELAY: Duration = Duration::from_millis(20);

/// The system files that belong to one journal ID.
#[derive(Clone, Debug)]
pub(crate) struct NodeFiles {
    journal: Journal,
    statfs_change: u64,
    quota_change: u64,
}

impl Transaction<'_> {
    pub fn system_file(&mut self, dir: u64, name: &str) -> Attempt<u64> {
        let missing = || Abort::corrupt(dir, Malformed::new("system directory", "name", "missing", name));
        Ok(self.find_entry(dir, name.as_bytes())?.ok_or_else(missing)?.inum.addr.get())
    }

    pub fn extents(&mut self, ino: u64) -> Attempt<(u64, Vec<Extent>)> {
        let block = self.dinode(ino)?;
        let size = Dinode::from_block(&block).at(ino)?.size.get();
        let (blocks, mut at, mut extents) = (size >> self.core.geometry.block.shift(), 0, Vec::new());
        while at < blocks {
            let extent = self.map(ino, at, blocks - at)?;
            at += extent.blocks;
            extents.push(extent);
        }
        Ok((size, extents))
    }

    fn read_stuffed<T: FromBytes>(&mut self, ino: u64) -> Attempt<T> {
        let block = self.dinode(ino)?;
        let short = |_| Malformed::new("system file", "length", block.len(), DINODE_BYTES + size_of::<T>());
        T::read_from_prefix(&block[DINODE_BYTES..]).map(|(value, _)| value).map_err(short).at(ino)
    }
}

/// Reads the lock table name (`CLUSTER:NAME`) from the superblock. Returns `None` if the lock protocol is
/// `lock_nolock`.
///
/// # Errors
/// If the device has no valid GFS2 superblock.
pub fn lock_table(device: &dyn Device) -> Result<Option<String>, OpenError> {
    let superblock = read_superblock(device)?;
    Ok((superblock.lock_proto() != "lock_nolock").then(|| superblock.lock_table()))
}

/// Checks that a block is at least one logical sector, so that nodes can write blocks independently
/// (`init_sb`).
///
/// # Errors
/// If the block size is too small, or the device has no valid GFS2 superblock.
pub fn check_sector_size(device: &dyn Device, sector_bytes: u64) -> Result<(), OpenError> {
    let block_bytes = read_superblock(device)?.block_size().bytes() as u64;
    if block_bytes < sector_bytes { Err(OpenError::BlockSize { block_bytes, sector_bytes }) } else { Ok(()) }
}

fn read_superblock(device: &dyn Device) -> Result<Superblock, OpenError> {
    let mut bytes = vec![0; 4096];
    let read = device.read_at(&mut bytes, SUPERBLOCK_OFFSET);
    read.map_err(|_| OpenError::NotGfs2(Malformed::new("superblock", "place", "beyond the end", "64 KiB")))?;
    Superblock::read(&bytes).map_err(OpenError::NotGfs2)
}

impl FileSystem {
    fn new(device: Arc<dyn Device>, geometry: Geometry, memory_bytes: u64) -> Self {
        let blocks_max = (memory_bytes >> geometry.block.shift()).max(1024) as usize;
        Self {
            device,
            core: Mutex::new(Core::new(geometry.clone(), blocks_max)),
            geometry,
            journal: None,
            flush_lock: Mutex::new(0),
            ordered_writes: OrderedWrites::default(),
            io_locks: InodeIoLocks::default(),
            withdrawn: OnceLock::new(),
            lock_module: None,
            glocks_changed: Condvar::new(),
            invalidator: OnceLock::new(),
            recovery: Mutex::default(),
            thawed: Condvar::new(),
            flush_due: Condvar::new(),
            has_log_writer: AtomicBool::new(false),
            flushes: AtomicU64::new(0),
            discards: AtomicBool::new(false),
        }
    }

    /// Mounts the file system on a single node, replaying all dirty journals.
    ///
    /// # Errors
    /// If the device, the file system or the options do not allow the mount.
    pub fn open(device: Box<dyn Device>, options: &Options) -> Result<Self, OpenError> {
        Self::open_with_redo(device, options, None).map(|(file_system, _)| file_system)
    }

    /// Mounts on a single node, with a redo log that survives a crash of this process. If `redo` comes from a
    /// previous process, reapplies its uncommitted operations. Also returns the IDs of requests (see
    /// `for_request`) that completed but may be resent.
    ///
    /// # Errors
    /// If the device, the file system or the options do not allow the mount.
    pub fn open_with_redo(
        device: Box<dyn Device>,
        options: &Options,
        redo: Option<RedoLog>,
    ) -> Result<(Self, FxHashSet<u64>), OpenError> {
        Self::open_as(device, options, redo, None)
    }

    /// Mounts the file system as one node of a cluster, replaying the dirty journals that no other node
    /// holds.
    ///
    /// # Errors
    /// If the device, the file system, the options or the lock manager do not allow the mount.
    pub fn open_shared(
        device: Box<dyn Device>,
        options: &Options,
        locks: Arc<dyn LockModule>,
    ) -> Result<Self, OpenError> {
        Self::open_as(device, options, None, Some(locks)).map(|(file_system, _)| file_system)
    }

    fn open_as(
        device: Box<dyn Device>,
        options: &Options,
        mut redo: Option<RedoLog>,
        locks: Option<Arc<dyn LockModule>>,
    ) -> Result<(Self, FxHashSet<u64>), OpenError> {
        let superblock = read_superblock(&*device)?;
        if superblock.lock_proto() != "lock_nolock" && !options.is_nolock && locks.is_none() {
            return Err(OpenError::NeedsCluster(superblock.lock_table()));
        }
        let geometry = Geometry::new(superblock.block_size());
        let mut file_system = Self::new(device.into(), geometry.clone(), options.memory_bytes);
        let master = superblock.master_dir.addr.get();
        if let Some(locks) = &locks {
            if !locks
                .set_mode(LockName::LIVE, Some(LockMode::Shared), false)
                .map_err(OpenError::LockModule)?
            {
                return Err(OpenError::MountedNolock);
            }
            // This blocks while the file system is frozen.
            locks.set_mode(LockName::FREEZE, Some(LockMode::Shared), true).map_err(OpenError::LockModule)?;
            // The mount lock excludes other nodes' mounts and journal recovery.
            locks
                .set_mode(LockName::MOUNT, Some(LockMode::Exclusive), true)
                .map_err(OpenError::LockModule)?;
        }
        let nodes = file_system.read_node_files_unlocked(master, locks.is_some())?;
        let jid = locks.as_ref().map_or(options.jid, |locks| locks.journal_id());
        let own = nodes
            .get(jid as usize)
            .ok_or(OpenError::NoJournal { jid, last: nodes.len().saturating_sub(1) as u32 })?;
        if let Some(locks) = &locks {
            locks
                .set_mode(LockName::journal(jid), Some(LockMode::Exclusive), true)
                .map_err(OpenError::LockModule)?;
        }
        let statfs = file_system.run(|tx| tx.system_file(master, "statfs"))?;
        if let Some(locks) = &locks {
            // Lock `statfs` before examining the journals, as `recover_journals` does.
            let statfs_lock = LockName::inode(statfs);
            locks.set_mode(statfs_lock, Some(LockMode::Exclusive), true).map_err(OpenError::LockModule)?;
        }
        let mut own_header = own.journal.find_head(&*file_system.device)?;
        let records = redo.as_ref().map_or(Ok(Vec::new()), |redo| redo.records(own_header.sequence.get()));
        let records = records.map_err(Error::from)?;
        let done = redo.as_mut().map_or(Ok(FxHashSet::default()), |redo| redo.take_over(&records));
        let done = done.map_err(Error::from)?;
        let mut dirty = Vec::new();
        for node in &nodes {
            let (is_own, name) = (node.journal.jid == jid, LockName::journal(node.journal.jid));
            let others = locks.as_ref().filter(|_| !is_own);
            let is_unused =
                others.map_or(Ok(true), |locks| locks.set_mode(name, Some(LockMode::Exclusive), false));
            if !is_unused.map_err(OpenError::LockModule)? {
                continue;
            }
            let last = file_system.replay(node, options.spectator)?;
            // With redo records, this node's journal gets no new header, because the records refer to its
            // current sequence number.
            if last.flags.get() & UNMOUNT == 0 && (!is_own || records.is_empty()) {
                dirty.push((node, node.journal.mark_replayed(&*file_system.device, &last)?));
            } else if let Some(locks) = others {
                locks.set_mode(name, None, true).map_err(OpenError::LockModule)?;
            }
        }
        for (node, last) in file_system.sort_for_recovery(dirty, statfs)? {
            let clean = file_system.finish_recovery(node, statfs, &last)?;
            if node.journal.jid == jid {
                own_header = clean;
            } else if let Some(locks) = &locks {
                locks
                    .set_mode(LockName::journal(node.journal.jid), None, true)
                    .map_err(OpenError::LockModule)?;
            }
        }
        if let Some(locks) = &locks {
            locks.set_mode(LockName::inode(statfs), None, true).map_err(OpenError::LockModule)?;
        }
        // Replay has made the cached blocks stale.
        let memory = file_system.core()?.cache.limit();
        file_system.core = Mutex::new(Core::new(geometry, memory));
        if !options.spectator {
            let log = Log::new(own.journal.clone(), own_header.block.get(), own_header.sequence.get());
            file_system.core()?.log = Some(log);
            file_system.journal = Some(Arc::new(own.journal.clone()));
        }
        let mut sequence = records.first().map_or(0, |record| record.sequence);
        for record in &records {
            if std::mem::replace(&mut sequence, record.sequence) != record.sequence {
                // Commit at the original transaction boundary, so that the records stay valid if this process
                // dies too.
                file_system.commit()?;
            }
            file_system.run(|tx| tx.apply_redo(&record.steps))?;
        }
        file_system.load_statfs(master, own)?;
        if let Some(locks) = locks {
            file_system.enable_glocks(locks, own, master)?;
        }
        let mut core = file_system.core()?;
        core.quotas.journals = nodes.len() as i64;
        if file_system.lock_module.is_some() {
            core.rgrps.set_node_share(jid, nodes.len());
        }
        if let Some(last) = records.last() {
            core.statfs.local = last.statfs;
        }
        core.root = superblock.root_dir.addr.get();
        drop(core);
        file_system.set_discards(options.discard);
        file_system.set_quota_mode(options.quota)?;
        if let Some(mut redo) = redo.filter(|_| file_system.journal.is_some()) {
            if !records.is_empty() {
                file_system.commit()?;
            }
            redo.clear().map_err(Error::from)?;
            let mut core = file_system.core()?;
            core.is_frozen = redo.is_frozen().map_err(Error::from)?;
            core.redo = Some(redo);
        }
        file_system.core()?.is_read_only = options.read_only;
        if let Some(locks) = &file_system.lock_module {
            locks.set_mode(LockName::MOUNT, None, true).map_err(OpenError::LockModule)?;
        }
        // Only after releasing the mount lock: a node that holds the rindex glock may be waiting for one that
        // needs the mount lock.
        file_system.load_rindex(master)?;
        if file_system.core()?.is_writable() {
            file_system.sync_statfs()?;
        }
        Ok((file_system, done))
    }

    /// Reads the resource group index and checks that the file system fits on the device.
    fn load_rindex(&self, master: u64) -> Result<(), OpenError> {
        let file = self.run(|tx| tx.system_file(master, "rindex"))?;
        self.core()?.system_inodes.rindex = file;
        let needs = self.run(|tx| Ok(tx.core.rgrps.end()))?;
        let has = self.device.size_bytes() >> self.geometry.block.shift();
        if needs > has { Err(OpenError::TooShort { has, needs }) } else { Ok(()) }
    }

    /// Reads all journals' locations directly from disk. Takes no glocks, because their holders may be
    /// waiting for this recovery. Retries on a shared mount, where another node may be adding a journal;
    /// journals in use are always on disk.
    fn read_node_files_unlocked(&self, master: u64, is_shared: bool) -> Result<Vec<NodeFiles>, OpenError> {
        let mut tries_left = if is_shared { JINDEX_READ_TRIES } else { 1 };
        loop {
            tries_left -= 1;
            let nodes = Self::new(Arc::clone(&self.device), self.geometry.clone(), 0).read_node_files(master);
            if nodes.is_ok() || tries_left == 0 {
                return nodes;
            }
            std::thread::sleep(JINDEX_RETRY_DELAY);
        }
    }

    fn read_node_files(&self, master: u64) -> Result<Vec<NodeFiles>, OpenError> {
        let (index, per_node) =
            self.run(|tx| Ok((tx.system_file(master, "jindex")?, tx.system_file(master, "per_node")?)))?;
        let names = self.list(index, 0, usize::MAX)?;
        let mut nodes = Vec::new();
        for jid in 0_u32.. {
            let name = format!("journal{jid}");
            let Some(entry) = names.iter().find(|entry| entry.name == name.as_bytes()) else { break };
            let (bytes, extents) = self.run(|tx| tx.extents(entry.ino))?;
            let journal = Journal::new(jid, entry.ino, bytes, self.geometry.block, &extents)?;
            let files = self.run(|tx| {
                let mut find = |name: &str| tx.find_entry(per_node, format!("{name}{jid}").as_bytes());
                Ok(find("statfs_change")?.zip(find("quota_change")?))
            })?;
            // `gfs2_jadd` was interrupted, so this journal has never been used.
            let Some(files) = files else { break };
            let (statfs_change, quota_change) = (files.0.inum.addr.get(), files.1.inum.addr.get());
            nodes.push(NodeFiles { journal, statfs_change, quota_change });
        }
        Ok(nodes)
    }

    /// Switches to cluster locking: from here on, a block is cached only under its glock.
    fn enable_glocks(
        &mut self,
        locks: Arc<dyn LockModule>,
        own: &NodeFiles,
        master: u64,
    ) -> Result<(), OpenError> {
        let mut glocks = GlockTable::default();
        for file in [own.statfs_change, own.quota_change] {
            glocks.insert_private(LockName::inode(file));
        }
        glocks.insert_shared(LockName::FREEZE);
        let mut core = self.core()?;
        core.cache.enable_glock_tracking();
        core.glocks = Some(glocks);
        drop(core);
        self.lock_module = Some(locks);
        self.load_statfs(master, own)
    }

    /// Replays the journals of failed nodes. Call it after a node fails, before granting any lock that the
    /// node may have held. Afterwards `scan_next_rgrp_for_unlinked` finds the inodes that the node left
    /// behind.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn recover_journals(&self) -> Result<(), Error> {
        let Some(locks) = &self.lock_module else { return Ok(()) };
        let lock_failed = |errno| self.lock_module_failed(errno);
        let _guard = self.recovery.lock().unwrap_or_else(PoisonError::into_inner);
        locks.set_mode(LockName::MOUNT, Some(LockMode::Exclusive), true).map_err(lock_failed)?;
        let own = self.journal.as_ref().map(|journal| journal.jid);
        let files = self.core()?.system_inodes;
        // Lock `statfs` before examining the journals. If a failed node held it, that node's journal is
        // replayed below, and no later failure can affect the file. The holder also keeps local threads from
        // reading the stale block.
        let statfs_lock = self.acquire_for_recovery(LockName::inode(files.statfs))?;
        // The failed node may have used a journal that was added after this node mounted.
        let nodes = self
            .read_node_files_unlocked(files.master, true)
            .map_err(|why| self.withdraw(why.to_string()))?;
        let mut dirty = Vec::new();
        for node in nodes.iter().filter(|node| Some(node.journal.jid) != own) {
            let name = LockName::journal(node.journal.jid);
            if locks.set_mode(name, Some(LockMode::Exclusive), false).map_err(lock_failed)? {
                let last = self.replay(node, false).map_err(|why| self.withdraw(why.to_string()))?;
                if last.flags.get() & UNMOUNT == 0 {
                    let last = node.journal.mark_replayed(&*self.device, &last);
                    dirty.push((node, last.map_err(|why| self.withdraw(why.to_string()))?));
                } else {
                    locks.set_mode(name, None, true).map_err(lock_failed)?;
                }
            }
        }
        let has_replayed = !dirty.is_empty();
        if has_replayed {
            self.flush_and_checkpoint()?;
        }
        for (node, last) in self.sort_for_recovery(dirty, files.statfs)? {
            let done = self.finish_recovery(node, files.statfs, &last);
            done.map_err(|why| self.withdraw(why.to_string()))?;
            locks.set_mode(LockName::journal(node.journal.jid), None, true).map_err(lock_failed)?;
        }
        let mut core = self.core()?;
        // Without a replay, the cached block may hold unwritten changes of this node and must stay.
        if has_replayed {
            core.cache.remove(files.statfs);
        }
        core.rgrps.restart_unlinked_scan();
        drop(core);
        drop(statfs_lock);
        locks.set_mode(LockName::MOUNT, None, true).map(drop).map_err(lock_failed)
    }

    /// Replays a journal unless it is clean, and returns its newest log header.
    fn replay(&self, node: &NodeFiles, is_spectator: bool) -> Result<LogHeader, OpenError> {
        let last = node.journal.find_head(&*self.device)?;
        if last.flags.get() & UNMOUNT != 0 {
            return Ok(last);
        }
        let jid = node.journal.jid;
        if is_spectator {
            return Err(OpenError::Dirty(jid));
        }
        let done = node.journal.replay(&*self.device, &last)?;
        tracing::info!(
            jid,
            replayed = done.replayed,
            found = done.found,
            revokes = done.revokes,
            "journal replayed"
        );
        Ok(last)
    }

    /// Merges a journal's statfs changes into the `statfs` file, marks the journal clean, and returns its new
    /// header. The caller must hold the `statfs` glock exclusively and have replayed all journals, since any
    /// of them may contain that file.
    fn finish_recovery(
        &self,
        node: &NodeFiles,
        statfs: u64,
        last: &LogHeader,
    ) -> Result<LogHeader, OpenError> {
        self.recover_statfs(node, statfs, last).map_err(Error::from)?;
        Ok(node.journal.mark_clean(&*self.device, last)?)
    }

    fn recover_statfs(&self, node: &NodeFiles, statfs: u64, last: &LogHeader) -> io::Result<()> {
        let (before, this) = (self.read_master_statfs(statfs)?, MergeMarker::new(node, last));
        if before.last_merged != this {
            let after = MasterStatfs { counters: sum(&before.counters, &last.statfs), last_merged: this };
            self.device.write_at(after.as_bytes(), self.content_offset(statfs))?;
        }
        self.device.write_at(StatfsChange::default().as_bytes(), self.content_offset(node.statfs_change))?;
        // The merge must be durable before the journal is marked clean.
        self.device.flush()
    }

    /// Moves the journal named by the merge marker to the front, so that it is marked clean before the marker
    /// is overwritten.
    fn sort_for_recovery<'n>(
        &self,
        mut dirty: Vec<(&'n NodeFiles, LogHeader)>,
        statfs: u64,
    ) -> Result<Vec<(&'n NodeFiles, LogHeader)>, Error> {
        let latest = self.read_master_statfs(statfs)?.last_merged;
        dirty.sort_by_key(|(node, last)| MergeMarker::new(node, last) != latest);
        Ok(dirty)
    }

    fn read_master_statfs(&self, statfs: u64) -> io::Result<MasterStatfs> {
        let mut recorded = MasterStatfs::default();
        self.device.read_at(recorded.as_mut_bytes(), self.content_offset(statfs))?;
        Ok(recorded)
    }

    /// The device offset in bytes of a stuffed file's content.
    fn content_offset(&self, ino: u64) -> u64 {
        (ino << self.geometry.block.shift()) + DINODE_BYTES as u64
    }

    fn load_statfs(&self, master: u64, own: &NodeFiles) -> Result<(), OpenError> {
        let (files, master_statfs, local) = self.run(|tx| {
            let files = SystemInodes {
                master,
                rindex: 0,
                statfs: tx.system_file(master, "statfs")?,
                quota: tx.system_file(master, "quota")?,
                statfs_change: own.statfs_change,
                quota_change: own.quota_change,
            };
            Ok((
                files,
                tx.read_stuffed::<StatfsChange>(files.statfs)?,
                tx.read_stuffed::<StatfsChange>(own.statfs_change)?,
            ))
        })?;
        let mut core = self.core()?;
        core.system_inodes = files;
        (core.statfs.master, core.statfs.local, core.statfs.recorded) = (master_statfs, local, local);
        core.cache.pin(own.statfs_change);
        Ok(())
    }

    /// Adds this node's statfs changes, and any new resource groups, to the shared `statfs` file
    /// (`gfs2_statfs_sync`).
    pub(crate) fn sync_statfs(&self) -> Result<(), Error> {
        self.run(|tx| {
            let master = tx.core.system_inodes.statfs;
            // Reread the file, because another node may have changed it.
            let before = tx.read_stuffed::<StatfsChange>(master)?;
            let mut total = sum(&before, &tx.core.statfs.local);
            // Like `adjust_fs_space`. The node that added resource groups may have failed before counting
            // them.
            let new = tx.core.rgrps.blocks() - total.total.get();
            if new > 0 {
                total =
                    sum(&total, &StatfsChange { total: new.into(), free: new.into(), dinodes: I64::ZERO });
            }
            if total == before {
                (tx.core.statfs.master, tx.core.statfs.local) = (total, StatfsChange::default());
                return Ok(());
            }
            let (_, content) = tx.modify_dinode(master)?;
            content[..size_of::<StatfsChange>()].copy_from_slice(total.as_bytes());
            (tx.core.statfs.master, tx.core.statfs.local) = (total, StatfsChange::default());
            Ok(())
        })
    }
}

/// The content of the shared `statfs` file, followed by Lockstep's private marker beyond the end of the file.
#[derive(Clone, Copy, Debug, Default, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct MasterStatfs {
    counters: StatfsChange,
    last_merged: MergeMarker,
}

/// Identifies the journal whose statfs changes were merged last, so that an interrupted recovery does not
/// merge them twice.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct MergeMarker {
    jid: U64,
    /// The sequence number of that journal's newest header at the time of the merge.
    sequence: U64,
}

impl MergeMarker {
    fn new(node: &NodeFiles, last: &LogHeader) -> Self {
        Self { jid: U64::new(node.journal.jid.into()), sequence: last.sequence }
    }
}

fn sum(one: &StatfsChange, other: &StatfsChange) -> StatfsChange {
    let add = |one: I64, other: I64| I64::new(one.get().wrapping_add(other.get()));
    StatfsChange {
        total: add(one.total, other.total),
        free: add(one.free, other.free),
        dinodes: add(one.dinodes, other.dinodes),
    }
}

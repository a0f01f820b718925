//! Mounting: the superblock, the file system's own files, the journals of nodes that died.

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

use crate::cluster::{Held, LockMode, LockName, Locks};
use crate::commit::DataOnTheWay;
use crate::file_system::FileSystem;
use crate::glock::Glocks;
use crate::journal::{Journal, Unusable};
use crate::log::Log;
use crate::quota::QuotaMode;
use crate::redo::Redo;
use crate::stop::{At, Attempt, Error, Stop};
use crate::transaction::{Core, Files, Transaction};
use crate::tree::Extent;

/// How a file system is mounted.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Options {
    /// Nothing is written, unless a journal is to be replayed, and until `set_read_only` says otherwise.
    pub read_only: bool,
    /// Nothing is written at all (`spectator`); journals have to be clean.
    pub spectator: bool,
    /// Nobody else has it mounted, although it was made for a cluster (`lockproto=lock_nolock`).
    pub is_alone: bool,
    /// Which journal is this node's.
    pub jid: u32,
    /// `quota=`.
    pub quota: QuotaMode,
    /// The disk is told which blocks are freed.
    pub discard: bool,
    /// Metadata kept in memory at most, in bytes; what is not written yet comes on top.
    pub memory_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            read_only: false,
            spectator: false,
            is_alone: false,
            jid: 0,
            quota: QuotaMode::Off,
            discard: false,
            memory_bytes: 256 << 20,
        }
    }
}

/// Why a file system cannot be mounted. Nothing was written, except journals that were replayed before.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// There is none, or one of an unknown format.
    #[error("no GFS2 that can be used: {0}")]
    NotGfs2(Malformed),
    /// The device ends before the file system does.
    #[error("the device has {has} blocks, the file system reaches to {needs}")]
    TooShort {
        /// Blocks of the device.
        has: u64,
        /// Blocks of the file system.
        needs: u64,
    },
    /// Other nodes may have it mounted.
    #[error(
        "it was made for a cluster ({0}): `-o lockproto=lock_nolock` mounts it as long as no other node has it mounted"
    )]
    Cluster(String),
    /// What needs one node at a time.
    #[error("`{0}` is not possible where several nodes have it mounted")]
    Alone(&'static str),
    /// A write of one block would also rewrite its neighbours, which other nodes may have locked.
    #[error(
        "its block size ({block_bytes}) is smaller than the device's logical sector size ({sector_bytes}), which is unsupported \
         where several nodes mount it: make it anew with `mkfs.gfs2 -b {sector_bytes}`, or copy it to a device with smaller sectors"
    )]
    BlockSize {
        /// Of the file system.
        block_bytes: u64,
        /// Of the device.
        sector_bytes: u64,
    },
    /// Nobody else can have it mounted then.
    #[error("another node has it mounted with lock_nolock, for itself alone")]
    Exclusive,
    /// The cluster's lock manager has given up.
    #[error("the cluster's lock manager: {0}")]
    Locks(Errno),
    /// No such journal.
    #[error("there is no journal {jid}, only 0 to {last}: gfs2_jadd(8) adds some")]
    NoJournal {
        /// The one asked for.
        jid: u32,
        /// The last one there is.
        last: u32,
    },
    /// A journal is to be replayed, and nothing may be written.
    #[error(
        "journal {0} is to be replayed: mount it once where that may be written, and without `spectator`"
    )]
    Dirty(u32),
    /// A journal makes no sense.
    #[error("{0}; fsck.gfs2 can repair it")]
    Journal(String),
    /// One of the file system's own files is missing or makes no sense.
    #[error(transparent)]
    Damaged(#[from] Error),
    /// The disk failed.
    #[error("{0}: {1}")]
    Disk(PathBuf, std::io::Error),
}

impl From<Unusable> for OpenError {
    fn from(why: Unusable) -> Self {
        Self::Journal(why.to_string())
    }
}

/// Looks at a directory that another node may be writing to, and the time between two of them.
const LOOKS_MAX: u32 = 100;
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// One node's part of the file system's own files.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    journal: Journal,
    statfs_change: u64,
    quota_change: u64,
}

impl Transaction<'_> {
    pub fn own_file(&mut self, dir: u64, name: &str) -> Attempt<u64> {
        let missing = || Stop::damaged(dir, Malformed::new("system directory", "name", "missing", name));
        Ok(self.find_name(dir, name.as_bytes())?.ok_or_else(missing)?.inum.addr.get())
    }

    pub fn extents(&mut self, ino: u64) -> Attempt<(u64, Vec<Extent>)> {
        let block = self.dinode(ino)?;
        let size = Dinode::of(&block).at(ino)?.size.get();
        let (blocks, mut at, mut extents) = (size >> self.core.geometry.block.shift(), 0, Vec::new());
        while at < blocks {
            let extent = self.map(ino, at, blocks - at)?;
            at += extent.blocks;
            extents.push(extent);
        }
        Ok((size, extents))
    }

    fn stuffed<T: FromBytes>(&mut self, ino: u64) -> Attempt<T> {
        let block = self.dinode(ino)?;
        let short = |_| Malformed::new("system file", "length", block.len(), DINODE_BYTES + size_of::<T>());
        T::read_from_prefix(&block[DINODE_BYTES..]).map(|(value, _)| value).map_err(short).at(ino)
    }
}

/// The name that the locks of a file system have in its cluster: `CLUSTER:NAME`. None if one node at a time mounts it.
///
/// # Errors
/// Where there is no GFS2.
pub fn lock_table(device: &dyn Device) -> Result<Option<String>, OpenError> {
    let superblock = read_superblock(device)?;
    Ok((superblock.lock_proto() != "lock_nolock").then(|| superblock.lock_table()))
}

/// Checks that a node can write one block alone on a device with this logical sector size (`init_sb`).
///
/// # Errors
/// If it cannot, or there is no GFS2.
pub fn check_sector_size(device: &dyn Device, sector_bytes: u64) -> Result<(), OpenError> {
    let block_bytes = read_superblock(device)?.block().bytes() as u64;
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
            turn: Mutex::new(0),
            data: DataOnTheWay::default(),
            glocks: Glocks::default(),
            withdrawn: OnceLock::new(),
            locks: None,
            locks_changed: Condvar::new(),
            listener: OnceLock::new(),
            recovery: Mutex::default(),
            thawed: Condvar::new(),
            due: Condvar::new(),
            has_writer: AtomicBool::new(false),
            flushes: AtomicU64::new(0),
            discards: AtomicBool::new(false),
        }
    }

    /// Mounts the file system on a device, and replays the journals of nodes that died.
    ///
    /// # Errors
    /// See `OpenError`.
    pub fn open(device: Box<dyn Device>, options: &Options) -> Result<Self, OpenError> {
        Self::open_with_redo(device, options, None).map(|(file_system, _)| file_system)
    }

    /// The same, with memory for what a successor of this process does again. If it is what a process that died has left, this
    /// process goes on where that one was: gives the requests (`for_request`) that are done, as far as they may be asked again.
    ///
    /// # Errors
    /// See `OpenError`.
    pub fn open_with_redo(
        device: Box<dyn Device>,
        options: &Options,
        redo: Option<Redo>,
    ) -> Result<(Self, FxHashSet<u64>), OpenError> {
        Self::open_as(device, options, redo, None)
    }

    /// Mounts it beside other nodes, which all use the same lock manager.
    ///
    /// # Errors
    /// See `OpenError`.
    pub fn open_shared(
        device: Box<dyn Device>,
        options: &Options,
        locks: Arc<dyn Locks>,
    ) -> Result<Self, OpenError> {
        Self::open_as(device, options, None, Some(locks)).map(|(file_system, _)| file_system)
    }

    fn open_as(
        device: Box<dyn Device>,
        options: &Options,
        mut redo: Option<Redo>,
        locks: Option<Arc<dyn Locks>>,
    ) -> Result<(Self, FxHashSet<u64>), OpenError> {
        let superblock = read_superblock(&*device)?;
        if superblock.lock_proto() != "lock_nolock" && !options.is_alone && locks.is_none() {
            return Err(OpenError::Cluster(superblock.lock_table()));
        }
        let geometry = Geometry::new(superblock.block());
        let mut file_system = Self::new(device.into(), geometry.clone(), options.memory_bytes);
        let master = superblock.master_dir.addr.get();
        if let Some(locks) = &locks {
            if !locks.set(LockName::LIVE, Some(LockMode::Shared), false).map_err(OpenError::Locks)? {
                return Err(OpenError::Exclusive);
            }
            // Where it is frozen, this waits.
            locks.set(LockName::FREEZE, Some(LockMode::Shared), true).map_err(OpenError::Locks)?;
            // Nobody else mounts it or looks after journals meanwhile.
            locks.set(LockName::MOUNT, Some(LockMode::Exclusive), true).map_err(OpenError::Locks)?;
        }
        let nodes = file_system.nodes_of_now(master, locks.is_some())?;
        let jid = locks.as_ref().map_or(options.jid, |locks| locks.journal());
        let own = nodes
            .get(jid as usize)
            .ok_or(OpenError::NoJournal { jid, last: nodes.len().saturating_sub(1) as u32 })?;
        if let Some(locks) = &locks {
            locks.set(LockName::journal(jid), Some(LockMode::Exclusive), true).map_err(OpenError::Locks)?;
        }
        let statfs = file_system.run(|tx| tx.own_file(master, "statfs"))?;
        if let Some(locks) = &locks {
            // As `recover_others` does.
            let totals = LockName::inode(statfs);
            locks.set(totals, Some(LockMode::Exclusive), true).map_err(OpenError::Locks)?;
        }
        let mut own_header = own.journal.last_header(&*file_system.device)?;
        let records = redo.as_ref().map_or(Ok(Vec::new()), |redo| redo.records(own_header.sequence.get()));
        let records = records.map_err(Error::from)?;
        let done = redo.as_mut().map_or(Ok(FxHashSet::default()), |redo| redo.take_over(&records));
        let done = done.map_err(Error::from)?;
        let mut dirty = Vec::new();
        for node in &nodes {
            let (is_own, name) = (node.journal.jid == jid, LockName::journal(node.journal.jid));
            let others = locks.as_ref().filter(|_| !is_own);
            let is_unused =
                others.map_or(Ok(true), |locks| locks.set(name, Some(LockMode::Exclusive), false));
            if !is_unused.map_err(OpenError::Locks)? {
                continue;
            }
            let last = file_system.replay(node, options.spectator)?;
            // With records its own journal goes on: as long as there is no new header, they fit to this one.
            if last.flags.get() & UNMOUNT == 0 && (!is_own || records.is_empty()) {
                dirty.push((node, node.journal.mark_replayed(&*file_system.device, &last)?));
            } else if let Some(locks) = others {
                locks.set(name, None, true).map_err(OpenError::Locks)?;
            }
        }
        for (node, last) in file_system.in_their_order(dirty, statfs)? {
            let clean = file_system.put_in_order(node, statfs, &last)?;
            if node.journal.jid == jid {
                own_header = clean;
            } else if let Some(locks) = &locks {
                locks.set(LockName::journal(node.journal.jid), None, true).map_err(OpenError::Locks)?;
            }
        }
        if let Some(locks) = &locks {
            locks.set(LockName::inode(statfs), None, true).map_err(OpenError::Locks)?;
        }
        // What was in memory is older than what was replayed.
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
                // As its records have it, should this process die, too.
                file_system.commit()?;
            }
            file_system.run(|tx| tx.repeat(&record.steps))?;
        }
        file_system.read_totals(master, own)?;
        if let Some(locks) = locks {
            file_system.join(locks, own, master)?;
        }
        let mut core = file_system.core()?;
        core.quotas.journals = nodes.len() as i64;
        if file_system.locks.is_some() {
            core.groups.share(jid, nodes.len());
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
        if let Some(locks) = &file_system.locks {
            locks.set(LockName::MOUNT, None, true).map_err(OpenError::Locks)?;
        }
        // Whoever changes the groups may wait for somebody who needs that lock.
        file_system.learn_groups(master)?;
        if file_system.core()?.is_writable() {
            file_system.sync_statfs()?;
        }
        Ok((file_system, done))
    }

    /// From now on operations know which resource groups there are.
    fn learn_groups(&self, master: u64) -> Result<(), OpenError> {
        let file = self.run(|tx| tx.own_file(master, "rindex"))?;
        self.core()?.files.rindex = file;
        let needs = self.run(|tx| Ok(tx.core.groups.end()))?;
        let has = self.device.size_bytes() >> self.geometry.block.shift();
        if needs > has { Err(OpenError::TooShort { has, needs }) } else { Ok(()) }
    }

    /// All journals, and what belongs to them, as the disk has them now: no lock is waited for, as others may wait for this. Another node may be
    /// adding some; one that is in use is on the disk.
    fn nodes_of_now(&self, master: u64, is_shared: bool) -> Result<Vec<Node>, OpenError> {
        let mut looks_left = if is_shared { LOOKS_MAX } else { 1 };
        loop {
            looks_left -= 1;
            let nodes = Self::new(Arc::clone(&self.device), self.geometry.clone(), 0).nodes(master);
            if nodes.is_ok() || looks_left == 0 {
                return nodes;
            }
            std::thread::sleep(LOOK_AGAIN);
        }
    }

    fn nodes(&self, master: u64) -> Result<Vec<Node>, OpenError> {
        let (index, per_node) =
            self.run(|tx| Ok((tx.own_file(master, "jindex")?, tx.own_file(master, "per_node")?)))?;
        let names = self.list(index, 0, usize::MAX)?;
        let mut nodes = Vec::new();
        for jid in 0_u32.. {
            let name = format!("journal{jid}");
            let Some(entry) = names.iter().find(|entry| entry.name == name.as_bytes()) else { break };
            let (bytes, extents) = self.run(|tx| tx.extents(entry.ino))?;
            let journal = Journal::new(jid, entry.ino, bytes, self.geometry.block, &extents)?;
            let files = self.run(|tx| {
                let mut find = |name: &str| tx.find_name(per_node, format!("{name}{jid}").as_bytes());
                Ok(find("statfs_change")?.zip(find("quota_change")?))
            })?;
            // Whoever was adding it lost its power: nobody has used it yet.
            let Some(files) = files else { break };
            let (statfs_change, quota_change) = (files.0.inum.addr.get(), files.1.inum.addr.get());
            nodes.push(Node { journal, statfs_change, quota_change });
        }
        Ok(nodes)
    }

    /// From now on a block is in memory only with the lock that covers it.
    fn join(&mut self, locks: Arc<dyn Locks>, own: &Node, master: u64) -> Result<(), OpenError> {
        let mut held = Held::default();
        for file in [own.statfs_change, own.quota_change] {
            held.own(LockName::inode(file));
        }
        held.share(LockName::FREEZE);
        let mut core = self.core()?;
        core.cache.forget_all();
        core.held = Some(held);
        drop(core);
        self.locks = Some(locks);
        self.read_totals(master, own)
    }

    /// Looks after the journals of nodes that are gone: to be called when one is lost, and before anything is done that needs a lock which it
    /// may have had. Afterwards there may be more for `next_nameless`.
    ///
    /// # Errors
    /// If the file system withdraws, or had.
    pub fn recover_others(&self) -> Result<(), Error> {
        let Some(locks) = &self.locks else { return Ok(()) };
        let gone = |errno| self.without_locks(errno);
        let _turn = self.recovery.lock().unwrap_or_else(PoisonError::into_inner);
        locks.set(LockName::MOUNT, Some(LockMode::Exclusive), true).map_err(gone)?;
        let own = self.journal.as_ref().map(|journal| journal.jid);
        let files = self.core()?.files;
        // Taken before the journals are looked at: whoever had the totals and was lost has left one that is replayed here, and what others lose later
        // does not concern them. And until then nobody here uses what he would find on the disk.
        let totals = self.seize(LockName::inode(files.statfs))?;
        // One that was lost may have used a journal that is newer than this mount.
        let nodes = self.nodes_of_now(files.master, true).map_err(|why| self.withdraw(why.to_string()))?;
        let mut dirty = Vec::new();
        for node in nodes.iter().filter(|node| Some(node.journal.jid) != own) {
            let name = LockName::journal(node.journal.jid);
            if locks.set(name, Some(LockMode::Exclusive), false).map_err(gone)? {
                let last = self.replay(node, false).map_err(|why| self.withdraw(why.to_string()))?;
                if last.flags.get() & UNMOUNT == 0 {
                    let last = node.journal.mark_replayed(&*self.device, &last);
                    dirty.push((node, last.map_err(|why| self.withdraw(why.to_string()))?));
                } else {
                    locks.set(name, None, true).map_err(gone)?;
                }
            }
        }
        let has_replayed = !dirty.is_empty();
        if has_replayed {
            self.empty_journal()?;
        }
        for (node, last) in self.in_their_order(dirty, files.statfs)? {
            let done = self.put_in_order(node, files.statfs, &last);
            done.map_err(|why| self.withdraw(why.to_string()))?;
            locks.set(LockName::journal(node.journal.jid), None, true).map_err(gone)?;
        }
        let mut core = self.core()?;
        // Otherwise the block may have changes of this node that are not on the disk yet.
        if has_replayed {
            core.cache.remove(files.statfs);
        }
        core.groups.sweep_again();
        drop(core);
        drop(totals);
        locks.set(LockName::MOUNT, None, true).map(drop).map_err(gone)
    }

    /// Replays a journal if its node did not unmount. Gives its last header.
    fn replay(&self, node: &Node, is_spectator: bool) -> Result<LogHeader, OpenError> {
        let last = node.journal.last_header(&*self.device)?;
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

    /// What a journal's node had changed of the totals goes to everybody's record on the disk, and the journal is clean. This node has these totals alone,
    /// and all journals are replayed: that record may be in another one. Gives the new last header.
    fn put_in_order(&self, node: &Node, statfs: u64, last: &LogHeader) -> Result<LogHeader, OpenError> {
        self.recover_totals(node, statfs, last).map_err(Error::from)?;
        Ok(node.journal.mark_clean(&*self.device, last)?)
    }

    fn recover_totals(&self, node: &Node, statfs: u64, last: &LogHeader) -> io::Result<()> {
        let (before, this) = (self.recorded(statfs)?, Added::by(node, last));
        if before.last != this {
            let after = Recorded { totals: sum(&before.totals, &last.statfs), last: this };
            self.device.write_at(after.as_bytes(), self.content_offset(statfs))?;
        }
        self.device.write_at(StatfsChange::default().as_bytes(), self.content_offset(node.statfs_change))?;
        // Before the journal says that there is nothing to add.
        self.device.flush()
    }

    /// First the journal whose changes were added last: then that may be forgotten.
    fn in_their_order<'n>(
        &self,
        mut dirty: Vec<(&'n Node, LogHeader)>,
        statfs: u64,
    ) -> Result<Vec<(&'n Node, LogHeader)>, Error> {
        let latest = self.recorded(statfs)?.last;
        dirty.sort_by_key(|(node, last)| Added::by(node, last) != latest);
        Ok(dirty)
    }

    fn recorded(&self, statfs: u64) -> io::Result<Recorded> {
        let mut recorded = Recorded::default();
        self.device.read_at(recorded.as_mut_bytes(), self.content_offset(statfs))?;
        Ok(recorded)
    }

    /// Where the content of a small file is.
    fn content_offset(&self, ino: u64) -> u64 {
        (ino << self.geometry.block.shift()) + DINODE_BYTES as u64
    }

    fn read_totals(&self, master: u64, own: &Node) -> Result<(), OpenError> {
        let (files, master_totals, local) = self.run(|tx| {
            let files = Files {
                master,
                rindex: 0,
                statfs: tx.own_file(master, "statfs")?,
                quota: tx.own_file(master, "quota")?,
                statfs_change: own.statfs_change,
                quota_change: own.quota_change,
            };
            Ok((
                files,
                tx.stuffed::<StatfsChange>(files.statfs)?,
                tx.stuffed::<StatfsChange>(own.statfs_change)?,
            ))
        })?;
        let mut core = self.core()?;
        core.files = files;
        (core.statfs.master, core.statfs.local, core.statfs.recorded) = (master_totals, local, local);
        core.cache.pin(own.statfs_change);
        Ok(())
    }

    /// What this node has changed of the totals goes to everybody's record, and what the file system has grown by.
    pub(crate) fn sync_statfs(&self) -> Result<(), Error> {
        self.run(|tx| {
            let master = tx.core.files.statfs;
            // Another node may have changed it since.
            let before = tx.stuffed::<StatfsChange>(master)?;
            let mut total = sum(&before, &tx.core.statfs.local);
            // As `adjust_fs_space` has it: whoever has added groups may not have come to that.
            let new = tx.core.groups.blocks() - total.total.get();
            if new > 0 {
                total =
                    sum(&total, &StatfsChange { total: new.into(), free: new.into(), dinodes: I64::ZERO });
            }
            if total == before {
                (tx.core.statfs.master, tx.core.statfs.local) = (total, StatfsChange::default());
                return Ok(());
            }
            let (_, content) = tx.change_dinode(master)?;
            content[..size_of::<StatfsChange>()].copy_from_slice(total.as_bytes());
            (tx.core.statfs.master, tx.core.statfs.local) = (total, StatfsChange::default());
            Ok(())
        })
    }
}

/// Everybody's totals as the file `statfs` has them, and after its end what was added last.
#[derive(Clone, Copy, Debug, Default, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct Recorded {
    totals: StatfsChange,
    last: Added,
}

/// What a node that is gone had changed: whoever dies before its journal is clean has successors, and they do not add it again.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct Added {
    jid: U64,
    /// Of the journal's last header.
    sequence: U64,
}

impl Added {
    fn by(node: &Node, last: &LogHeader) -> Self {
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

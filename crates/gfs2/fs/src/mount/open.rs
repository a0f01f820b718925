//! Mounting: takes the mount locks, recovers dirty journals, and reapplies a previous daemon's redo log.

use std::sync::Arc;

use block::Device;
use gfs2_format::Geometry;
use gfs2_format::log::UNMOUNT;
use rustc_hash::FxHashSet;

use super::error::OpenError;
use super::options::Options;
use super::superblock::read_superblock;
use super::system_files::NodeFiles;
use crate::error::Error;
use crate::file_system::FileSystem;
use crate::glock::cluster::{Cluster, LockModule};
use crate::glock::name::{LockMode, LockName};
use crate::glock::table::GlockTable;
use crate::journal::log::Log;
use crate::journal::writer::JournalWriter;
use crate::redo::RedoLog;
use crate::transaction::gate::Closure;

impl FileSystem {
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
        let mut file_system = Self::new(device.into(), geometry, options.memory_bytes);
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
        file_system.core()?.reset();
        if !options.spectator {
            let log = Log::new(own.journal.clone(), own_header.block.get(), own_header.sequence.get());
            file_system.core()?.start_log(log);
            file_system.journal_writer = JournalWriter::new(own.journal.clone());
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
        core.quotas.set_journal_count(nodes.len());
        if file_system.is_shared() {
            core.rgrps.set_node_share(jid, nodes.len());
        }
        if let Some(last) = records.last() {
            core.statfs.restore(last.statfs);
        }
        core.root = superblock.root_dir.addr.get();
        drop(core);
        file_system.set_discards(options.discard);
        file_system.set_quota_mode(options.quota)?;
        if let Some(mut redo) = redo.filter(|_| !options.spectator) {
            if !records.is_empty() {
                file_system.commit()?;
            }
            redo.clear().map_err(Error::from)?;
            file_system.core()?.start_redo(redo).map_err(Error::from)?;
        }
        if options.read_only {
            file_system.core()?.gate.close(Closure::ReadOnly);
        }
        if let Some(locks) = file_system.cluster.lock_module() {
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

    /// Switches to cluster locking: from here on, a block is cached only under its glock.
    fn enable_glocks(
        &mut self,
        locks: Arc<dyn LockModule>,
        own: &NodeFiles,
        master: u64,
    ) -> Result<(), OpenError> {
        self.core()?.enable_glocks(GlockTable::new([own.statfs_change, own.quota_change]));
        self.cluster = Cluster::new(locks);
        self.load_statfs(master, own)
    }
}

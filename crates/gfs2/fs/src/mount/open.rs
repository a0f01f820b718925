//! Mounting on a single node: recovers dirty journals, and reapplies a previous daemon's redo log.

use block::Device;
use gfs2_format::log::{LogHeader, UNMOUNT};
use gfs2_format::{Geometry, Superblock};
use rustc_hash::FxHashSet;

use super::error::OpenError;
use super::options::Options;
use super::superblock::read_superblock;
use super::system_files::{NodeFiles, SystemFiles};
use crate::error::Error;
use crate::file_system::FileSystem;
use crate::journal::log::Log;
use crate::redo::{Record, RedoLog};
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
        mut redo: Option<RedoLog>,
    ) -> Result<(Self, FxHashSet<u64>), OpenError> {
        let superblock = read_superblock(&*device)?;
        if superblock.lock_proto() != "lock_nolock" && !options.is_nolock {
            return Err(OpenError::NeedsCluster(superblock.lock_table()));
        }
        let fs = Self::new(device.into(), Geometry::new(superblock.block_size()), options.memory_bytes);
        let files = fs.read_system_files(superblock.master_dir.addr.get())?;
        let own = files.node(options.jid)?;
        let mut head = own.journal.find_head(&*fs.device)?;
        let (records, done) = take_over(redo.as_mut(), &head)?;
        let mut dirty: Vec<(NodeFiles, LogHeader)> = Vec::new();
        for node in &files.nodes {
            let last = fs.replay(node, options.spectator)?;
            // With redo records, this node's journal gets no new header, because the records refer to its
            // current sequence number.
            if last.flags.get() & UNMOUNT == 0 && (node.journal.jid != options.jid || records.is_empty()) {
                dirty.push((node.clone(), node.journal.mark_replayed(&*fs.device, &last)?));
            }
        }
        fs.sort_for_recovery(&mut dirty, files.statfs)?;
        for (node, last) in dirty {
            let clean = fs.finish_recovery(&node, files.statfs, &last)?;
            if node.journal.jid == options.jid {
                head = clean;
            }
        }
        if !options.spectator {
            fs.start_journal(own, &head)?;
        }
        fs.apply_redo_records(&records, &files, own)?;
        fs.start_redo(redo.filter(|_| !options.spectator))?;
        fs.finish_open(&superblock, &files, options)?;
        fs.check_size()?;
        Ok((fs, done))
    }

    /// Makes the file system writable, through the journal `own` whose newest log header is `head`.
    pub(super) fn start_journal(&self, own: &NodeFiles, head: &LogHeader) -> Result<(), Error> {
        self.journal_writer.assign(own.journal.clone());
        self.core()?.start_log(Log::new(own.journal.clone(), head));
        Ok(())
    }

    /// Reapplies and commits `records`, and loads the statfs counters that result.
    pub(super) fn apply_redo_records(
        &self,
        records: &[Record],
        files: &SystemFiles,
        own: &NodeFiles,
    ) -> Result<(), Error> {
        // Commit the original transactions, so that the records stay valid if this process dies too.
        for transaction in records.chunk_by(|one, next| one.sequence == next.sequence) {
            self.core()?.is_replaying = true;
            transaction.iter().try_for_each(|record| self.run(|tx| tx.apply_redo(&record.steps)))?;
            self.load_statfs(files, own)?;
            self.core()?.statfs.restore(transaction[transaction.len() - 1].statfs);
            self.commit()?;
            self.core()?.is_replaying = false;
        }
        if records.is_empty() { self.load_statfs(files, own) } else { Ok(()) }
    }

    /// Starts recording new operations in `redo`, whose records must be committed.
    pub(super) fn start_redo(&self, redo: Option<RedoLog>) -> Result<(), Error> {
        let Some(mut redo) = redo else { return Ok(()) };
        redo.clear()?;
        Ok(self.core()?.start_redo(redo)?)
    }

    /// Applies the options. Takes no glock.
    pub(super) fn finish_open(
        &self,
        superblock: &Superblock,
        files: &SystemFiles,
        options: &Options,
    ) -> Result<(), OpenError> {
        let mut core = self.core()?;
        core.quotas.set_journal_count(files.nodes.len());
        core.root = superblock.root_dir.addr.get();
        core.is_device_uncached = options.is_device_uncached;
        if options.read_only {
            core.gate.close(Closure::ReadOnly);
        }
        drop(core);
        self.set_discards(options.discard);
        self.set_quota_mode(options.quota)?;
        self.core()?.system_inodes.rindex = files.rindex;
        Ok(())
    }

    /// Checks that the file system fits on the device, and brings the statfs counters up to date.
    pub(super) fn check_size(&self) -> Result<(), OpenError> {
        let needs = self.run(|tx| Ok(tx.core.rgrps.end()))?;
        // Another node may have grown the file system since the device was opened.
        let has = self.device.measure().map_err(Error::from)? >> self.geometry.block.shift();
        if needs > has { Err(OpenError::TooShort { has, needs }) } else { Ok(self.sync_statfs()?) }
    }
}

/// Returns the uncommitted records in the redo log of a journal with the newest header `head`, and the IDs of the
/// requests that previous processes completed.
pub(super) fn take_over(
    redo: Option<&mut RedoLog>,
    head: &LogHeader,
) -> Result<(Vec<Record>, FxHashSet<u64>), Error> {
    let Some(redo) = redo else { return Ok(Default::default()) };
    let records = redo.records(head.sequence.get())?;
    let done = redo.take_over(&records)?;
    Ok((records, done))
}

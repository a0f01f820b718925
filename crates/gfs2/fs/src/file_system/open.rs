//! Mounting on a single node: recovers dirty journals, and reapplies a previous daemon's redo log.

use std::sync::Weak;

use block::Device;
use gfs2_format::log::{LogHeader, UNMOUNT};
use gfs2_format::quota::StatfsChange;
use gfs2_format::{Geometry, Superblock};
use rustc_hash::FxHashSet;

use super::FileSystem;
use crate::error::Error;
use crate::journal::log::Log;
use crate::journal::recovery::JournalReplay;
use crate::mount::error::OpenError;
use crate::mount::options::Options;
use crate::mount::superblock::read_superblock;
use crate::mount::system_files::{NodeFiles, SystemFiles, read_system_files};
use crate::redo::{Record, RedoLog};
use crate::state::MountState;
use crate::statfs::counters::Statfs;
use crate::statfs::sync::sync_statfs;
use crate::transaction::gate::Closure;
use crate::transaction::state::SystemInodes;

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
    /// `RequestContext::id`) that completed but may be resent.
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
        let state = MountState::new(
            device.into(),
            Geometry::new(superblock.block_size()),
            options.memory_bytes,
            None,
        );
        let fs = Self::new(state, Weak::new(), options.spectator);
        let steps = JournalReplay::new(&fs.state);
        let files = read_system_files(&fs.state, superblock.master_dir.addr.get())?;
        let own = files.node(options.jid)?;
        let mut head = own.journal.find_head(&*fs.state.device)?;
        let (records, done) = take_over(redo.as_mut(), &head)?;
        let mut dirty: Vec<(NodeFiles, LogHeader)> = Vec::new();
        for node in &files.nodes {
            let last = steps.replay(node, options.spectator)?;
            // With redo records, this node's journal gets no new header, because the records refer to its
            // current sequence number.
            if last.flags.get() & UNMOUNT == 0 && (node.journal.jid != options.jid || records.is_empty()) {
                dirty.push((node.clone(), node.journal.mark_replayed(&*fs.state.device, &last)?));
            }
        }
        steps.sort_for_recovery(&mut dirty, files.statfs)?;
        for (node, last) in dirty {
            let clean = steps.finish_recovery(&node, files.statfs, &last)?;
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
        self.journal.assign(own.journal.clone());
        self.state.core()?.start_log(Log::new(own.journal.clone(), head));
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
            self.state.core()?.is_replaying = true;
            transaction.iter().try_for_each(|record| self.runner().run(|tx| tx.apply_redo(&record.steps)))?;
            self.load_statfs(files, own)?;
            self.state.core()?.statfs.restore(transaction[transaction.len() - 1].statfs);
            self.journal.sync()?;
            self.state.core()?.is_replaying = false;
        }
        if records.is_empty() { self.load_statfs(files, own) } else { Ok(()) }
    }

    /// Starts recording new operations in `redo`, whose records must be committed.
    pub(super) fn start_redo(&self, redo: Option<RedoLog>) -> Result<(), Error> {
        let Some(mut redo) = redo else { return Ok(()) };
        redo.clear()?;
        Ok(self.state.core()?.start_redo(redo)?)
    }

    /// Applies the options. Takes no glock.
    pub(super) fn finish_open(
        &self,
        superblock: &Superblock,
        files: &SystemFiles,
        options: &Options,
    ) -> Result<(), OpenError> {
        let mut core = self.state.core()?;
        core.quotas.set_journal_count(files.nodes.len());
        core.root = superblock.root_dir.addr.get();
        core.is_device_uncached = options.is_device_uncached;
        if options.read_only {
            core.gate.close(Closure::ReadOnly);
        }
        drop(core);
        self.journal.set_discards(options.discard);
        self.quotas().set_mode(options.quota)?;
        self.state.core()?.system_inodes.rindex = files.rindex;
        Ok(())
    }

    /// Checks that the file system fits on the device, and brings the statfs counters up to date.
    pub(super) fn check_size(&self) -> Result<(), OpenError> {
        let needs = self.runner().run(|tx| Ok(tx.core.rgrps.end()))?;
        // Another node may have grown the file system since the device was opened.
        let has = self.state.device.measure().map_err(Error::from)? >> self.state.geometry.block.shift();
        if needs > has {
            Err(OpenError::TooShort { has, needs })
        } else {
            Ok(sync_statfs(&self.runner(), &self.glocks)?)
        }
    }

    /// Adopts the addresses of this node's system files, and reads the statfs counters from them.
    pub(super) fn load_statfs(&self, files: &SystemFiles, own: &NodeFiles) -> Result<(), Error> {
        let SystemFiles { master, statfs, quota, .. } = *files;
        let NodeFiles { statfs_change, quota_change, .. } = *own;
        self.runner().run(|tx| {
            let counters = Statfs::new(
                tx.read_stuffed::<StatfsChange>(statfs)?,
                tx.read_stuffed::<StatfsChange>(statfs_change)?,
            );
            tx.core.load_system_files(
                SystemInodes { master, rindex: 0, statfs, quota, statfs_change, quota_change },
                counters,
            );
            Ok(())
        })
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

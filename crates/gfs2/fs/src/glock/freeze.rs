//! Cluster-wide freeze. Every node holds the freeze glock while it may write: it freezes itself before it
//! releases the glock, and thaws when it has reacquired it. The freezing node takes the glock exclusively.

use std::time::Duration;

use gfs2_format::log::FLUSH_FREEZE;
use rustix::io::Errno;
use threads::Instant;

use super::name::{LockMode, LockName};
use super::table::GlockTable;
use super::table::acquire::Exclusive;
use crate::error::Error;
use crate::file_system::FileSystem;
use crate::lock_dlm::LockDlm;
use crate::transaction::gate::Closure;
use crate::transaction::state::Core;

impl FileSystem {
    /// Takes the freeze glock shared for a mount, which waits while the file system is frozen. No freeze can
    /// begin until `release_freeze_glock`.
    pub(crate) fn hold_freeze_glock(&self, dlm: &LockDlm) -> Result<(), Error> {
        self.with_glocks(GlockTable::begin_freeze)?;
        self.relock_freeze_glock(dlm, LockMode::Shared)?;
        self.finish_freeze_glock(LockMode::Shared)
    }

    /// Freezes this node and then all others, until `release_freeze_glock`.
    ///
    /// # Errors
    /// EBUSY if the file system is frozen already; EROFS if it is read-only.
    pub(crate) fn freeze_cluster(&self, dlm: &LockDlm) -> Result<(), Error> {
        let Exclusive::Request(before) = self.with_glocks(GlockTable::begin_freeze)? else {
            return Err(Error::Refused(Errno::BUSY));
        };
        let epoch = dlm.recovered_epoch();
        if let Err(why) = self.merge_replayed_journals().and_then(|()| self.quiesce(Closure::Freeze)) {
            self.with_glocks(|glocks| glocks.finish_change(LockName::FREEZE, before))?;
            self.cluster.notify();
            return Err(why);
        }
        if before != Some(LockMode::Exclusive) {
            self.relock_freeze_glock(dlm, LockMode::Exclusive)?;
        }
        if dlm.has_kernel_peers() || epoch.is_none() || dlm.recovered_epoch() != epoch {
            // A node may have failed or withdrawn before it was frozen.
            self.wait_for_clean_journals(dlm)?;
        }
        self.finish_freeze_glock(LockMode::Exclusive)
    }

    /// Allows the freeze glock to be demoted, so that other nodes can thaw, or freeze this one.
    ///
    /// # Errors
    /// EINVAL if the mount is shared, and this node does not hold the glock.
    pub(crate) fn release_freeze_glock(&self, core: &mut Core) -> Result<(), Error> {
        if core.glocks.as_mut().is_some_and(|glocks| !glocks.release_freeze()) {
            return Err(Error::Refused(Errno::INVAL));
        }
        self.cluster.notify();
        Ok(())
    }

    /// Freezes this node at another node's request, and blocks until that node thaws the file system.
    pub(crate) fn follow_remote_freeze(&self) -> Result<(), Error> {
        let Some(dlm) = self.cluster.dlm() else { return Ok(()) };
        self.merge_replayed_journals()?;
        match self.quiesce(Closure::Freeze) {
            Err(Error::Refused(_)) => {
                // A read-only mount must not become writable during the freeze either.
                self.core()?.gate.close(Closure::Freeze);
                self.close_journal(FLUSH_FREEZE)?;
            }
            quiesced => quiesced?,
        }
        self.relock_freeze_glock(dlm, LockMode::Shared)?;
        let mut core = self.core()?;
        core.gate.lift(Closure::Freeze);
        self.resume_mappings(&mut core);
        core.glocks
            .iter_mut()
            .for_each(|glocks| glocks.finish_change(LockName::FREEZE, Some(LockMode::Shared)));
        drop(core);
        self.notify_gate_changed();
        self.cluster.notify();
        Ok(())
    }

    /// Releases the glock first: two nodes that both convert from shared to exclusive would deadlock.
    fn relock_freeze_glock(&self, dlm: &LockDlm, mode: LockMode) -> Result<(), Error> {
        let relocked = dlm.unlock(LockName::FREEZE).and_then(|()| dlm.lock(LockName::FREEZE, mode));
        relocked.map_err(|errno| self.lock_module_failed(errno))
    }

    fn finish_freeze_glock(&self, mode: LockMode) -> Result<(), Error> {
        self.with_glocks(|glocks| {
            glocks.finish_promote(LockName::FREEZE, mode, Some(mode), Instant::now(), Duration::ZERO)
        })
    }
}

//! What all parts of a mount share: the device, the lockspace, the mutex around the in-core state, and withdrawing.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use block::Device;
use gfs2_format::Geometry;
use rustix::io::Errno;
use threads::{Condvar, Mutex, MutexGuard};

use crate::error::Error;
use crate::lock_dlm::LockDlm;
use crate::redo::request::RequestSlots;
use crate::transaction::gate::WriteGate;
use crate::transaction::state::Core;

/// How often blocked threads check whether the file system has withdrawn.
pub(crate) const WITHDRAW_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Invariant: after corruption or a failed write, the file system withdraws. It never writes again, and `core` fails.
pub(crate) struct MountState {
    pub device: Arc<dyn Device>,
    pub geometry: Geometry,
    pub request_slots: RequestSlots,
    dlm: Option<Arc<LockDlm>>,
    core: Mutex<Core>,
    /// Used with the `core` mutex.
    gate_changed: Condvar,
    /// The reason why the file system first withdrew.
    withdrawn: OnceLock<String>,
}

impl MountState {
    /// Creates the state of a mount that can only read: it has no journal, no glocks and an empty cache.
    pub fn new(
        device: Arc<dyn Device>,
        geometry: Geometry,
        memory_bytes: u64,
        dlm: Option<Arc<LockDlm>>,
    ) -> Arc<Self> {
        let blocks_max = (memory_bytes >> geometry.block.shift()).max(1024) as usize;
        Arc::new(Self {
            device,
            core: Mutex::new(Core::new(geometry.clone(), blocks_max)),
            geometry,
            request_slots: RequestSlots::default(),
            dlm,
            gate_changed: Condvar::new(),
            withdrawn: OnceLock::new(),
        })
    }

    /// The lockspace, or `None` on a single-node mount.
    pub fn dlm(&self) -> Option<&LockDlm> {
        self.dlm.as_deref()
    }

    pub fn is_shared(&self) -> bool {
        self.dlm.is_some()
    }

    /// Whether nodes with the kernel's GFS2 may share the file system.
    pub fn has_kernel_peers(&self) -> bool {
        self.dlm().is_some_and(LockDlm::has_kernel_peers)
    }

    pub fn is_frozen(&self) -> bool {
        self.core().is_ok_and(|core| core.gate.is_frozen())
    }

    /// Locks the in-core state. Fails after a withdraw.
    pub fn core(&self) -> Result<MutexGuard<'_, Core>, Error> {
        self.check_not_withdrawn()?;
        Ok(self.core.lock())
    }

    /// Locks the in-core state even after a withdraw, for bookkeeping that must not fail.
    pub fn core_unchecked(&self) -> MutexGuard<'_, Core> {
        self.core.lock()
    }

    /// Blocks until `is_ready` holds for the write gate.
    pub fn wait_for_gate(&self, is_ready: impl Fn(&WriteGate) -> bool) -> Result<(), Error> {
        let mut core = self.core()?;
        while !is_ready(&core.gate) {
            core = self.gate_changed.wait_timeout(core, WITHDRAW_POLL_INTERVAL).0;
            self.check_not_withdrawn()?;
        }
        Ok(())
    }

    /// Wakes the threads in `wait_for_gate`.
    pub fn notify_gate_changed(&self) {
        self.gate_changed.notify_all();
    }

    /// The reason for the withdraw, if corruption or an I/O or lock failure has stopped the file system.
    pub fn withdrawn(&self) -> Option<&str> {
        self.withdrawn.get().map(String::as_str)
    }

    pub fn check_not_withdrawn(&self) -> Result<(), Error> {
        self.withdrawn.get().map_or(Ok(()), |why| Err(Error::Withdrawn(why.clone())))
    }

    /// Stops the file system permanently and returns the error to report. The disk stays as of the last
    /// commit, and the next mount replays the journal.
    #[cold]
    pub fn withdraw(&self, why: String) -> Error {
        if self.dlm().is_some_and(LockDlm::has_left) {
            // An unmount has cut off a background thread.
            return Error::Withdrawn(self.withdrawn.get().cloned().unwrap_or(why));
        }
        if self.withdrawn.set(why.clone()).is_ok() {
            tracing::error!(why, "GFS2 withdraws; unmount it and run fsck.gfs2");
        }
        Error::Withdrawn(self.withdrawn.get().cloned().unwrap_or(why))
    }

    /// Withdraws the file system because the lock manager failed, which invalidates all glocks.
    pub fn lock_module_failed(&self, errno: Errno) -> Error {
        self.withdraw(if errno == Errno::SHUTDOWN {
            "this node was evicted from the cluster and has lost its locks".to_owned()
        } else {
            format!("the cluster's lock manager failed: {errno}")
        })
    }
}

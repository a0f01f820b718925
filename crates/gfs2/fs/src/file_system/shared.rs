//! Mounting as one node of a cluster.

use std::sync::Arc;
use std::time::Duration;

use block::Device;
use gfs2_format::{Geometry, Superblock};

use super::FileSystem;
use crate::error::Error;
use crate::glock::name::{LockMode, LockName};
use crate::lock_dlm::LockDlm;
use crate::lock_dlm::control::Mounter;
use crate::lock_dlm::lease::LeasedDevice;
use crate::mount::error::OpenError;
use crate::mount::options::Options;
use crate::mount::superblock::read_superblock;
use crate::mount::system_files::{NodeFiles, read_system_files};
use crate::state::MountState;

/// How often a mount tries to take the live lock, and the pause in between.
const LIVE_LOCK_TRIES: u32 = 20;
const LIVE_LOCK_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A `lock_nolock` mount holds the live lock exclusively. So do `mkfs.gfs2` and a node that withdraws, but the latter
/// only for a moment.
fn take_live_lock(dlm: &LockDlm) -> Result<(), OpenError> {
    for _ in 0..LIVE_LOCK_TRIES {
        if dlm.try_lock(LockName::LIVE, LockMode::Shared)? {
            return Ok(());
        }
        threads::sleep(LIVE_LOCK_RETRY_DELAY);
    }
    Err(OpenError::MountedNolock)
}

impl FileSystem {
    /// Mounts the file system as a member of the lockspace `dlm`, once the journals of failed nodes are
    /// recovered. Starts the threads for demotions and recovery, which run until `close`.
    ///
    /// # Errors
    /// If the device, the file system, the options or the lock manager do not allow the mount. The node has then
    /// left the lockspace.
    pub fn open_shared(
        device: Box<dyn Device>,
        options: &Options,
        dlm: Arc<LockDlm>,
    ) -> Result<Arc<Self>, OpenError> {
        let superblock = read_superblock(&*device).inspect_err(|_| dlm.leave(false))?;
        let fs = Self::new_shared(device, &superblock, options, &dlm);
        fs.mount_shared(&superblock, options, &dlm).inspect_err(|_| fs.recovery.leave_for_recovery(&dlm))?;
        Ok(fs)
    }

    fn mount_shared(
        &self,
        superblock: &Superblock,
        options: &Options,
        dlm: &Arc<LockDlm>,
    ) -> Result<(), OpenError> {
        take_live_lock(dlm)?;
        let master = superblock.master_dir.addr.get();
        let statfs = read_system_files(&self.state, master)?.statfs;
        let mut core = self.state.core()?;
        core.system_inodes.master = master;
        core.system_inodes.statfs = statfs;
        core.enable_glocks();
        drop(core);
        self.start_glock_threads(dlm);
        if dlm.has_kernel_peers() {
            self.recover_beside_kernel_nodes(dlm, master, options.spectator)?;
        } else {
            self.glocks.hold_freeze_glock(dlm)?;
            self.recovery.recover_under_mount_lock(dlm, &dlm.next_recovery()?, true)?;
            self.start_recovery_thread(dlm);
        }
        let files = read_system_files(&self.state, master)?;
        let own = files.node(dlm.journal_id())?;
        self.pin_own_files(own)?;
        self.load_statfs(&files, own)?;
        if !options.spectator {
            let head = own.journal.find_head(&*self.state.device)?;
            dlm.require_fencing()?;
            self.start_journal(own, &head)?;
        }
        self.state.core()?.rgrps.set_node_share(dlm.journal_id(), files.nodes.len());
        self.finish_open(superblock, &files, options)?;
        self.check_size()?;
        Ok(self.glocks.release_freeze_glock(&mut *self.state.core()?)?)
    }

    pub(super) fn new_shared(
        device: Box<dyn Device>,
        superblock: &Superblock,
        options: &Options,
        dlm: &Arc<LockDlm>,
    ) -> Arc<Self> {
        let device = Arc::new(LeasedDevice::new(device, Arc::clone(dlm)));
        let geometry = Geometry::new(superblock.block_size());
        let state = MountState::new(device, geometry, options.memory_bytes, Some(Arc::clone(dlm)));
        Arc::new_cyclic(|own| Self::new(state, own.clone(), options.spectator))
    }

    /// Starts the threads that answer other nodes' requests. They end with the connection to the lock manager.
    pub(super) fn start_glock_threads(&self, dlm: &Arc<LockDlm>) {
        let for_basts = Arc::clone(dlm);
        let for_demotions = Arc::clone(dlm);
        self.background.spawn("gfs2-bast", move |fs| Err(fs.demoter().receive_callbacks(&for_basts)));
        self.background.spawn("gfs2-demote", move |fs| {
            let ended = fs.demoter().run(&for_demotions);
            fs.recovery.leave_for_recovery(&for_demotions);
            ended
        });
    }

    pub(super) fn start_recovery_thread(&self, dlm: &Arc<LockDlm>) {
        let dlm = Arc::clone(dlm);
        self.background.spawn("gfs2-control", move |fs| fs.recovery.run(&dlm));
    }

    pub(super) fn pin_own_files(&self, own: &NodeFiles) -> Result<(), Error> {
        [own.statfs_change, own.quota_change]
            .into_iter()
            .try_for_each(|ino| self.runner().glocks().pin_inode(ino))
    }

    /// Takes the freeze glock and this node's journal, after all journals are recovered.
    fn recover_beside_kernel_nodes(
        &self,
        dlm: &Arc<LockDlm>,
        master: u64,
        is_spectator: bool,
    ) -> Result<(), OpenError> {
        let mounter = dlm.begin_mount(is_spectator)?;
        let files = read_system_files(&self.state, master)?;
        if mounter == Mounter::First {
            self.recovery.take_own_journal(dlm, &files)?;
            self.recovery.replay_unused_journals(dlm, &files)?;
            dlm.end_first_mount(is_spectator)?;
        }
        // Other nodes rely on this one for the control lock from here on, however long the mount waits.
        self.start_recovery_thread(dlm);
        self.glocks.hold_freeze_glock(dlm)?;
        if mounter == Mounter::Later {
            self.recovery.take_own_journal(dlm, &read_system_files(&self.state, master)?)?;
        }
        Ok(self.recovery.merge_replayed_journals()?)
    }
}

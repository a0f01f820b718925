//! Mounting as one node of a cluster.

use std::sync::Arc;
use std::time::Duration;

use block::Device;
use gfs2_format::{Geometry, Superblock};

use super::error::OpenError;
use super::options::Options;
use super::superblock::read_superblock;
use super::system_files::NodeFiles;
use crate::error::Error;
use crate::file_system::FileSystem;
use crate::glock::cluster::Cluster;
use crate::glock::name::{LockMode, LockName};
use crate::lock_dlm::LockDlm;
use crate::lock_dlm::control::Mounter;
use crate::lock_dlm::lease::LeasedDevice;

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
        fs.mount_shared(&superblock, options, &dlm).inspect_err(|_| fs.leave_for_recovery(&dlm))?;
        Ok(fs)
    }

    fn mount_shared(
        self: &Arc<Self>,
        superblock: &Superblock,
        options: &Options,
        dlm: &Arc<LockDlm>,
    ) -> Result<(), OpenError> {
        take_live_lock(dlm)?;
        let master = superblock.master_dir.addr.get();
        let statfs = self.read_system_files(master)?.statfs;
        let mut core = self.core()?;
        (core.system_inodes.master, core.system_inodes.statfs) = (master, statfs);
        core.enable_glocks();
        drop(core);
        self.start_glock_threads(dlm);
        if dlm.has_kernel_peers() {
            self.recover_beside_kernel_nodes(dlm, master)?;
        } else {
            self.hold_freeze_glock(dlm)?;
            self.recover_under_mount_lock(dlm, &dlm.next_recovery()?, true)?;
            self.start_recovery_thread(dlm);
        }
        let files = self.read_system_files(master)?;
        let own = files.node(dlm.journal_id())?;
        self.pin_own_files(own)?;
        self.load_statfs(&files, own)?;
        if !options.spectator {
            let head = own.journal.find_head(&*self.device)?;
            dlm.require_fencing()?;
            self.start_journal(own, &head)?;
        }
        self.core()?.rgrps.set_node_share(dlm.journal_id(), files.nodes.len());
        self.finish_open(superblock, &files, options)?;
        self.check_size()?;
        Ok(self.release_freeze_glock(&mut *self.core()?)?)
    }

    pub(super) fn new_shared(
        device: Box<dyn Device>,
        superblock: &Superblock,
        options: &Options,
        dlm: &Arc<LockDlm>,
    ) -> Arc<Self> {
        let device = Arc::new(LeasedDevice::new(device, Arc::clone(dlm)));
        let mut fs = Self::new(device, Geometry::new(superblock.block_size()), options.memory_bytes);
        Arc::new_cyclic(|own| {
            fs.cluster = Cluster::new(Arc::clone(dlm), own.clone(), options.spectator);
            fs
        })
    }

    pub(super) fn pin_own_files(&self, own: &NodeFiles) -> Result<(), Error> {
        [own.statfs_change, own.quota_change].into_iter().try_for_each(|ino| self.pin_inode_glock(ino))
    }

    /// Takes the freeze glock and this node's journal, after all journals are recovered.
    fn recover_beside_kernel_nodes(
        self: &Arc<Self>,
        dlm: &Arc<LockDlm>,
        master: u64,
    ) -> Result<(), OpenError> {
        let mounter = dlm.begin_mount(self.cluster.is_spectator())?;
        let files = self.read_system_files(master)?;
        if mounter == Mounter::First {
            self.take_own_journal(dlm, &files)?;
            self.replay_unused_journals(dlm, &files)?;
            dlm.end_first_mount(self.cluster.is_spectator())?;
        }
        // Other nodes rely on this one for the control lock from here on, however long the mount waits.
        self.start_recovery_thread(dlm);
        self.hold_freeze_glock(dlm)?;
        if mounter == Mounter::Later {
            self.take_own_journal(dlm, &self.read_system_files(master)?)?;
        }
        Ok(self.merge_replayed_journals()?)
    }
}

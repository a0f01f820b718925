//! The two ways in which a worker gets its file system and FUSE session: by mounting, or from its predecessor.

use std::fs::File;
use std::os::fd::AsFd;
use std::sync::Arc;

use block::Device;
use fuse::abi::InitFlags;
use fuse::{Server, Session};
use gfs2_fs::{FileSystem, HandoverKey, HandoverStore, Options, RedoLog};
use supervisor::Supervisor;
use supervisor::mount::resume_session;

use super::disk::{Disk, Locking};
use super::error::{WorkerError, supervisor_failed, system};
use super::inherited::{Predecessor, REDO};
use super::{session, shared};
use crate::handler::Mounted;
use crate::kernel_cache::KernelCache;
use crate::options::MountRequest;
use crate::{busy_device, dlm};

/// A mount that is ready to be served.
pub(super) struct Started {
    pub mounted: Mounted,
    pub server: Server,
    /// This node's claim to the lock table, which lasts while the file is open.
    pub claim: Option<File>,
    /// Present if a shared mount was resumed.
    pub resends: Option<PendingResends>,
}

/// The arguments of `Handler::finish_resends`.
pub(super) struct PendingResends {
    pub session: Session<Arc<fuse::Device>>,
    pub inherited: Vec<(HandoverKey, u64)>,
}

/// Mounts in the mount namespace of the process `caller`.
pub(super) fn mount(
    request: &MountRequest,
    locking: &Locking,
    caller: &str,
    mut supervisor: Option<&mut Supervisor>,
) -> Result<Started, WorkerError> {
    let redo = new_redo_log()?;
    if let Some(supervisor) = &mut supervisor {
        supervisor.remove(shared::LOCKS).map_err(supervisor_failed)?;
        supervisor.store(REDO, &[], &[redo.as_fd()]).map_err(supervisor_failed)?;
    }
    let exclusive_open = busy_device::claim(&request.device).map_err(|why| match why.kind() {
        std::io::ErrorKind::ResourceBusy => system("the device is in use")(why),
        _ => system("cannot open the device")(why),
    })?;
    let disk = Disk::open(request, locking)?;
    disk.drop_cache()?;
    disk.check_sector_size()?;
    let claim = match locking {
        Locking::Local => None,
        Locking::Exclusive(table) => dlm::exclude_others(table).map(|()| None)?,
        Locking::Shared(table) => dlm::claim(table)?,
    };
    let (device, options) = disk.into_data_path()?;
    let mounted = match locking.shared_table() {
        Some(table) => shared::open(device, &options, table, request.waits_for_quorum, redo, supervisor)?,
        None => open_single_node(device, &options, redo)?,
    };
    drop(exclusive_open);
    let server = session::mount(request, caller, mounted.fs.statfs()?.block_bytes, mounted.shared.is_some())?;
    if let Some(shared) = &mounted.shared {
        let kernel =
            KernelCache::new(server.notifier(), mounted.fs.root()?, Arc::clone(&shared.names), request);
        mounted.fs.glocks().set_invalidator(kernel);
    }
    Ok(Started { mounted, server, claim, resends: None })
}

pub(super) fn resume(
    request: &MountRequest,
    locking: &Locking,
    predecessor: Predecessor,
    supervisor: &mut Supervisor,
) -> Result<Started, WorkerError> {
    let Predecessor { session, locks, redo } = predecessor;
    let locks = locking.shared_table().map(|_| locks.ok_or(WorkerError::ObsoleteMount)).transpose()?;
    let redo = match redo {
        Some(memory) => {
            RedoLog::inherit(memory).map_err(system("cannot read the previous worker's redo log"))?
        }
        None => new_redo_log()?,
    };
    supervisor.store(REDO, &[], &[redo.as_fd()]).map_err(supervisor_failed)?;
    let disk = Disk::open(request, locking)?;
    disk.check_sector_size()?;
    // The mount must be served, even if another node or another device has been mounted meanwhile.
    let claim = match locking {
        Locking::Local => None,
        Locking::Exclusive(table) => {
            let _ = dlm::exclude_others(table);
            None
        }
        Locking::Shared(table) => dlm::claim(table).unwrap_or(None),
    };
    let (device, options) = disk.into_data_path()?;
    let server = resume_session(session).map_err(system("cannot resume the FUSE session"))?;
    if server.negotiated().flags.contains(InitFlags::WRITEBACK_CACHE) {
        return Err(WorkerError::ObsoleteMount);
    }
    let mounted = match locks {
        Some(locks) => shared::resume(device, &options, request, locks, redo, &server, supervisor)?,
        None => open_single_node(device, &options, redo)?,
    };
    let resends = mounted.shared.as_ref().map(|shared| PendingResends {
        session: server.session().clone(),
        inherited: shared.handover.entries(),
    });
    Ok(Started { mounted, server, claim, resends })
}

fn new_redo_log() -> Result<RedoLog, WorkerError> {
    RedoLog::new().map_err(system("cannot create the redo log"))
}

fn open_single_node(
    device: Box<dyn Device>,
    options: &Options,
    redo: RedoLog,
) -> Result<Mounted, WorkerError> {
    let (fs, completed) = FileSystem::open_with_redo(device, options, Some(redo))?;
    Ok(Mounted { fs: Arc::new(fs), completed, shared: None })
}

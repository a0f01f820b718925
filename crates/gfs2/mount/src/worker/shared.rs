//! Opens or resumes a file system that other nodes share.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use block::Device;
use fuse::Server;
use gfs2_fs::{FileSystem, HandoverKey, HandoverStore, Inheritance, LockDlm, OpenError, Options, RedoLog};
use rustix::rand::{GetRandomFlags, getrandom};
use supervisor::mount::{WAITING_PREFIX, notify_helper};
use supervisor::{HandoverRecord, Supervisor};

use super::error::{WorkerError, supervisor_failed, system};
use crate::dentry_names::DentryNames;
use crate::dlm::{self};
use crate::handler::{Mounted, SharedState};
use crate::handover_table::HandoverTable;
use crate::kernel_cache::KernelCache;
use crate::options::MountRequest;

/// The name under which the supervisor keeps the token with which the next worker takes over the locks, the
/// `HandoverTable`, and the connection that keeps the locks alive until then.
pub(super) const LOCKS: &str = "locks";

/// Joins the lockspace of the lock table `table`, and mounts the file system.
pub(super) fn open(
    device: Box<dyn Device>,
    options: &Options,
    table: &str,
    waits_for_quorum: bool,
    redo: RedoLog,
    supervisor: Option<&mut Supervisor>,
) -> Result<Mounted, WorkerError> {
    let report_wait: &dyn Fn(&str) = &|until| notify_helper(&format!("{WAITING_PREFIX}{until}"));
    let (dlm, connection) = dlm::join(table, waits_for_quorum.then_some(report_wait))?;
    let fs = FileSystem::open_shared(device, options, Arc::clone(&dlm))?;
    let handover = Arc::new(HandoverTable::new().map_err(system("cannot create the hand-over table"))?);
    let mut token: [u8; 8] = [0; 8];
    getrandom(&mut token, GetRandomFlags::empty())
        .map_err(io::Error::from)
        .map_err(system("cannot get random bytes"))?;
    if let Some(supervisor) = supervisor {
        dlm.allow_resume(u64::from_le_bytes(token), Arc::clone(&handover) as Arc<dyn HandoverStore>)
            .map_err(OpenError::from)?;
        fs.record_operations(redo)?;
        let memory = handover.descriptor().map_err(supervisor_failed)?;
        supervisor.store(LOCKS, &token, &[memory.as_fd(), connection.as_fd()]).map_err(supervisor_failed)?;
    }
    Ok(Mounted {
        fs,
        completed: Default::default(),
        shared: Some(SharedState { dlm, handover, names: Arc::default() }),
    })
}

/// Takes over the locks that the previous worker stored as `record`, and continues its mount.
pub(super) fn resume(
    device: Box<dyn Device>,
    options: &Options,
    request: &MountRequest,
    record: HandoverRecord,
    redo: RedoLog,
    server: &Server,
    supervisor: &mut Supervisor,
) -> Result<Mounted, WorkerError> {
    let HandoverRecord { data, mut fds, .. } = record;
    let malformed = || supervisor_failed(io::ErrorKind::InvalidData.into());
    let token = u64::from_le_bytes(data.as_slice().try_into().map_err(|_| malformed())?);
    let memory = fds.first().ok_or_else(malformed)?.try_clone().map_err(supervisor_failed)?;
    let handover = Arc::new(
        HandoverTable::inherit(memory)
            .map_err(system("cannot read the previous worker's hand-over table"))?,
    );
    let (socket, connection) = dlm::reconnect()?;
    // Whenever this worker dies, the supervisor must have the connection that owns the locks.
    fds.push(connection);
    let store = |supervisor: &mut Supervisor, fds: &[OwnedFd]| {
        supervisor
            .store(LOCKS, &data, &fds.iter().map(AsFd::as_fd).collect::<Vec<_>>())
            .map_err(supervisor_failed)
    };
    store(supervisor, &fds)?;
    let (dlm, glocks) =
        LockDlm::resume(Box::new(socket), token, Arc::clone(&handover) as Arc<dyn HandoverStore>)
            .map_err(WorkerError::Resume)?;
    fds.drain(1..fds.len() - 1);
    store(supervisor, &fds)?;
    let mapped_inode = |(key, _): (HandoverKey, u64)| match key {
        HandoverKey::Mapping { ino, .. } => Some(ino),
        _ => None,
    };
    let inheritance = Inheritance {
        glocks,
        redo,
        mappings: handover.entries().into_iter().filter_map(mapped_inode).collect(),
    };
    let names: Arc<DentryNames> = Arc::default();
    let kernel = |root: u64| KernelCache::new(server.notifier(), root, Arc::clone(&names), request);
    let (fs, completed) = FileSystem::resume_shared(device, options, Arc::clone(&dlm), inheritance, kernel)?;
    Ok(Mounted { fs, completed, shared: Some(SharedState { dlm, handover, names }) })
}

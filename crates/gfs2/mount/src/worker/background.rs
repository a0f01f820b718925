//! The worker's threads that act on a timer or a signal.

use std::path::Path;
use std::sync::mpsc::Receiver;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::fs::{major, minor};
use signal_hook::iterator::Signals;
use supervisor::Supervisor;
use supervisor::mount::FAILED;

use crate::handler::Handler;
use crate::namespace;
use crate::options::MountRequest;

/// How often the worker checks whether a commit, a checkpoint or a quota sync is due.
const TICK: Duration = Duration::from_millis(500);

/// How often quota and statfs changes are synced to the shared files (`quota_quantum`).
const QUOTA_INTERVAL: Duration = Duration::from_secs(60);

/// Unmounts the file system on SIGTERM or SIGINT, which ends the worker. If it is in use, logs that and keeps
/// serving.
pub(super) fn unmount_on_signal(mut signals: Signals, device: &Path, supervisor: &Mutex<Option<Supervisor>>) {
    for _ in signals.forever() {
        let number = rustix::fs::stat(device).map(|found| (major(found.st_rdev), minor(found.st_rdev)));
        if let Err(why) = number.map_err(Into::into).and_then(namespace::unmount_everywhere) {
            tracing::error!(device = %device.display(), %why, "cannot unmount after a termination signal; the mount stays active");
            let mut supervisor = supervisor.lock().unwrap_or_else(PoisonError::into_inner);
            let stays = supervisor.as_mut().map_or(Ok(()), Supervisor::cancel_stop);
            let _ = stays.inspect_err(|why| tracing::error!(%why, "cannot re-enable automatic restart; the mount will fail if this daemon crashes"));
        }
    }
}

/// Runs periodic commits and quota and statfs syncs until `is_ended` disconnects. With `errors=panic`, exits
/// after a withdraw.
pub(super) fn run_periodic_tasks(handler: &Handler, request: &Mutex<MountRequest>, is_ended: &Receiver<()>) {
    let (mut committed, mut quotas_synced) = (Instant::now(), Instant::now());
    while let Err(std::sync::mpsc::RecvTimeoutError::Timeout) = is_ended.recv_timeout(TICK) {
        let request = request.lock().unwrap_or_else(PoisonError::into_inner);
        let (interval, exits_on_withdraw) = (request.commit, request.exits_on_withdraw);
        drop(request);
        let is_due = committed.elapsed() >= interval;
        let mut done = handler.fs.tick(is_due);
        if is_due {
            committed = Instant::now();
        }
        if quotas_synced.elapsed() >= QUOTA_INTERVAL && done.is_ok() {
            quotas_synced = Instant::now();
            done = handler.fs.sync_quotas().and_then(|()| handler.fs.exchange_statfs());
        }
        if done.is_err() && exits_on_withdraw {
            tracing::error!("the file system has withdrawn; exiting because of errors=panic");
            std::process::exit(i32::from(FAILED));
        }
    }
}

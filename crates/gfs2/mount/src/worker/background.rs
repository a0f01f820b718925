//! The worker's threads that act on a timer or a signal.

use std::path::Path;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{major, minor};
use signal_hook::iterator::Signals;
use supervisor::Supervisor;
use supervisor::mount::FAILED;

use crate::handler::Handler;
use crate::namespace;
use crate::options::MountRequest;

/// How often the worker checks whether a commit, a checkpoint or a quota sync is due.
const TICK: Duration = Duration::from_millis(500);

/// Unmounts the file system on SIGTERM or SIGINT, which ends the worker. If it is in use, logs that and keeps
/// serving.
pub(super) fn unmount_on_signal(mut signals: Signals, device: &Path, supervisor: &Mutex<Option<Supervisor>>) {
    for _ in signals.forever() {
        let number = rustix::fs::stat(device).map(|found| (major(found.st_rdev), minor(found.st_rdev)));
        if let Err(why) = number.map_err(Into::into).and_then(namespace::unmount_everywhere) {
            tracing::error!(device = %device.display(), %why, "cannot unmount after a termination signal; the mount stays active");
            let mut supervisor = supervisor.lock();
            let stays = supervisor.as_mut().map_or(Ok(()), Supervisor::cancel_stop);
            let _ = stays.inspect_err(|why| tracing::error!(%why, "cannot re-enable automatic restart; the mount will fail if this daemon crashes"));
        }
    }
}

/// Runs periodic commits and quota and statfs syncs until `is_ended` disconnects. With `errors=panic`, exits
/// after a withdraw.
pub(super) fn run_periodic_tasks(handler: &Handler, request: &Mutex<MountRequest>, is_ended: &Receiver<()>) {
    let [mut committed, mut quotas_synced, mut statfs_exchanged] = [Instant::now(); 3];
    handler.drop_inherited_mappings();
    while let Err(std::sync::mpsc::RecvTimeoutError::Timeout) = is_ended.recv_timeout(TICK) {
        let MountRequest { commit, quota_quantum, statfs_quantum, exits_on_withdraw, .. } = *request.lock();
        handler.write_back_if_space_is_short();
        let mut done = handler.fs.journal().flush_if_due(restart_if_due(&mut committed, commit));
        if done.is_ok() && restart_if_due(&mut quotas_synced, quota_quantum) {
            done = handler.fs.quotas().sync();
        }
        if done.is_ok() && restart_if_due(&mut statfs_exchanged, statfs_quantum) {
            done = handler.fs.exchange_statfs();
        }
        if done.is_err() && exits_on_withdraw {
            tracing::error!("the file system has withdrawn; exiting because of errors=panic");
            std::process::exit(i32::from(FAILED));
        }
    }
}

/// Returns whether `interval` has passed since `start`, and then begins the next.
fn restart_if_due(start: &mut Instant, interval: Duration) -> bool {
    let is_due = start.elapsed() >= interval;
    if is_due {
        *start = Instant::now();
    }
    is_due
}

//! Reports the mount's state to `lockstep status`.

use std::sync::Arc;
use std::time::Duration;

use observe::{Program, Registration, Subject, condition, metric};
use rustix::mount::MountFlags;

use crate::handler::Handler;
use crate::options::MountRequest;

/// How often the mount's state is sampled for status reports. This bounds the delay of events for a withdraw,
/// low space or a freeze.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Registers the daemon for status queries. `lock_table` is given only for a shared mount.
pub fn serve(handler: &Arc<Handler>, request: &MountRequest, lock_table: Option<String>) -> Registration {
    let handler = Arc::downgrade(handler);
    let mounted = request.clone();
    let report = move || {
        Vec::from_iter(handler.upgrade().map(|handler| describe(&handler, &mounted, lock_table.as_deref())))
    };
    observe::serve(Program::Gfs2Mount, &request.directory.to_string_lossy(), report).sampled(SAMPLE_INTERVAL)
}

/// Builds the status report from memory, without waiting for the disk or a glock.
fn describe(handler: &Handler, request: &MountRequest, lock_table: Option<&str>) -> Subject {
    let mut subject = handler.traffic.subject(&request.directory, "gfs2", &request.device.to_string_lossy());
    let is_read_only = handler.flags().contains(MountFlags::RDONLY);
    subject.set("read_only", is_read_only);
    if is_read_only {
        subject.state += ", read-only";
    }
    for mistake in &request.invalid_options {
        subject.raise_for(&condition::SETTING_UNSUPPORTED, mistake.option(), mistake.to_string());
    }
    if let Some(table) = lock_table {
        subject.set("lock_table", table);
    }
    if let Some(why) = handler.fs.withdrawn() {
        subject.raise(&condition::FILESYSTEM_WITHDRAWN, why);
    } else if handler.dlm().is_some_and(|cluster| !cluster.may_write()) {
        subject.raise(&condition::FILESYSTEM_BLOCKED, "this node has no write lease from the cluster");
    }
    if handler.fs.is_frozen() {
        subject.raise(&condition::FILESYSTEM_FROZEN, "the file system is frozen, and writers are blocked");
    }
    if let Ok(statistics) = handler.fs.statfs() {
        let [size, free] = [statistics.blocks, statistics.free]
            .map(|blocks| blocks.saturating_mul(statistics.block_bytes.into()));
        subject.check_space("", free, size);
        subject.measure(&metric::FILESYSTEM_SIZE_BYTES, size);
        subject.measure(&metric::FILESYSTEM_FREE_BYTES, free);
    }
    subject
}

//! Keeps two devices with one lock table, such as a volume and its snapshot, from being mounted on one node. They would
//! share their locks, and the second would wait for the first one's journal.

use std::fs::{File, TryLockError};
use std::os::unix::fs::OpenOptionsExt;
use std::time::{Duration, Instant};

/// A worker ends a little after its unmount has returned.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, thiserror::Error)]
#[error(
    "another device with the lock table `{0}` is mounted on this node; give a copy its own, with `-o locktable=CLUSTER:NAME`"
)]
pub struct LockTableInUse(String);

/// Returns a file that holds the claim while it is open. A full /run does not prevent a mount, so there may be none.
pub fn claim(table: &str) -> Result<Option<File>, LockTableInUse> {
    let directory = control::run_directory().join("gfs2");
    let path = directory.join(format!("table-{}.lock", table.replace('/', "_")));
    let Ok(file) = control::create_socket_directory(&directory)
        .and_then(|()| File::options().create(true).append(true).mode(0o600).open(path))
    else {
        return Ok(None);
    };
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    while let Err(TryLockError::WouldBlock) = file.try_lock() {
        if Instant::now() >= deadline {
            return Err(LockTableInUse(table.to_owned()));
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
    Ok(Some(file))
}

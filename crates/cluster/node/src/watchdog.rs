//! The hardware watchdog (`resources { watchdog_device: … }` in corosync.conf). It resets this server if
//! resources must stop but cannot, or if the daemon dies.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_bindings::linux;

use crate::shutdown::Shutdown;

/// The server is reset when the watchdog has not been fed for this many seconds.
const TIMEOUT_S: i32 = 10;
const INTERVAL: Duration = Duration::from_secs(1);

/// The byte that disarms the watchdog on most drivers, if it is written before the device is closed.
const MAGIC_CLOSE: &[u8] = b"V";

/// The watchdog device cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("watchdog_device {}: {source}", device.display())]
pub struct WatchdogError {
    device: PathBuf,
    source: std::io::Error,
}

/// Opens the watchdog device, which arms it, and sets its timeout.
///
/// # Errors
/// If the device does not exist or another process has it open.
pub fn open(device: &Path) -> Result<File, WatchdogError> {
    let describe = |source: std::io::Error| WatchdogError { device: device.to_owned(), source };
    let file = File::options().write(true).open(device).map_err(describe)?;
    if let Err(why) = linux::set_watchdog_timeout(&file, TIMEOUT_S) {
        tracing::warn!(%why, device = %device.display(), "cannot set the watchdog timeout; using the device's own");
    }
    Ok(file)
}

/// Feeds the watchdog while `is_healthy` holds. At shutdown it disarms the watchdog, again only if healthy.
pub fn feed(mut watchdog: File, is_healthy: impl Fn() -> bool, shutdown: &Shutdown) {
    while !shutdown.is_set() {
        if is_healthy() {
            // If the write fails, the watchdog resets the server, which is the safe outcome.
            let _ = watchdog.write_all(b"\0");
        }
        threads::sleep(INTERVAL);
    }
    if is_healthy()
        && let Err(why) = watchdog.write_all(MAGIC_CLOSE)
    {
        tracing::error!(%why, "cannot disarm the watchdog; it is about to reset this node");
    }
}

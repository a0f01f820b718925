//! The watchdog (`resources { watchdog_device: … }` of corosync.conf): it resets this server when what runs here has to be stopped and
//! cannot be, and when nobody is left to see to that.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rustix::ioctl::{Setter, ioctl, opcode};

/// The reset comes when nothing was written for so long.
const TIMEOUT_S: i32 = 10;
const INTERVAL: Duration = Duration::from_secs(1);

/// `WDIOC_SETTIMEOUT` of linux/watchdog.h.
const SET_TIMEOUT: u32 = opcode::read_write::<i32>(b'W', 6);

/// What tells most drivers that it is closed on purpose.
const MAGIC_CLOSE: &[u8] = b"V";

/// Opens it, which starts it.
///
/// # Errors
/// There is none, or somebody else has it.
pub fn open(device: &Path) -> Result<File, String> {
    let said = |why: std::io::Error| format!("watchdog_device {}: {why}", device.display());
    let file = File::options().write(true).open(device).map_err(said)?;
    // SAFETY: that operation takes a number of seconds.
    let set = unsafe { ioctl(&file, Setter::<SET_TIMEOUT, i32>::new(TIMEOUT_S)) };
    if let Err(why) = set {
        tracing::warn!(%why, device = %device.display(), "the watchdog keeps its own time");
    }
    Ok(file)
}

/// Keeps it quiet as long as all is `well`, until `ends`.
pub fn keep_quiet(mut watchdog: File, well: impl Fn() -> bool, ends: &AtomicBool) {
    while !ends.load(Relaxed) {
        if well() {
            // If it does not take it, it resets the server: that is what it is for.
            let _ = watchdog.write_all(b"\0");
        }
        std::thread::sleep(INTERVAL);
    }
    if well() {
        let _ = watchdog.write_all(MAGIC_CLOSE);
    }
}

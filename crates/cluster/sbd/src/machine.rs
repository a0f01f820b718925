//! Resets this machine. In a container that means the container only, because the kernel is not its own.

use std::sync::mpsc::channel;
use std::time::Duration;

use os::host::owns_kernel;
use rustix::system::{RebootCommand, reboot};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reset {
    Reboot,
    PowerOff,
    Crashdump,
}

/// Writes dirty pages back, which saves the log. Storage that waits for the cluster would never finish that.
pub fn flush(time_max: Duration) {
    let (finish, finished) = channel();
    let sync = move || {
        rustix::fs::sync();
        finish.send(())
    };
    if owns_kernel() && std::thread::Builder::new().spawn(sync).is_ok() {
        let _ = finished.recv_timeout(time_max);
    }
}

/// Returns only if the kernel refuses.
pub fn reset(kind: Reset) -> std::io::Result<()> {
    let (key, command) = match kind {
        Reset::Reboot => ("b", RebootCommand::Restart),
        Reset::PowerOff => ("o", RebootCommand::PowerOff),
        Reset::Crashdump => ("c", RebootCommand::Restart),
    };
    // Unlike reboot(2), sysrq waits for no driver. In a PID namespace, reboot(2) kills only that namespace.
    if owns_kernel() {
        let _ = std::fs::write("/proc/sysrq-trigger", key);
    }
    Ok(reboot(command)?)
}

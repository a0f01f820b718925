//! The daemons of a GlusterFS server.

mod bricks;
mod glusterd;
mod glusterfsd;

pub use glusterd::{command_line as glusterd_command_line, glusterd};
pub use glusterfsd::{command_line as glusterfsd_command_line, glusterfsd};

/// A daemon with a thread less would serve half of what it should, and clients would wait for the other half: it ends instead. Others have
/// the same files, and whoever manages services starts it again.
fn end_if_a_thread_does() {
    std::panic::set_hook(Box::new(|panic| {
        tracing::error!("{panic}");
        logging::flush();
        std::process::abort();
    }));
}

/// `ps`, `pgrep` and `killall` show and find this process by that name, whatever file the program was started from.
fn be_known_as(name: &std::ffi::CStr) {
    // Nothing but what others see of it depends on this.
    let _ = rustix::thread::set_name(name);
}

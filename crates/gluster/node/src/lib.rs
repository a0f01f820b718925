//! The daemons of a GlusterFS server: `glusterd`, which manages the pool, and `glusterfsd`, which serves
//! bricks.
//!
//! This crate adds sockets, threads, files and child processes to gluster-engine and gluster-brick. A panic
//! on any thread aborts the daemon. See docs/design/gluster-servers.md.
//!
//! The executable calls [`glusterd()`] or [`glusterfsd()`] with the command line. `glusterd` is driven by the
//! CLI's requests and by its peers, and starts the brick processes, which answer the RPC calls of clients.
//!
//! A simulation starts a [`Manager`] on a [`host::Host`] of its own instead.
//!
//! *Invariants:* the pool's configuration changes through its Raft log, and each server's files and processes
//! follow the committed state. Bricks keep serving when `glusterd` exits.

mod bricks;
mod glusterd;
mod glusterfsd;
mod outline;
mod place;

pub use glusterd::{
    Caller, Manager, PeerCallError, PeerService, PeerSession, Settings,
    command_line as glusterd_command_line, glusterd, host,
};
pub use glusterfsd::{command_line as glusterfsd_command_line, glusterfsd};

/// Makes a panic on any thread abort the process. With one thread dead, clients would hang on its work. After
/// an abort they fail over to other replicas, and the service manager can restart the daemon.
fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        tracing::error!("{panic}");
        logging::flush();
        std::process::abort();
    }));
}

/// Sets the name under which `ps`, `pgrep` and `killall` see this process, regardless of the executable's
/// name.
fn set_process_name(name: &std::ffi::CStr) {
    // The name is only cosmetic.
    let _ = rustix::thread::set_name(name);
}

//! Runs the GlusterFS client on real sockets, for mounts, daemons, `glusterd` and the CSI driver.
//!
//! A program fetches the volfile from `glusterd` (`management`, `volfile`) and connects to every brick
//! (`connections`). `directories` and `sites` offer that to programs that block. `health` and `upgrade` talk to a
//! running mount.
//!
//! *Invariant:* the client's tasks run on one thread (`reactor`), and must not block it.

pub mod blocking;
pub mod connections;
pub mod copiers;
pub mod directories;
pub mod error;
pub mod health;
pub mod identity;
pub mod management;
pub mod portmap;
pub mod reactor;
pub mod sites;
pub mod statedump;
pub mod tcp;
pub mod tunnel;
pub mod upgrade;
pub mod volfile;
mod volfile_servers;

/// Names this process `glusterfs`, so that `pgrep` and `killall` find it as they find upstream's.
pub fn use_upstream_process_name() {
    // The name is only cosmetic.
    let _ = rustix::thread::set_name(c"glusterfs");
}

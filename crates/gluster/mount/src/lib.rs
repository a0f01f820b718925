//! The programs that run the GlusterFS client on real sockets: `mount.glusterfs`, `glusterfs`, `glustershd`,
//! `glfsheal`, `gluster-rebalance`, `quotad`, `gluster-quota` and `mount-health`.
//!
//! mount(8) runs `mount.glusterfs`, which parses the options (`options`), starts the daemon (`start`) and
//! exits once the volume is mounted. The daemon is a supervisor and a replaceable `worker`, which stores its
//! state with the supervisor (`handover`, `nodes`). The worker fetches the volfile from `glusterd`
//! (`management`, `volfile`), connects to every brick (`connections`), and answers FUSE requests (`handler`)
//! by calling [`gluster_client::FileSystem`].
//!
//! *Invariant:* requests run as tasks on one thread (`reactor`), and must not block it.

mod blocking;
mod connections;
mod copiers;
pub mod directories;
mod error;
mod glfsheal;
mod glusterfs;
mod glustershd;
mod groups;
mod handler;
mod handover;
mod health;
mod identity;
mod kernel_cache;
mod local_bricks;
mod management;
mod meta;
mod nodes;
mod options;
mod portmap;
mod quota;
mod quotad;
mod reactor;
mod rebalance;
mod requests;
pub mod sites;
mod snapshot_view;
mod start;
mod statedump;

mod tcp;
pub mod tunnel;
mod volfile;
mod volfile_servers;
mod worker;
mod write_buffers;

pub use error::EXCLUDED;
pub use glfsheal::{command_line as glfsheal_command_line, glfsheal};
pub use glusterfs::{command_line as glusterfs_command_line, glusterfs};
pub use glustershd::{command_line as glustershd_command_line, glustershd};
pub use health::{command_line as mount_health_command_line, degradation, mount_health};
pub use options::command_line;
pub use quota::{command_line as quota_command_line, quota};
pub use quotad::{command_line as quotad_command_line, quotad};
pub use rebalance::{command_line as rebalance_command_line, rebalance};
pub use start::{UpgradeError, mount, upgrade};

/// Names this process `glusterfs`, so that `pgrep` and `killall` find it as they find upstream's.
fn use_upstream_process_name() {
    // The name is only cosmetic.
    let _ = rustix::thread::set_name(c"glusterfs");
}

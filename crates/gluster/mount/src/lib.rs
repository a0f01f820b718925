//! GlusterFS volumes through FUSE: the programs `mount.glusterfs` and `glusterfs`.
//!
//! mount(8) runs `mount.glusterfs`, which parses the options (`options`), starts the daemon (`start`) and
//! exits once the volume is mounted. The daemon is a supervisor and a replaceable `worker`, which stores its
//! state with the supervisor (`handover`, `nodes`). The worker reaches `glusterd` and the bricks
//! through [`gluster_connections`], and answers FUSE requests (`handler`)
//! by calling [`gluster_client::FileSystem`].
//!
//! *Invariant:* requests run as tasks on one thread, and must not block it.

mod glusterfs;
mod groups;
mod handler;
mod handover;
mod kernel_cache;
mod local_bricks;
mod meta;
mod nodes;
mod options;
mod requests;
mod snapshot_view;
mod start;
mod worker;
mod write_buffers;

pub use glusterfs::{command_line as glusterfs_command_line, glusterfs};
pub use options::command_line;
pub use start::mount;

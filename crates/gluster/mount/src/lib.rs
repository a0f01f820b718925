//! `mount.glusterfs`: GlusterFS volumes through FUSE.
//!
//! The program that mount(8) calls reads the options (`options`), starts the daemon (`start`), and ends when the volume is mounted. The daemon
//! is a holder and a replaceable `worker`, which leaves its state with the holder (`kept`, `nodes`). The worker
//! gets the volume's description from `glusterd` (`management`, `volfile`), has a connection to every brick (`links`), and answers the kernel (`handler`)
//! with what [`gluster_client::Volume`] does.
//!
//! `glustershd` heals a volume, and `glfsheal` lists what is to be healed and resolves split brains, with the same description and connections.

mod glfsheal;
mod glustershd;
mod handler;
mod health;
mod identity;
mod kept;
mod kernel;
mod links;
mod management;
mod nodes;
mod options;
mod pruning;
mod reactor;
mod rebalance;
mod requests;
mod start;
mod volfile;
mod worker;

pub use glfsheal::{command_line as glfsheal_command_line, glfsheal};
pub use glustershd::{command_line as glustershd_command_line, glustershd};
pub use health::{command_line as mount_health_command_line, mount_health};
pub use options::command_line;
pub use rebalance::{command_line as rebalance_command_line, rebalance};
pub use start::mount;

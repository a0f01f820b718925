//! The programs that use a volume without mounting it: `glustershd`, `glfsheal`, `gluster-rebalance`, `quotad` and
//! `gluster-quota`. Also `mount-health`, which asks a running mount.

#![forbid(unsafe_code)]

mod glfsheal;
mod glustershd;
mod mount_health;
mod quota;
mod quotad;
mod rebalance;

pub use glfsheal::{command_line as glfsheal_command_line, glfsheal};
pub use glustershd::{command_line as glustershd_command_line, glustershd};
pub use mount_health::{command_line as mount_health_command_line, mount_health};
pub use quota::{command_line as quota_command_line, quota};
pub use quotad::{command_line as quotad_command_line, quotad};
pub use rebalance::{command_line as rebalance_command_line, rebalance};

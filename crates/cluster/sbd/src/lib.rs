//! SBD: a node resets itself when it has lost quorum, or finds a message on a shared disk that tells it to.
//!
//! - `watch` is the daemon `sbd watch`. It owns the `watchdog`, reads this node's mailboxes, and has `machine` reset
//!   the node. The cluster daemon reports its health through [`protocol`].
//! - `format` is the layout of an SBD device, `disk` accesses one, and `devices` all of them under a time limit.
//! - `create` initializes devices, `command` has the other commands of `sbd`, and `agent` is the fence agent behind `stonith:external/sbd`.
//! - `addressing` checks that a fence device writes where the node reads, and `confirmation` that `fence_sbd` has waited.
//! - [`settings`] reads the options and /etc/default/sbd.
//! - An [`Obstacle`] tells `lockstep status` why the daemon has not started.
//!
//! *Invariant:* without disks, a watcher that has accepted a report feeds the watchdog only before the deadline in
//! that daemon's latest report, until the same daemon releases it.

mod addressing;
mod agent;
mod background;
mod command;
mod confirmation;
mod create;
mod devices;
mod disk;
pub mod format;
mod machine;
mod obstacle;
pub mod protocol;
pub mod settings;
mod watch;
mod watchdog;

pub use addressing::{check_addressed_disks, check_slot_is_read, other_devices};
pub use agent::{agent_command_line, fence_external_sbd};
pub use command::{command_line, sbd};
pub use confirmation::ReportedFencing;
pub use obstacle::Obstacle;
pub use watch::health::{Health, Verdict};

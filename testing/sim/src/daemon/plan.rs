//! The resources and the fencing that a seed chooses.

use std::time::Duration;

use crate::hosts::{Layout, WitnessKind};
use crate::rng::Rng;

/// A service that only fencing keeps from running twice.
pub const DATABASE: &str = "db";

/// Promoted on one node, and bound by the write lease.
pub const MIRROR: &str = "mirror";

/// On every node.
pub const LOCK_MANAGER: &str = "dlm";

/// On every node, if there are lock users.
pub const FILE_SYSTEM: &str = "fs";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fencing {
    PowerSwitch,
    Watchdog,
    /// It is enabled, but there is no device.
    Manual,
    Disabled,
}

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub fencing: Fencing,
    pub watchdog_timeout: Option<Duration>,
    pub has_lock_users: bool,
}

impl Plan {
    pub fn draw(layout: &Layout, rng: &mut Rng) -> Self {
        let fencing = match rng.below(8) {
            0 => Fencing::Manual,
            1 => Fencing::Disabled,
            2 | 3 if !layout.is_pair() => Fencing::Watchdog,
            _ => Fencing::PowerSwitch,
        };
        // A watchdog must outlast the claim of a quorum disk.
        let seconds = if layout.witness == Some(WitnessKind::Disk) { 16 } else { 5 };
        let watchdog_timeout = (fencing == Fencing::Watchdog).then(|| Duration::from_secs(seconds));
        Self { fencing, watchdog_timeout, has_lock_users: rng.chance(50) }
    }

    /// Whether the other nodes get past the loss of one without an administrator.
    pub fn survives_a_loss(&self, layout: &Layout) -> bool {
        self.fencing == Fencing::PowerSwitch || self.fencing != Fencing::Manual && !layout.is_pair()
    }

    pub fn configuration(&self) -> String {
        let fencing = match self.fencing {
            Fencing::PowerSwitch => "primitive power stonith:fence_sim",
            Fencing::Watchdog => "property stonith-watchdog-timeout=-1",
            Fencing::Manual => "",
            Fencing::Disabled => "property stonith-enabled=false",
        };
        let file_system = format!(
            "primitive {FILE_SYSTEM} ocf:heartbeat:Filesystem params fstype=gfs2 device=/dev/shared directory=/shared \
             op monitor interval=3s
             clone file-systems {FILE_SYSTEM} meta interleave=true
             order locks-first Mandatory: lock-managers file-systems
             colocation with-locks inf: file-systems lock-managers"
        );
        let text = format!(
            "property dc-deadtime=5s
             {fencing}
             rsc_defaults resource-stickiness=100
             primitive {DATABASE} ocf:sim:database op monitor interval=2s
             primitive {MIRROR} ocf:lockstep:drbd params drbd_resource=r0 op monitor interval=5s \
             op monitor interval=4s role=Promoted
             clone mirrors {MIRROR} meta promotable=true notify=true
             primitive {LOCK_MANAGER} ocf:pacemaker:controld op monitor interval=5s
             clone lock-managers {LOCK_MANAGER} meta interleave=true
             {}",
            if self.has_lock_users { &file_system } else { "" }
        );
        text.lines().map(|line| line.trim_start().to_owned() + "\n").collect()
    }
}

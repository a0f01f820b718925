//! The decisions of a worker restart: how the old worker leaves its peer before an upgrade, and when the new one
//! promotes a volume again. They do no I/O, so the simulation makes the same ones.

use std::time::Duration;

use drbd_api::status::{DeviceStatus, ResourceStatus};
use drbd_engine::event::AdminCommand;
use drbd_format::meta::MetaFlags;
use drbd_format::names::{ConnectionState, DiskState, Role};

/// How long a restarted worker waits for a resync to this node to finish before it promotes the node again. A
/// Primary that loses its sync source midway has no usable data.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a promotion waits for the peer before the fencing policy applies. Longer than the default
/// `connect-int`.
const PEER_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a restarted worker tries to make a minor Primary again. After this time, the minor's device fails
/// all I/O.
pub const RECOVERY_MAX: Duration = Duration::from_secs(60);

/// The settings of a resource under which a lost connection has consequences beyond a resync.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// A volume has a `fencing` policy other than `dont-care`.
    pub fences: bool,
    pub allows_two_primaries: bool,
}

/// Why an upgrade would cost applications more than a pause.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Obstacle {
    #[error("has a primary without an up-to-date disk, which needs the connection")]
    PrimaryWithoutData,
    #[error("has not been promoted again since the last restart")]
    Recovering,
    #[error("has suspended I/O")]
    Suspended,
    #[error("has two primaries allowed or a fencing policy, and its disks are not both up to date")]
    OutOfSync,
    #[error("has lost its peer, and has not fenced it")]
    PeerNotFenced,
}

/// Whether metadata with these flags belongs to a node that stopped as a Primary without a peer.
pub fn was_degraded(flags: MetaFlags) -> bool {
    flags.has(MetaFlags::PRIMARY_IND) && !flags.has(MetaFlags::CONNECTED_IND)
}

impl Policy {
    fn is_strict(self) -> bool {
        self.fences || self.allows_two_primaries
    }

    /// Returns what stands in the way of an upgrade now, if anything.
    pub fn obstacle(self, status: &ResourceStatus) -> Option<Obstacle> {
        status.devices.iter().find_map(|device| self.obstacle_of(device))
    }

    fn obstacle_of(self, device: &DeviceStatus) -> Option<Obstacle> {
        let sides = [(device.role, device.disk), (device.peer_role, device.peer_disk)];
        if sides.iter().any(|&(role, disk)| role == Role::Primary && disk != DiskState::UpToDate) {
            Some(Obstacle::PrimaryWithoutData)
        } else if !self.is_strict() {
            None
        } else if device.is_recovering {
            Some(Obstacle::Recovering)
        } else if device.flags.io_suspended && device.role == Role::Primary {
            Some(Obstacle::Suspended)
        } else if device.connection.is_connected() {
            // A sync target may be a peer that has just restarted, and is about to be promoted.
            sides.iter().any(|&(_, disk)| disk != DiskState::UpToDate).then_some(Obstacle::OutOfSync)
        } else {
            let must_fence = self.fences && device.role == Role::Primary;
            (must_fence && device.peer_disk > DiskState::Outdated).then_some(Obstacle::PeerNotFenced)
        }
    }

    /// Returns the next command of a drained worker that is about to exit for an upgrade, or `None` if it may exit.
    ///
    /// The worker demotes its volumes and disconnects with the peer's consent, for which a Primary peer with a fencing
    /// policy has it outdate its disks. Every implementation of DRBD then continues without fencing anybody.
    pub fn next_before_exit(self, status: &ResourceStatus) -> Option<AdminCommand> {
        if !self.is_strict() || !status.connection.is_connected() {
            return None;
        }
        Some(match status.devices.iter().find(|device| device.role == Role::Primary) {
            Some(device) => AdminCommand::Secondary { volume: device.volume },
            None => AdminCommand::Disconnect { force: false },
        })
    }

    /// Whether a restarted worker must connect before it promotes a volume again. Promoting earlier could fence a
    /// healthy peer, or cause a split brain with a peer that is also Primary.
    pub fn needs_peer(self, was_degraded: bool) -> bool {
        self.fences || self.allows_two_primaries && !was_degraded
    }

    /// Whether a restarted worker should now try to promote a formerly Primary device, or keep waiting for the
    /// peer or a resync. `elapsed` is the time since it began to restore the resource.
    pub fn should_promote(self, device: &DeviceStatus, elapsed: Duration) -> bool {
        if device.connection.is_connected() {
            return matches!(device.disk, DiskState::UpToDate | DiskState::Diskless)
                || elapsed >= RESYNC_TIMEOUT;
        }
        // Nothing would stop another Primary that has continued without this node. A bitmap UUID shows that it is
        // this node that has continued.
        let [_, bitmap_uuid, ..] = device.uuids;
        let may_be_stale = self.allows_two_primaries && !self.fences && bitmap_uuid == 0;
        let has_waited = device.connection == ConnectionState::StandAlone || elapsed >= PEER_TIMEOUT;
        device.peer_disk <= DiskState::Outdated || has_waited && !may_be_stale
    }
}

//! `read-balancing`: chooses the node that serves an application read when both disks are UpToDate.
//!
//! Upstream: `remote_due_to_read_balancing` (drbd_req.c).

use units::SectorRange;

/// The values of `enum drbd_read_balancing`. 0 prefers the local disk. So does `when-congested-remote`,
/// because current kernels do not report congestion.
mod policy {
    pub(super) const PREFER_REMOTE: u32 = 1;
    pub(super) const ROUND_ROBIN: u32 = 2;
    pub(super) const LEAST_PENDING: u32 = 3;
    /// `read-balancing 32K-striping`: reads alternate between the local disk and the peer in 32 KiB stripes.
    /// Each higher value of the option doubles the stripe size.
    pub(super) const STRIPES_32K: u32 = 5;
    pub(super) const STRIPES_1M: u32 = 10;
}

/// The smallest stripe size, 32 KiB.
const STRIPE_SECTORS: u64 = 64;

/// Applies the `read-balancing` policy of one device.
#[derive(Debug, Default)]
pub struct ReadBalancer {
    /// With `round-robin`, whether the last read went to the peer.
    was_remote: bool,
}

impl ReadBalancer {
    /// Whether the policy `setting` sends a read of `range` to the peer. `is_disk_busier` tells whether more
    /// requests are pending on the local disk than on the peer.
    pub fn prefers_peer(
        &mut self,
        setting: u32,
        range: SectorRange,
        is_disk_busier: impl FnOnce() -> bool,
    ) -> bool {
        match setting {
            policy::PREFER_REMOTE => true,
            policy::ROUND_ROBIN => {
                self.was_remote = !self.was_remote;
                self.was_remote
            }
            policy::LEAST_PENDING => is_disk_busier(),
            policy::STRIPES_32K..=policy::STRIPES_1M => {
                (range.start / (STRIPE_SECTORS << (setting - policy::STRIPES_32K))) % 2 == 1
            }
            _ => false,
        }
    }
}

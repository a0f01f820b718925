//! `read-balancing`: chooses the node that serves an application read when both disks are UpToDate.
//!
//! Upstream: `remote_due_to_read_balancing` (drbd_req.c).

use units::SectorRange;

use crate::device::{Device, IoState};

/// The values of `enum drbd_read_balancing`. 0 prefers the local disk. So does `when-congested-remote`,
/// because current kernels do not report congestion.
mod policy {
    pub(super) const PREFER_REMOTE: u32 = 1;
    pub(super) const ROUND_ROBIN: u32 = 2;
    pub(super) const LEAST_PENDING: u32 = 3;
    /// Alternate between the nodes in 32 KiB stripes. Each following value doubles the stripe size.
    pub(super) const STRIPES_32K: u32 = 5;
    pub(super) const STRIPES_1M: u32 = 10;
}

/// The smallest stripe size, 32 KiB.
const STRIPE_SECTORS: u64 = 64;

impl Device {
    /// Whether the policy sends this read to the peer.
    pub(crate) fn prefers_peer(&mut self, range: SectorRange) -> bool {
        match self.disk.as_ref().map_or(0, |disk| disk.options.read_balancing) {
            policy::PREFER_REMOTE => true,
            policy::ROUND_ROBIN => {
                self.read_by_peer = !self.read_by_peer;
                self.read_by_peer
            }
            policy::LEAST_PENDING => {
                let writes = self.fragments.values().filter(|part| part.remote == IoState::Pending).count();
                let reads = self.reads.values().filter(|read| read.remote.is_some()).count();
                self.operations.len() > writes + reads
            }
            stripes @ policy::STRIPES_32K..=policy::STRIPES_1M => {
                (range.start / (STRIPE_SECTORS << (stripes - policy::STRIPES_32K))) % 2 == 1
            }
            _ => false,
        }
    }
}

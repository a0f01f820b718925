//! Builds the status of a device.

use drbd_api::status::{DeviceFlags, DeviceStatus, SyncProgress};
use drbd_format::names::ConnectionState;

impl crate::device::Device {
    pub(crate) fn status(
        &self,
        link: &crate::link::Connection,
        now: crate::time::Instant,
        lease: crate::resource::WriteLease,
        suspended: crate::suspension::Suspended,
    ) -> DeviceStatus {
        let left = self.dirty_blocks();
        let mut counters = self.counters;
        counters.local_count = self.operations.len() as u64;
        let parts = self.fragments.values().filter(|p| p.remote == crate::device::IoState::Pending).count();
        let of_resync = self.resync.as_ref().map_or(0, |resync| resync.pending_requests());
        let of_verify = self.verify.as_ref().map_or(0, |verify| verify.asked() + verify.answered());
        counters.pending = (parts + of_resync + of_verify) as u64;
        counters.unacked = (self.peer_writes.len() + self.peer_reads.len()) as u64;
        counters.application_pending = (self.writes.len() + self.reads.len()) as u64;
        counters.epochs = link.transfer_log.len().max(1) as u64;
        counters.out_of_sync_kib = left * 4;
        let disk = self.disk.as_ref();
        DeviceStatus {
            volume: self.volume,
            minor: self.minor,
            role: self.state.role,
            peer_role: self.state.peer,
            connection: self.state.conn,
            disk: self.state.disk,
            peer_disk: self.state.pdsk,
            size_sectors: self.size_sectors,
            block_bytes: self.block_bytes(),
            backing: String::new(),
            uuids: disk.map_or([0; 4], |d| d.uuids.0),
            md_flags: self.meta_flags().0,
            flags: DeviceFlags {
                io_suspended: !lease.allows(now) || suspended.any(),
                suspended_user: suspended.user,
                suspended_no_data: suspended.no_data,
                suspended_fencing: suspended.fencing,
                resync_after: self.state.aftr_isp,
                resync_paused_by_peer: self.state.peer_isp,
                resync_paused_by_user: self.state.user_isp,
                // Matches what the kernel prints for a disconnected disk that is fully out of sync.
                al_suspended: disk.is_some()
                    && self.state.conn < ConnectionState::Connected
                    && self.fully_dirty(),
            },
            counters,
            was_degraded: false,
            is_recovering: false,
            sync: self.verify_progress(now).or_else(|| {
                self.resync.as_ref().map(|resync| {
                    let is_target = self.state.conn == ConnectionState::SyncTarget;
                    resync.progress.status(now, left, is_target.then(|| resync.controller.wanted_kib_per_s()))
                })
            }),
        }
    }

    fn verify_progress(&self, now: crate::time::Instant) -> Option<SyncProgress> {
        let verify = self.verify.as_ref()?;
        let wanted =
            (self.state.conn == ConnectionState::VerifyS).then(|| verify.controller.wanted_kib_per_s());
        Some(verify.progress.status(now, verify.left, wanted))
    }

    /// Whether every block is out of sync, so that the activity log adds no information (`AL_SUSPENDED`).
    fn fully_dirty(&self) -> bool {
        self.disk.as_ref().is_some_and(|d| d.bitmap.bits() > 0 && d.bitmap.count() == d.bitmap.bits())
    }
}

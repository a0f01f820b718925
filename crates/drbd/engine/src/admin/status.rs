//! Builds the status of a resource and its devices.

use std::hash::{DefaultHasher, Hash, Hasher};

use drbd_api::admin::DiskOptions;
use drbd_api::status::{DeviceFlags, DeviceStatus, ResourceStatus, SyncProgress, WriteOrdering};
use drbd_format::names::ConnectionState;

use crate::connection::Connection;
use crate::device::Device;
use crate::resource::Resource;
use crate::resync::session::Resync;
use crate::state::suspended::{Suspended, WriteLease};
use crate::time::Instant;

impl Device {
    pub(crate) fn status(
        &self,
        connection: &Connection,
        now: Instant,
        lease: WriteLease,
        suspended: Suspended,
    ) -> DeviceStatus {
        let left = self.dirty_blocks();
        let mut counters = self.counters;
        counters.local_count = self.disk_ops.count() as u64;
        let of_resync: usize = self.resync.running().map_or(0, Resync::pending_requests);
        let of_verify: usize =
            self.verify.running().map_or(0, |verify| verify.pending_requests() + verify.pending_results());
        counters.pending = (self.requests.unacked_fragments() + of_resync + of_verify) as u64;
        counters.unacked = (self.peer_writes.count() + self.peer_reads.count()) as u64;
        counters.application_pending = self.requests.in_flight() as u64;
        counters.epochs = connection.transfer_log.len().max(1) as u64;
        counters.out_of_sync_kib = left * 4;
        let disk = self.disk.as_ref();
        DeviceStatus {
            volume: self.volume(),
            minor: self.minor(),
            role: self.state().role,
            peer_role: self.state().peer,
            connection: self.state().conn,
            disk: self.state().disk,
            peer_disk: self.state().pdsk,
            size_sectors: self.size_sectors(),
            block_bytes: self.block_bytes(),
            backing: String::new(),
            uuids: disk.map_or([0; 4], |d| d.uuids.0),
            md_flags: self.meta_flags().0,
            flags: DeviceFlags {
                io_suspended: !lease.allows(now) || suspended.any(),
                suspended_user: suspended.user,
                suspended_no_data: suspended.no_data,
                suspended_fencing: suspended.fencing,
                resync_after: self.state().aftr_isp,
                resync_paused_by_peer: self.state().peer_isp,
                resync_paused_by_user: self.state().user_isp,
                // Matches what the kernel prints for a disconnected disk that is fully out of sync.
                al_suspended: disk.is_some()
                    && self.state().conn < ConnectionState::Connected
                    && self.fully_dirty(),
            },
            counters,
            was_degraded: false,
            is_recovering: false,
            unreadable: self.unreadable_sectors(),
            awaits_unreadable: self.awaits_unreadable_blocks(),
            has_differences: self.has_differences(),
            sync: self.verify_progress(now).or_else(|| {
                self.resync.running().map(|resync| {
                    let is_target = self.state().conn == ConnectionState::SyncTarget;
                    resync.progress().status(
                        now,
                        left,
                        is_target.then(|| resync.controller().wanted_kib_per_s()),
                    )
                })
            }),
        }
    }

    fn verify_progress(&self, now: Instant) -> Option<SyncProgress> {
        let verify = self.verify.running()?;
        let wanted =
            (self.state().conn == ConnectionState::VerifyS).then(|| verify.controller().wanted_kib_per_s());
        Some(verify.progress().status(now, verify.blocks_left(), wanted))
    }

    /// Whether every block is out of sync, so that the activity log adds no information (`AL_SUSPENDED`).
    fn fully_dirty(&self) -> bool {
        self.disk.as_ref().is_some_and(|d| d.bitmap.bits() > 0 && d.bitmap.count() == d.bitmap.bits())
    }
}

impl Resource {
    /// Returns a snapshot of the state and counters, for tools, metrics and tests.
    pub fn status(&self) -> ResourceStatus {
        let write_ordering = self.write_ordering();
        ResourceStatus {
            name: self.ctx.name().to_owned(),
            role: self.devices.role(),
            peer_role: self.devices.peer_role(),
            connection: self.connection.state(),
            protocol: self.connection.configuration().map(|c| c.options.protocol),
            addresses: self.connection.configuration().map(|c| (c.local, c.peer)),
            devices: self
                .devices
                .iter()
                .map(|d| {
                    let mut status = d.status(
                        &self.connection,
                        self.ctx.now,
                        self.suspension.lease(),
                        self.suspension.reasons(),
                    );
                    status.counters.write_ordering = write_ordering;
                    status
                })
                .collect(),
        }
    }

    /// Returns the strongest write ordering method that the options of all disks allow
    /// (`drbd_bump_write_ordering`).
    fn write_ordering(&self) -> WriteOrdering {
        let all = |has: fn(&DiskOptions) -> bool| {
            self.devices.iter().filter_map(|d| d.disk.as_ref()).all(|disk| has(&disk.options))
        };
        match (all(|options| options.disk_flushes), all(|options| options.disk_drain)) {
            (true, _) => WriteOrdering::Flush,
            (false, true) => WriteOrdering::Drain,
            (false, false) => WriteOrdering::None,
        }
    }

    /// Returns a hash of the states of the resource, its connection and its volumes. Counters and progress
    /// are excluded, so a different hash means a state change.
    pub fn state_digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        let suspended = self.suspension.reasons();
        (self.connection.state(), self.connection.configuration().is_some()).hash(&mut hasher);
        (suspended.user, suspended.no_data, suspended.fencing).hash(&mut hasher);
        for device in self.devices.iter() {
            let state = device.state();
            (device.volume(), device.minor(), state.role, state.peer, state.conn).hash(&mut hasher);
            (state.disk, state.pdsk, state.user_isp, state.peer_isp).hash(&mut hasher);
        }
        hasher.finish()
    }
}

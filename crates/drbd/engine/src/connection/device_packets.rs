//! Builds and sends the packets that describe a device: sizes, UUIDs, state and resync parameters.

use drbd_format::names::DiskState as D;
use drbd_format::wire::{Agreed, Features, Packet, QueueLimits, Sizes, SyncParam, UuidFlags, Uuids};

use crate::connection::Connection;
use crate::context::Context;
use crate::device::Device;
use crate::metadata::disk::Disk;
use crate::state::split_brain::has_policy;

impl Device {
    /// Builds the `P_SIZES` packet from the device's current sizes.
    pub(crate) fn sizes(&self, agreed: &Agreed, flags: u16) -> Sizes {
        let disk = self.disk.as_ref().filter(|_| self.state().disk >= D::Negotiating);
        let block = disk.map_or(512, |d| d.logical_block_bytes());
        Sizes {
            d_size: disk.map_or(0, Disk::capacity_sectors),
            u_size: disk.map_or(0, |d| d.options.size_sectors),
            c_size: self.size_sectors(),
            max_bio_size: agreed.bio_bytes_max(),
            queue_order_type: 0,
            dds_flags: flags,
            limits: agreed.has(Features::WSAME).then_some(QueueLimits {
                physical_block_size: block,
                logical_block_size: block,
                alignment_offset: 0,
                io_min: block,
                io_opt: 0,
                discard_enabled: u8::from(disk.is_some_and(|d| d.discard_granularity_bytes() != 0)),
                discard_zeroes_data: 0,
                write_same_capable: 0,
            }),
        }
    }

    /// Builds the `P_UUIDS` packet. Returns `None` if no disk is attached.
    pub(crate) fn uuids(&self, discard_my_data: bool) -> Option<Uuids> {
        let disk = self.disk.as_ref().filter(|_| self.state().disk >= D::Negotiating)?;
        let [current, bitmap, h0, h1] = disk.uuids.0;
        let mut flags = 0;
        if discard_my_data {
            flags |= UuidFlags::DISCARD_MY_DATA;
        }
        if disk.crashed_primary() {
            flags |= UuidFlags::CRASHED_PRIMARY;
        }
        if self.state().disk == D::Negotiating && disk.negotiated() == D::Inconsistent {
            flags |= UuidFlags::INCONSISTENT;
        }
        let flags = UuidFlags(flags);
        Some(Uuids { current, bitmap, history: [h0, h1], dirty_bits: disk.bitmap.count(), flags })
    }

    pub(crate) fn send_sizes(&self, ctx: &mut Context, connection: &Connection) {
        self.send_sizes_with(ctx, connection, 0);
    }

    /// Sends `P_SIZES` with the given `dds_flags`, which echo those of the peer's `P_SIZES`.
    pub(crate) fn send_sizes_with(&self, ctx: &mut Context, connection: &Connection, flags: u16) {
        connection.send(ctx, self.volume(), Packet::Sizes(self.sizes(&connection.agreed(), flags)), None);
    }

    pub(crate) fn send_uuids(&mut self, ctx: &mut Context, connection: &Connection) {
        let discard = connection.connect_params().discard_my_data;
        if let Some(mut uuids) = self.uuids(discard) {
            if has_policy(connection.options()) {
                uuids.flags.0 |= UuidFlags::OBEYS_CHOICE;
            }
            self.uuid_exchange.sent(&uuids);
            connection.send(ctx, self.volume(), Packet::Uuids(uuids), None);
        }
    }

    pub(crate) fn send_state(&self, ctx: &mut Context, connection: &Connection) {
        connection.send(ctx, self.volume(), Packet::State(self.state().word()), None);
    }

    pub(crate) fn send_sync_param(&self, ctx: &mut Context, connection: &Connection) {
        let net = connection.options();
        let disk = self.disk.as_ref().map(|d| d.options.clone()).unwrap_or_default();
        let param = SyncParam {
            resync_rate_kib_per_s: disk.resync_rate_kib_per_s,
            verify_alg: net.verify_alg.clone(),
            csums_alg: net.csums_alg.clone(),
            c_plan_ahead_ds: disk.c_plan_ahead_ds,
            c_delay_target_ds: disk.c_delay_target_ds,
            c_fill_target_sectors: disk.c_fill_target_sectors,
            c_max_rate_kib_per_s: disk.c_max_rate_kib_per_s,
        };
        connection.send(ctx, self.volume(), Packet::SyncParam(param), None);
    }
}

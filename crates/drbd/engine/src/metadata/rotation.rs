//! [`UuidRotator`]: starts new data generations.

use drbd_format::names::{ConnectionState as C, DiskState as D, Role};

use crate::context::Context;
use crate::device::Device;
use crate::devices::Devices;
use crate::event::Level;
use crate::metadata::generations::Generations;
use crate::metadata::md_sync::MetadataWriter;
use crate::metadata::waiters::DurableWaiters;
use crate::resource::Resource;

/// Generates new current UUIDs, and starts the superblock writes that record them.
pub(crate) struct UuidRotator<'a> {
    pub ctx: &'a mut Context,
    pub devices: &'a mut Devices,
    pub waiters: &'a mut DurableWaiters,
}

impl Resource {
    pub(crate) fn uuid_rotator(&mut self) -> UuidRotator<'_> {
        let Self { ctx, devices, waiters, .. } = self;
        UuidRotator { ctx, devices, waiters }
    }
}

impl UuidRotator<'_> {
    fn metadata_writer(&mut self) -> MetadataWriter<'_> {
        let Self { ctx, devices, waiters } = self;
        MetadataWriter { ctx, devices, waiters }
    }

    /// Generates a new current UUID (`drbd_uuid_new_current`). Application writes do not complete until it is
    /// durable.
    pub(crate) fn new_current_generation(&mut self, volume: u16) {
        let random = self.ctx.random_u64();
        let device = &mut self.devices[volume];
        let role = device.state().role;
        let Some(disk) = &mut device.disk else { return };
        if disk.uuids.counts_from_resync() {
            disk.uuids.rotate_during_resync(random, role, device.uuid_exchange.last_target());
        } else {
            disk.uuids.rotate(random, role);
        }
        let Generations([current, bitmap, h0, h1]) = disk.uuids;
        // If applications have seen writes that the peer may lack, only the new generation can serve them.
        disk.sync.new_uuid(if disk.bitmap.count() == 0 { device.exposed.uuid() } else { current });
        device.exposed.new_generation(current);
        let minor = device.minor();
        self.ctx.info(format_args!(
            "drbd{minor}: new current UUID {current:016X}:{bitmap:016X}:{h0:016X}:{h1:016X}"
        ));
        self.metadata_writer().write_superblock(volume);
    }

    /// Generates the new UUIDs that were postponed while I/O was suspended for fencing.
    pub(crate) fn generate_due_uuids(&mut self) {
        for volume in self.devices.volumes() {
            let device = &mut self.devices[volume];
            if !device.exposed.take_postponed_uuid() {
                continue;
            }
            if device.disk.is_some() {
                self.new_current_generation(volume);
            } else {
                let random = self.ctx.random_u64();
                let device = &mut self.devices[volume];
                device.exposed.new_generation(random);
                let text =
                    "Resumed without access to data; please tear down before attempting to re-configure.";
                self.ctx.log(Level::Warning, text);
            }
        }
    }

    /// Starts a new generation on each Primary volume that still shares its UUID with the lost peer, such as
    /// a disk that returned while I/O was suspended. (Upstream keeps the UUID, and considers the disks in
    /// sync when they reconnect.)
    pub(crate) fn new_uuids_if_shared(&mut self) {
        for volume in self.devices.volumes() {
            let is_shared = |device: &Device| {
                let disk = device.disk.as_ref();
                device.state().role == Role::Primary
                    && disk.is_some_and(|disk| disk.uuids.needs_new_generation())
            };
            if is_shared(&self.devices[volume]) {
                self.new_current_generation(volume);
            }
        }
    }

    /// Generates a new current UUID on a disconnected Primary that gets its disk back. While this node was
    /// diskless, its peer performed its I/O and may have generated a UUID that this node never learned of.
    pub(crate) fn new_uuid_if_disconnected(&mut self, volume: u16) {
        let device = &self.devices[volume];
        let state = device.state();
        let needs_another = device.disk.as_ref().is_some_and(|d| d.uuids.needs_new_generation());
        let alone = state.conn < C::Connected && state.disk == D::UpToDate;
        if state.role == Role::Primary && alone && needs_another {
            self.new_current_generation(volume);
        }
    }
}

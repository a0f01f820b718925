//! The ublk device of a Secondary.
//!
//! ublk cannot refuse an open, as the kernel's DRBD does. The device is therefore read-only and fails every request, so
//! its page cache is empty when a promotion puts it into service. A demotion makes a new device, because only stopping
//! the old one shows that nothing has it open.

use std::fs::File;
use std::io;
use std::time::Duration;

use block::FileDevice;
use ublk::Device;

use super::{FrontendContext, Geometry, clear, device_number, mount_point, ublk_device};
use crate::device_names::DeviceNames;
use crate::resource_thread::{Resizer, ServiceMode, ThreadCommand};

pub struct StandbyDevice {
    device: Device,
    resizer: Resizer,
}

fn open_disk(context: &FrontendContext<'_>, device: Device) -> io::Result<File> {
    front::open_unnamed(&context.node(), device.disk_number()?).map_err(io::Error::other)
}

impl StandbyDevice {
    /// # Errors
    /// If the device cannot be set up; nothing of it is left.
    pub fn open(context: &FrontendContext<'_>, geometry: Geometry) -> io::Result<Self> {
        std::fs::create_dir_all(mount_point(context.run, context.minor))
            .and_then(|()| ublk_device::add(context, geometry))
            .and_then(|device| {
                context.handover.store(
                    &format!("standby/{}", context.minor),
                    device.record().as_bytes(),
                    &[],
                );
                Self::serve(context, device)
            })
            .inspect_err(|_| context.abandon_device())
    }

    /// Takes over the previous worker's device, if the kernel releases its queue within `timeout`.
    ///
    /// # Errors
    /// If that fails; the device is then deleted.
    pub fn resume(context: &FrontendContext<'_>, device: Device, timeout: Duration) -> io::Result<Self> {
        ublk_device::begin_recovery(device, timeout)
            .and_then(|()| Self::serve(context, device))
            .inspect_err(|_| context.abandon_device())
    }

    fn serve(context: &FrontendContext<'_>, device: Device) -> io::Result<Self> {
        let resizer = ublk_device::serve(context, device, ServiceMode::Failing)?;
        block::set_read_only(open_disk(context, device)?, true)?;
        ublk_device::make_node(context, device)?;
        Ok(Self { device, resizer })
    }

    /// Whether the device can serve a volume with this geometry. Only its size can change.
    pub fn fits(&self, geometry: Geometry) -> bool {
        self.device
            .geometry()
            .is_ok_and(|own| Geometry { size_bytes: geometry.size_bytes, ..own } == geometry)
    }

    /// Puts the device into service for a volume that has become Primary.
    pub(super) fn promote(self, context: &FrontendContext<'_>, names: &DeviceNames) -> io::Result<Device> {
        let FrontendContext { minor, thread, handover, .. } = *context;
        let disk = open_disk(context, self.device)?;
        // After `blockdev --setrw`, the cache may have taken writes. They must fail while they still can.
        FileDevice::of(disk.try_clone()?)?.drop_cache()?;
        (self.resizer)()?;
        ublk_device::hand_over(context, self.device);
        handover.remove(&format!("standby/{minor}"));
        thread
            .request(|reply| ThreadCommand::StartService { number: device_number(minor), reply })
            .ok_or_else(|| io::Error::other("the ublk device is not served"))?;
        block::set_read_only(&disk, false)?;
        // The name may have been taken by a regular file meanwhile.
        ublk_device::make_node(context, self.device)?;
        // Only now, because an earlier event may still be in udev's queue, and systemd may mount the device at once.
        context.write_udev_properties(names)?;
        if let Err(error) = self.device.announce_change() {
            tracing::warn!(minor, %error, "cannot tell udev of the promotion");
        }
        Ok(self.device)
    }

    /// Deletes the device, even if it is open.
    pub fn remove(self, context: &FrontendContext<'_>) {
        clear(context.run, context.minor, context.handover);
        context.remove_frontend(device_number(context.minor));
    }
}

//! Gives each Secondary minor a block device, if the kind of device allows that.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use drbd_api::status::DeviceStatus;

use super::{Registry, ResourceConfig, ResourceEntry, device_status};
use crate::frontends::StandbyDevice;
use crate::resource_thread::{Outcome, ThreadHandle};

/// How long all standby devices of a resource may delay a takeover. Those that a stuck worker still holds are replaced.
const RESUME_TIMEOUT: Duration = Duration::from_secs(5);

impl Registry {
    /// Creates the standby device of a Secondary minor, unless it has a block device or its size is unknown. A failure
    /// is only logged, because a promotion then creates the device.
    pub(super) fn open_standby(&self, minor: u32) {
        if !self.device_kind.has_standby() {
            return;
        }
        let Ok((entry, volume)) = self.find_minor(minor) else { return };
        let mut config = entry.config.lock();
        // During a takeover, a waiting minor's device is neither among the frontends nor gone.
        let has_device = config.frontends.contains_key(&minor)
            || config.standby.contains_key(&minor)
            || entry.recovery.waiting().contains(&minor);
        let is_secondary =
            config.record.minors.contains_key(&minor) && !config.record.primaries.contains(&minor);
        let is_due = |device: &DeviceStatus| device.size_sectors != 0 && !has_device && is_secondary;
        let Some(device) = device_status(&entry.thread, minor).filter(is_due) else { return };
        let context = self.frontend_context(&entry.thread, minor, volume);
        match StandbyDevice::open(&context, config.geometry(&device)) {
            Ok(standby) => drop(config.standby.insert(minor, standby)),
            Err(error) => log_failure(minor, &error),
        }
    }

    /// Runs a command that may attach a disk or remove a block device, even if it is then refused.
    pub(super) fn keeping_standby(&self, minors: &[u32], command: impl FnOnce() -> Outcome) -> Outcome {
        let outcome = command();
        minors.iter().for_each(|&minor| self.open_standby(minor));
        outcome
    }

    /// Takes over a resource's standby devices from the previous worker. It holds the lock throughout, so that no
    /// command finds a minor without its device.
    pub(super) fn resume_standby(&self, entry: &ResourceEntry, devices: &BTreeMap<u32, ublk::Device>) {
        let mut config = entry.config.lock();
        let began = Instant::now();
        for (&minor, &device) in devices {
            let Some(&(volume, _)) = config.record.minors.get(&minor) else { continue };
            let context = self.frontend_context(&entry.thread, minor, volume);
            match StandbyDevice::resume(&context, device, RESUME_TIMEOUT.saturating_sub(began.elapsed())) {
                Ok(standby) => drop(config.standby.insert(minor, standby)),
                Err(error) => log_failure(minor, &error),
            }
        }
    }

    pub(super) fn remove_standby(&self, thread: &ThreadHandle, config: &mut ResourceConfig, minor: u32) {
        if let Some((standby, &(volume, _))) =
            config.standby.remove(&minor).zip(config.record.minors.get(&minor))
        {
            standby.remove(&self.frontend_context(thread, minor, volume));
        }
    }
}

fn log_failure(minor: u32, error: &std::io::Error) {
    tracing::warn!(minor, %error, "cannot set up the ublk device of a Secondary");
}

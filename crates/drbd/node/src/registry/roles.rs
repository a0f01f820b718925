//! Promotion and demotion of minors, with the opening and closing of their frontends.

use std::io;

use drbd_api::admin::Refusal;
use drbd_api::status::DeviceStatus;
use drbd_engine::event::AdminCommand;
use drbd_format::names::DiskState;

use super::{Registry, ResourceConfig, ResourceEntry, code, device_status, execute, refused};
use crate::frontends::{CloseError, Frontends};
use crate::resource_thread::{Outcome, ThreadHandle};

/// Why the block device and NBD socket that give access to a Primary DRBD device cannot be created.
#[derive(Debug, thiserror::Error)]
pub(super) enum OpenError {
    #[error("the resource's thread has exited")]
    ThreadExited,
    #[error("/dev/drbd{minor}: {error}")]
    Frontends { minor: u32, error: io::Error },
}

impl Registry {
    pub(super) fn primary(&self, minor: u32, force: bool) -> Outcome {
        let (entry, volume) = self.find_minor(minor)?;
        entry.recovery.wait_until_done();
        let mut config = entry.config.lock();
        if entry.recovery.has_failed(minor) {
            self.close_frontends(&entry, &mut config, minor, volume)?;
        }
        let mut warnings = execute(&entry.thread, AdminCommand::Primary { volume, force }, None)?;
        warnings.extend(config.record.names(minor).link());
        if let Err(error) = self.open_frontends(&entry.thread, &mut config, minor) {
            let _ = execute(&entry.thread, AdminCommand::Secondary { volume }, None);
            return Err(refused(code::OPEN_DISK, error));
        }
        config.record.primaries.insert(minor);
        self.handover.store_resource(&config.record);
        Ok(warnings)
    }

    pub(super) fn secondary(&self, minor: u32) -> Outcome {
        let (entry, _) = self.find_minor(minor)?;
        entry.recovery.wait_until_done();
        let mut config = entry.config.lock();
        self.demote(&entry, &mut config, minor)
    }

    pub(super) fn secondary_all(&self, resource: &str) -> Outcome {
        let entry = self.find_resource(resource)?;
        entry.recovery.wait_until_done();
        let minors: Vec<u32> = entry.config.lock().record.minors.keys().copied().collect();
        self.keeping_standby(&minors, || self.demote_all(&entry, &mut entry.config.lock()))
    }

    /// Makes I/O on all devices of the minor's resource fail instead of waiting, so that their users can
    /// close them.
    pub(super) fn give_up(&self, minor: u32) -> Outcome {
        let (entry, _) = self.find_minor(minor)?;
        entry.recovery.give_up();
        entry.recovery.wait_until_done();
        let outcome = execute(&entry.thread, AdminCommand::FailSuspendedIo, None)?;
        entry.config.lock().frontends.values_mut().for_each(Frontends::give_up);
        Ok(outcome)
    }

    /// Makes a DRBD minor Secondary, after closing the block device and NBD socket that give access
    /// to it. If the role change is refused, they are reopened.
    fn demote(&self, entry: &ResourceEntry, config: &mut ResourceConfig, minor: u32) -> Outcome {
        let Some(&(volume, _)) = config.record.minors.get(&minor) else { return Ok(Vec::new()) };
        self.close_frontends(entry, config, minor, volume)?;
        let outcome = execute(&entry.thread, AdminCommand::Secondary { volume }, None);
        if outcome.is_ok() {
            config.record.primaries.remove(&minor);
            self.handover.store_resource(&config.record);
        } else {
            self.reopen_frontends(&entry.thread, config);
        }
        outcome
    }

    /// Makes all minors Secondary. All frontends are closed first, so that a device in use leaves every role as it is.
    pub(super) fn demote_all(&self, entry: &ResourceEntry, config: &mut ResourceConfig) -> Outcome {
        let volumes: Vec<(u32, u16)> =
            config.record.minors.iter().map(|(&minor, &(volume, _))| (minor, volume)).collect();
        for &(minor, volume) in &volumes {
            self.close_frontends(entry, config, minor, volume)
                .inspect_err(|_| self.reopen_frontends(&entry.thread, config))?;
        }
        for (minor, _) in volumes {
            self.demote(entry, config, minor)?;
        }
        Ok(Vec::new())
    }

    /// Gives every Primary minor its frontends back after a refusal.
    fn reopen_frontends(&self, thread: &ThreadHandle, config: &mut ResourceConfig) {
        for minor in config.record.primaries.clone() {
            if let Err(error) = self.open_frontends(thread, config, minor) {
                tracing::error!(
                    error = error.to_string(),
                    "cannot reopen the device after a refused demotion"
                );
            }
        }
    }

    /// Creates the block device and NBD socket that give access to a Primary DRBD minor, unless
    /// they exist or the device's size is zero.
    pub(super) fn open_frontends(
        &self,
        thread: &ThreadHandle,
        config: &mut ResourceConfig,
        minor: u32,
    ) -> Result<(), OpenError> {
        let device = device_status(thread, minor).ok_or(OpenError::ThreadExited)?;
        if device.size_sectors == 0 || config.frontends.contains_key(&minor) {
            return Ok(());
        }
        let geometry = config.geometry(&device);
        let names = config.record.names(minor);
        let context = self.frontend_context(thread, minor, device.volume);
        if config.standby.get(&minor).is_some_and(|standby| !standby.fits(geometry)) {
            self.remove_standby(thread, config, minor);
        }
        let frontends = Frontends::open(&context, geometry, &names, config.standby.remove(&minor))
            .map_err(|error| OpenError::Frontends { minor, error })?;
        config.frontends.insert(minor, frontends);
        Ok(())
    }

    pub(super) fn close_frontends(
        &self,
        entry: &ResourceEntry,
        config: &mut ResourceConfig,
        minor: u32,
        volume: u16,
    ) -> Result<(), Refusal> {
        let context = self.frontend_context(&entry.thread, minor, volume);
        // Without an UpToDate disk every flush fails, which must not prevent the demotion.
        let has_no_data =
            |device: DeviceStatus| ![device.disk, device.peer_disk].contains(&DiskState::UpToDate);
        if let Some(frontends) = config.frontends.get_mut(&minor)
            && device_status(&entry.thread, minor).is_some_and(has_no_data)
        {
            frontends.give_up();
        }
        let (frontends, detail) =
            match config.frontends.remove(&minor).map(|frontends| frontends.close(&context)) {
                None | Some(Ok(())) => {
                    entry.recovery.recovered(minor);
                    return Ok(());
                }
                Some(Err(CloseError::InUse(frontends))) => (frontends, format!("/dev/drbd{minor}")),
                Some(Err(CloseError::Failed(frontends, why))) => {
                    (frontends, format!("/dev/drbd{minor}: {why}"))
                }
            };
        config.frontends.insert(minor, *frontends);
        Err(refused(code::DEVICE_IN_USE, detail))
    }
}

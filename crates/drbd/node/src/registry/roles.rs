//! Promotion and demotion of minors, with the opening and closing of their frontends.

use drbd_engine::admin::Refusal;
use drbd_engine::event::Order;

use super::{Configured, Entry, Registry, code, device_status, lock, order, refused};
use crate::fronts::{Fronts, Geometry, Site, StillOpen};
use crate::names::Names;
use crate::worker::{Handle, Outcome};

impl Registry {
    pub(super) fn primary(&self, minor: u32, force: bool) -> Outcome {
        let (entry, volume) = self.of_minor(minor)?;
        entry.recovery.finish();
        let mut configured = lock(&entry.configured);
        if entry.recovery.has_failed(minor) {
            self.close_fronts(&entry, &mut configured, minor, volume)?;
        }
        let mut warnings: Vec<String> = order(&entry.worker, Order::Primary { volume, force }, None)?;
        warnings.extend(configured.kept.names(minor).link());
        if let Err(error) = self.open_fronts(&entry.worker, &mut configured, minor) {
            let _ = order(&entry.worker, Order::Secondary { volume }, None);
            return Err(refused(code::OPEN_DISK, error));
        }
        configured.kept.primaries.insert(minor);
        self.keeper.store_resource(&configured.kept);
        Ok(warnings)
    }

    pub(super) fn secondary(&self, minor: u32) -> Outcome {
        let (entry, _) = self.of_minor(minor)?;
        entry.recovery.finish();
        let mut configured = lock(&entry.configured);
        self.demote(&entry, &mut configured, minor)
    }

    /// Makes I/O on all devices of the minor's resource fail instead of waiting, so that their users can
    /// close them.
    pub(super) fn give_up(&self, minor: u32) -> Outcome {
        let (entry, _) = self.of_minor(minor)?;
        entry.recovery.give_up();
        entry.recovery.finish();
        let outcome = order(&entry.worker, Order::GiveUp, None)?;
        lock(&entry.configured).fronts.values_mut().for_each(Fronts::give_up);
        Ok(outcome)
    }

    /// Closes the minor's frontends and makes it Secondary. If the engine refuses, the frontends are
    /// reopened.
    pub(super) fn demote(&self, entry: &Entry, configured: &mut Configured, minor: u32) -> Outcome {
        let Some(&(volume, _)) = configured.kept.minors.get(&minor) else { return Ok(Vec::new()) };
        self.close_fronts(entry, configured, minor, volume)?;
        let outcome = order(&entry.worker, Order::Secondary { volume }, None);
        if outcome.is_ok() {
            configured.kept.primaries.remove(&minor);
            self.keeper.store_resource(&configured.kept);
        } else if let Err(error) = self.open_fronts(&entry.worker, configured, minor) {
            tracing::error!(error, "cannot reopen the device after a refused demotion");
        }
        outcome
    }

    /// Creates the frontends of a Primary minor, unless they exist or the device's size is zero.
    pub(super) fn open_fronts(
        &self,
        worker: &Handle,
        configured: &mut Configured,
        minor: u32,
    ) -> Result<(), String> {
        let device = device_status(worker, minor).ok_or("the resource's thread has exited")?;
        if device.size_sectors == 0 || configured.fronts.contains_key(&minor) {
            return Ok(());
        }
        let geometry = Geometry {
            size_bytes: device.size_sectors * units::SECTOR_BYTES,
            block_bytes: device.block_bytes,
            discards: configured.offers_discard(minor),
        };
        let names: Names = configured.kept.names(minor);
        let site = Site { run: &self.run, minor, volume: device.volume, worker, keeper: &self.keeper };
        let fronts =
            Fronts::open(&site, geometry, &names).map_err(|error| format!("/dev/drbd{minor}: {error}"))?;
        configured.fronts.insert(minor, fronts);
        Ok(())
    }

    pub(super) fn close_fronts(
        &self,
        entry: &Entry,
        configured: &mut Configured,
        minor: u32,
        volume: u16,
    ) -> Result<(), Refusal> {
        let site = Site { run: &self.run, minor, volume, worker: &entry.worker, keeper: &self.keeper };
        let (fronts, detail) = match configured.fronts.remove(&minor).map(|fronts| fronts.close(&site)) {
            None | Some(Ok(())) => {
                entry.recovery.recovered(minor);
                return Ok(());
            }
            Some(Err(StillOpen::InUse(fronts))) => (fronts, format!("/dev/drbd{minor}")),
            Some(Err(StillOpen::Failed(fronts, why))) => (fronts, format!("/dev/drbd{minor}: {why}")),
        };
        configured.fronts.insert(minor, *fronts);
        Err(refused(code::DEVICE_IN_USE, detail))
    }
}

//! Restores the resources and devices of the previous worker after a crash or an upgrade.
//!
//! Application I/O waits during the takeover, so within [`RECOVERY_MAX`] every device is either served again
//! or made to fail. The supervisor's record of a resource stays complete throughout, because this worker may
//! crash too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use drbd_api::admin::Refusal;
use drbd_engine::event::AdminCommand;

use super::{Registry, ResourceConfig, ResourceEntry, device_status, execute};
use crate::backing;
use crate::frontends::{self, Frontends};
use crate::handover::{InheritedFrontends, InheritedState, ResourceRecord};
use crate::resource_thread::{self, Outcome, ServiceMode};
use crate::restart::RECOVERY_MAX;

/// The longest time for which a new worker delays commands while it restores the previous worker's resources,
/// so that they rarely see a half-restored state. Shorter than the tools' 5 s connection timeout.
const COMMAND_DELAY_MAX: Duration = Duration::from_secs(3);

/// How long to retry a disk that the previous worker's last operations still hold open.
const DISK_CLAIM_TIMEOUT: Duration = Duration::from_secs(10);

const POLL: Duration = Duration::from_millis(20);

/// Restores one resource in a new worker after a crash or an upgrade. Each resource is restored on its own
/// thread.
struct Takeover {
    registry: Arc<Registry>,
    entry: ResourceEntry,
    record: ResourceRecord,
    frontends: BTreeMap<u32, InheritedFrontends>,
    standby: BTreeMap<u32, ublk::Device>,
    began: Instant,
}

impl Registry {
    /// Restores the state that the previous worker stored with the supervisor. Slow steps continue in the
    /// background.
    pub fn take_over(self: &Arc<Self>, inherited: InheritedState) -> std::io::Result<()> {
        let InheritedState { resources, mut frontends, mut standby, leased_resources, .. } = inherited;
        frontends::clear_leftovers(&self.run, &self.handover, |minor| {
            frontends.contains_key(&minor) || standby.contains_key(&minor)
        });
        let mut takeovers: Vec<Takeover> = Vec::new();
        for record in resources {
            tracing::info!(resource = record.name, "taking over");
            let own: BTreeMap<u32, InheritedFrontends> =
                frontends.extract_if(.., |minor, _| record.minors.contains_key(minor)).collect();
            match self.restore(&record, |minor| own.contains_key(&minor) || standby.contains_key(&minor)) {
                Ok(entry) => {
                    entry.requires_lease.store(leased_resources.contains(&record.name), Relaxed);
                    entry.recovery.begin(record.primaries.iter().chain(own.keys()).copied().collect());
                    let registry = Arc::clone(self);
                    let began = Instant::now();
                    let standby: BTreeMap<u32, ublk::Device> =
                        standby.extract_if(.., |minor, _| record.minors.contains_key(minor)).collect();
                    takeovers.push(Takeover { registry, entry, record, frontends: own, standby, began });
                }
                Err(refusal) => {
                    log_failure(&record.name, &refusal);
                    frontends.extend(own);
                }
            }
        }
        for (minor, lost) in frontends {
            lost.abandon(|| frontends::clear(&self.run, minor, &self.handover));
        }
        standby.into_keys().for_each(|minor| frontends::clear(&self.run, minor, &self.handover));
        let (running, all_finished) = channel::<()>();
        for takeover in takeovers {
            let running = running.clone();
            std::thread::Builder::new().name("takeover".to_owned()).spawn(move || {
                takeover.run();
                drop(running);
            })?;
        }
        drop(running);
        let _ = all_finished.recv_timeout(COMMAND_DELAY_MAX);
        Ok(())
    }

    /// Recreates a resource with its minors and their names under /dev, but without disks or a connection.
    fn restore(
        &self,
        record: &ResourceRecord,
        has_device: impl Fn(u32) -> bool,
    ) -> Result<ResourceEntry, Refusal> {
        let entry = self.start(record.clone())?;
        self.resources.lock().insert(record.name.clone(), entry.clone());
        for (&minor, &(volume, _)) in &record.minors {
            self.add_volume(&entry, &record.name, minor, volume)?;
            if has_device(minor) {
                record.names(minor).link();
            } else {
                record.names(minor).reserve();
            }
        }
        Ok(entry)
    }
}

fn log_failure(resource: &str, refusal: &Refusal) {
    tracing::error!(resource, ?refusal, "cannot restore part of a resource after the worker restart");
}

impl Takeover {
    fn run(mut self) {
        self.registry.resume_standby(&self.entry, &self.standby);
        self.attach_disks();
        if self.entry.requires_lease.load(Relaxed) {
            // The write lease may have expired meanwhile, so block writes until the cluster renews it.
            self.entry.thread.send(resource_thread::ThreadCommand::WriteLease(Some(0)));
        }
        let mut waiting: Vec<(u32, u16)> = Vec::new();
        for (minor, (volume, _)) in self.record.minors.clone() {
            if !self.record.primaries.contains(&minor) {
                if self.frontends.contains_key(&minor) {
                    self.fail(minor, volume);
                }
                self.registry.open_standby(minor);
            } else if !self.needs_peer(minor) && self.promote(minor, volume) {
                self.serve(minor, volume);
            } else {
                waiting.push((minor, volume));
            }
        }
        if let Some(connect) = &self.record.connect
            && let Err(refusal) = self.registry.connect(&self.record.name, connect.clone())
        {
            log_failure(&self.record.name, &refusal);
        }
        while !waiting.is_empty() && !self.has_expired() {
            waiting.retain(|&(minor, volume)| {
                let device = device_status(&self.entry.thread, minor);
                let is_primary = device
                    .is_some_and(|device| self.record.policy().should_promote(&device, self.began.elapsed()))
                    && self.promote(minor, volume);
                if is_primary {
                    self.serve(minor, volume);
                }
                !is_primary
            });
            // Add jitter: if both nodes request a state change at the same moment, both are refused.
            std::thread::sleep(POLL * (1 + getrandom::u32().unwrap_or(0) % 4));
        }
        for (minor, volume) in waiting {
            self.fail(minor, volume);
        }
    }

    /// Attaches the disks that the previous worker had attached. If one fails, its minor stays diskless and
    /// can still use the peer's data.
    fn attach_disks(&self) {
        for (&minor, (_, attach)) in &self.record.minors {
            let Some(attach) = attach else { continue };
            while let Err(refusal) = self.registry.attach(minor, attach.clone()) {
                if !backing::is_claimed(&refusal) || self.began.elapsed() >= DISK_CLAIM_TIMEOUT {
                    log_failure(&self.record.name, &refusal);
                    break;
                }
                std::thread::sleep(POLL);
            }
        }
    }

    fn needs_peer(&self, minor: u32) -> bool {
        self.record.policy().needs_peer(self.entry.config.lock().degraded.contains(&minor))
    }

    fn has_expired(&self) -> bool {
        self.began.elapsed() >= RECOVERY_MAX || self.entry.recovery.is_given_up()
    }

    /// Tries once to promote a minor that was Primary before the worker restarted. May wait for the
    /// fence-peer handler, but not beyond the deadline for restoring the resource.
    fn promote(&self, minor: u32, volume: u16) -> bool {
        let (reply, response) = channel();
        let promotion = AdminCommand::Primary { volume, force: false };
        self.entry.thread.send(resource_thread::ThreadCommand::Admin {
            command: promotion,
            disk: None,
            reply,
        });
        loop {
            match response.recv_timeout(POLL) {
                Ok(outcome) => return outcome.is_ok(),
                Err(RecvTimeoutError::Disconnected) => return false,
                Err(RecvTimeoutError::Timeout) if self.has_expired() => break,
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
        let entry = self.entry.clone();
        std::thread::spawn(move || undo_late_promotion(&entry, minor, volume, &response));
        false
    }

    /// Resumes I/O on the block device of a minor that is Primary again after a worker restart, or creates a
    /// new block device if the old one is lost.
    fn serve(&mut self, minor: u32, volume: u16) {
        let entry = self.entry.clone();
        let mut config = entry.config.lock();
        self.resume(&mut config, minor, volume, ServiceMode::Normal);
        if let Err(error) = self.registry.open_frontends(&entry.thread, &mut config, minor) {
            tracing::error!(
                minor,
                error = error.to_string(),
                "cannot restore the device after the worker restart"
            );
        }
        entry.recovery.recovered(minor);
    }

    /// Gives up promoting a minor after a worker restart. The minor stays Secondary and its block device
    /// fails all I/O permanently, because the caches of the device's users may become stale from now on.
    fn fail(&mut self, minor: u32, volume: u16) {
        tracing::error!(minor, "the new worker did not become Primary; the device fails all I/O");
        let entry = self.entry.clone();
        let mut config = entry.config.lock();
        config.record.primaries.remove(&minor);
        self.registry.handover.store_resource(&config.record);
        self.resume(&mut config, minor, volume, ServiceMode::Failing);
        entry.recovery.failed(minor);
    }

    fn resume(&mut self, config: &mut ResourceConfig, minor: u32, volume: u16, service: ServiceMode) {
        let Some(inherited) = self.frontends.remove(&minor) else { return };
        let context = self.registry.frontend_context(&self.entry.thread, minor, volume);
        let block_bytes = device_status(context.thread, minor).map_or(512, |device| device.block_bytes);
        match Frontends::resume(&context, block_bytes, config.offers_discard(minor), inherited, service) {
            Ok(resumed) => drop(config.frontends.insert(minor, resumed)),
            Err(error) => {
                tracing::error!(minor, %error, "cannot restore the device after the worker restart")
            }
        }
    }
}

/// Waits for the result of a promotion that the restarted worker has already given up on, and demotes the
/// minor if it succeeded after all. Otherwise the minor would be Primary with a device that fails all I/O.
fn undo_late_promotion(entry: &ResourceEntry, minor: u32, volume: u16, response: &Receiver<Outcome>) {
    if matches!(response.recv(), Ok(Ok(_))) {
        entry.recovery.wait_until_done();
        let config = entry.config.lock();
        if !config.record.primaries.contains(&minor) {
            let _ = execute(&entry.thread, AdminCommand::Secondary { volume }, None);
        }
    }
}

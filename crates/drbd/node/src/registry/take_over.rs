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

use drbd_engine::admin::{Command, Refusal};
use drbd_engine::event::Order;
use drbd_engine::status::DeviceStatus;
use drbd_format::names::{ConnectionState, DiskState};

use super::{Configured, Entry, Registry, device_status, lock, order};
use crate::backing;
use crate::fronts::{self, Fronts, Service};
use crate::kept::{Inheritance, KeptFronts, KeptResource};
use crate::worker::{self, Outcome};

/// How long commands are held back, so that they rarely see a partial takeover. Shorter than the tools' 5 s
/// connection timeout.
const QUIET_MAX: Duration = Duration::from_secs(3);

/// How long to retry a disk that the previous worker's last operations still hold open.
const DISK_PATIENCE: Duration = Duration::from_secs(10);

/// How long a promotion waits for a resync to this node. A Primary that loses its sync source midway has no
/// usable data.
const RESYNC_PATIENCE: Duration = Duration::from_secs(5);

/// How long a promotion waits for the peer before the fencing policy applies. Longer than the default
/// `connect-int`.
const PEER_PATIENCE: Duration = Duration::from_secs(15);

/// A device whose minor is not Primary after this time fails all I/O.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

const POLL: Duration = Duration::from_millis(20);

/// The takeover of one resource, which runs on its own thread.
struct Takeover {
    registry: Arc<Registry>,
    entry: Entry,
    kept: KeptResource,
    fronts: BTreeMap<u32, KeptFronts>,
    began: Instant,
}

impl Registry {
    /// Restores the state that the previous worker stored with the supervisor. Slow steps continue in the
    /// background.
    pub fn take_over(self: &Arc<Self>, inheritance: Inheritance) -> std::io::Result<()> {
        let Inheritance { resources, mut fronts, permits, .. } = inheritance;
        fronts::clear_leftovers(&self.run, &self.keeper, |minor| fronts.contains_key(&minor));
        let mut takeovers: Vec<Takeover> = Vec::new();
        for kept in resources {
            tracing::info!(resource = kept.name, "taking over");
            let own: BTreeMap<u32, KeptFronts> =
                fronts.extract_if(.., |minor, _| kept.minors.contains_key(minor)).collect();
            match self.restore(&kept, &own) {
                Ok(entry) => {
                    entry.has_permit.store(permits.contains(&kept.name), Relaxed);
                    entry.recovery.begin(kept.primaries.iter().chain(own.keys()).copied().collect());
                    let (registry, began) = (Arc::clone(self), Instant::now());
                    takeovers.push(Takeover { registry, entry, kept, fronts: own, began });
                }
                Err(refusal) => {
                    complain(&kept.name, &refusal);
                    fronts.extend(own);
                }
            }
        }
        for (minor, lost) in fronts {
            lost.abandon(|| fronts::clear(&self.run, minor, &self.keeper));
        }
        let (running, all_ended) = channel::<()>();
        for takeover in takeovers {
            let running = running.clone();
            std::thread::Builder::new().name("takeover".to_owned()).spawn(move || {
                takeover.run();
                drop(running);
            })?;
        }
        drop(running);
        let _ = all_ended.recv_timeout(QUIET_MAX);
        Ok(())
    }

    /// Recreates a resource with its minors and their names under /dev, but without disks or a connection.
    fn restore(&self, kept: &KeptResource, fronts: &BTreeMap<u32, KeptFronts>) -> Result<Entry, Refusal> {
        let entry: Entry = self.start(kept.clone())?;
        lock(&self.resources).insert(kept.name.clone(), entry.clone());
        for (&minor, &(volume, _)) in &kept.minors {
            self.add_volume(&entry, &kept.name, minor, volume)?;
            if fronts.contains_key(&minor) {
                kept.names(minor).link();
            } else {
                kept.names(minor).reserve();
            }
        }
        Ok(entry)
    }
}

fn complain(resource: &str, refusal: &Refusal) {
    tracing::error!(resource, ?refusal, "cannot restore part of a resource after the worker restart");
}

impl Takeover {
    fn run(mut self) {
        self.attach_disks();
        if self.entry.has_permit.load(Relaxed) {
            // The write lease may have expired meanwhile, so block writes until the cluster renews it.
            self.entry.worker.send(worker::Command::Permit(Some(0)));
        }
        let mut waiting: Vec<(u32, u16)> = Vec::new();
        for (minor, (volume, _)) in self.kept.minors.clone() {
            if !self.kept.primaries.contains(&minor) {
                if self.fronts.contains_key(&minor) {
                    self.fail(minor, volume);
                }
            } else if !self.needs_peer(minor) && self.promote(minor, volume) {
                self.serve(minor, volume);
            } else {
                waiting.push((minor, volume));
            }
        }
        if let Some(connect) = &self.kept.connect
            && let Err(refusal) = self.registry.connect(&self.kept.name, connect.clone())
        {
            complain(&self.kept.name, &refusal);
        }
        while !waiting.is_empty() && !self.is_over() {
            waiting.retain(|&(minor, volume)| {
                let device: Option<DeviceStatus> = device_status(&self.entry.worker, minor);
                let is_primary: bool = device.is_some_and(|device| is_due(&device, self.began.elapsed()))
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

    /// Attaches the recorded disks. If one fails, its minor stays diskless and can still use the peer's data.
    fn attach_disks(&self) {
        for (&minor, (_, attach)) in &self.kept.minors {
            let Some(attach) = attach else { continue };
            while let Err(refusal) = self.registry.attach(minor, attach.clone()) {
                if !backing::is_claimed(&refusal) || self.began.elapsed() >= DISK_PATIENCE {
                    complain(&self.kept.name, &refusal);
                    break;
                }
                std::thread::sleep(POLL);
            }
        }
    }

    /// Whether promoting before the handshake would be harmful: it would fence a healthy peer, or cause a
    /// split brain with a peer that is also Primary.
    fn needs_peer(&self, minor: u32) -> bool {
        let fences: bool = self.kept.minors.values().any(
            |(_, attach)| matches!(attach, Some(Command::Attach { options, .. }) if options.fencing != 0),
        );
        let allows_two: bool = matches!(&self.kept.connect, Some(Command::Connect { options, .. }) if options.allow_two_primaries);
        fences || allows_two && !lock(&self.entry.configured).degraded.contains(&minor)
    }

    fn is_over(&self) -> bool {
        self.began.elapsed() >= RECOVERY_MAX || self.entry.recovery.is_given_up()
    }

    /// Tries once to promote the minor. May wait for the fence-peer handler, but not beyond the takeover's
    /// deadline.
    fn promote(&self, minor: u32, volume: u16) -> bool {
        let (reply, answer) = channel();
        let promotion = Order::Primary { volume, force: false };
        self.entry.worker.send(worker::Command::Order { order: promotion, disk: None, reply });
        loop {
            match answer.recv_timeout(POLL) {
                Ok(outcome) => return outcome.is_ok(),
                Err(RecvTimeoutError::Disconnected) => return false,
                Err(RecvTimeoutError::Timeout) if self.is_over() => break,
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
        let entry: Entry = self.entry.clone();
        std::thread::spawn(move || undo_late_promotion(&entry, minor, volume, &answer));
        false
    }

    /// Resumes the device of a minor that is Primary again, or creates a new device if the old one is lost.
    fn serve(&mut self, minor: u32, volume: u16) {
        let entry: Entry = self.entry.clone();
        let mut configured = lock(&entry.configured);
        self.resume(&mut configured, minor, volume, Service::Normal);
        if let Err(error) = self.registry.open_fronts(&entry.worker, &mut configured, minor) {
            tracing::error!(minor, error, "cannot restore the device after the worker restart");
        }
        entry.recovery.recovered(minor);
    }

    /// Leaves the minor Secondary and makes its device fail permanently, because its users' caches may become
    /// stale from now on.
    fn fail(&mut self, minor: u32, volume: u16) {
        tracing::error!(minor, "the new worker did not become Primary; the device fails all I/O");
        let entry: Entry = self.entry.clone();
        let mut configured = lock(&entry.configured);
        configured.kept.primaries.remove(&minor);
        self.registry.keeper.store_resource(&configured.kept);
        self.resume(&mut configured, minor, volume, Service::Failing);
        entry.recovery.failed(minor);
    }

    fn resume(&mut self, configured: &mut Configured, minor: u32, volume: u16, service: Service) {
        let Some(kept) = self.fronts.remove(&minor) else { return };
        let Registry { run, keeper, .. } = &*self.registry;
        let site = fronts::Site { run, minor, volume, worker: &self.entry.worker, keeper };
        let block_bytes: u32 = device_status(site.worker, minor).map_or(512, |device| device.block_bytes);
        match Fronts::resume(&site, block_bytes, configured.offers_discard(minor), kept, service) {
            Ok(resumed) => drop(configured.fronts.insert(minor, resumed)),
            Err(error) => tracing::error!(minor, %error, "cannot restore the device after the worker restart"),
        }
    }
}

/// Demotes a minor whose promotion succeeds only after its device was failed, which would leave an unused
/// Primary.
fn undo_late_promotion(entry: &Entry, minor: u32, volume: u16, answer: &Receiver<Outcome>) {
    if matches!(answer.recv(), Ok(Ok(_))) {
        entry.recovery.finish();
        let configured = lock(&entry.configured);
        if !configured.kept.primaries.contains(&minor) {
            let _ = order(&entry.worker, Order::Secondary { volume }, None);
        }
    }
}

/// Whether to attempt a promotion, given the time `elapsed` since the takeover began.
fn is_due(device: &DeviceStatus, elapsed: Duration) -> bool {
    if device.connection.is_connected() {
        return matches!(device.disk, DiskState::UpToDate | DiskState::Diskless)
            || elapsed >= RESYNC_PATIENCE;
    }
    device.connection == ConnectionState::StandAlone
        || device.peer_disk <= DiskState::Outdated
        || elapsed >= PEER_PATIENCE
}

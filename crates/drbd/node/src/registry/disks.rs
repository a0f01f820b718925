//! The commands that attach, detach, resize and configure backing devices.

use std::time::{Duration, Instant};

use drbd_api::admin::{Command, DiskOptions, ResizeParams};
use drbd_api::code::IN_TRANSIENT_STATE;
use drbd_api::status::DeviceStatus;
use drbd_engine::event::AdminCommand;
use drbd_format::names::{DiskState, Role};

use super::{Registry, code, execute, refused};
use crate::backing;
use crate::resource_thread::{Outcome, ThreadCommand, ThreadHandle};
use crate::restart;

/// How long an attach or a resize waits for the peer's answer. By default a silent peer is dropped sooner.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(30);

const OUTCOME_POLL: Duration = Duration::from_millis(10);

impl Registry {
    pub(super) fn disk_options(&self, minor: u32, options: DiskOptions) -> Outcome {
        let (entry, volume) = self.find_minor(minor)?;
        let mut config = entry.config.lock();
        let change = AdminCommand::DiskOptions { volume, options: options.clone() };
        let Some((_, Some(Command::Attach { options: recorded, .. }))) = config.record.minors.get_mut(&minor)
        else {
            return execute(&entry.thread, change, None);
        };
        self.resync_groups.set_dependency(minor, options.resync_after)?;
        let outcome = execute(&entry.thread, change, None)
            .inspect_err(|_| drop(self.resync_groups.set_dependency(minor, recorded.resync_after)))?;
        *recorded = options;
        self.handover.store_resource(&config.record);
        Ok(outcome)
    }

    /// Resizes a volume, and returns once the peer has answered and a Primary's block device has the new size. The
    /// wait does not hold the resource's lock, so that a `disconnect` can end it.
    pub(super) fn resize(&self, minor: u32, params: ResizeParams) -> Outcome {
        let (entry, volume) = self.find_minor(minor)?;
        let thread = &entry.thread;
        let mut config = entry.config.lock();
        let former_sectors = device_status(thread, volume).map_or(0, |device| device.size_sectors);
        let mut warnings =
            execute(&entry.thread, AdminCommand::Resize { volume, resize_params: params }, None)?;
        if let Some((_, Some(Command::Attach { options, .. }))) = config.record.minors.get_mut(&minor) {
            options.size_sectors = params.size_sectors;
        }
        self.handover.store_resource(&config.record);
        drop(config);
        warnings.extend(await_outcome(thread, || AdminCommand::ResizeOutcome { volume, former_sectors })?);
        if device_status(thread, volume).is_some_and(|device| device.role == Role::Primary)
            && let Some(resizer) = thread.request(|reply| ThreadCommand::Resizer { volume, reply }).flatten()
        {
            resizer().map_err(|error| {
                let detail = format!("the volume has its new size, but its block device does not: {error}");
                refused(code::INTERRUPTED, detail)
            })?;
        }
        Ok(warnings)
    }

    /// Attaches a disk, and succeeds only if the comparison with the peer's lets it stay. The wait does not hold the
    /// resource's lock, so that a `disconnect` can end it.
    pub(super) fn attach_and_compare(&self, minor: u32, command: Command) -> Outcome {
        let warnings = self.attach(minor, command)?;
        let (entry, volume) = self.find_minor(minor)?;
        let Err(refusal) = await_outcome(&entry.thread, || AdminCommand::AttachOutcome { volume }) else {
            return Ok(warnings);
        };
        // The next worker must not repeat an attach that was refused.
        let mut config = entry.config.lock();
        if !has_disk(&entry.thread, volume)
            && let Some((_, attach)) = config.record.minors.get_mut(&minor)
        {
            *attach = None;
            self.handover.store_resource(&config.record);
        }
        Err(refusal)
    }

    pub(super) fn attach(&self, minor: u32, command: Command) -> Outcome {
        let (entry, volume) = self.find_minor(minor)?;
        let mut config = entry.config.lock();
        let Command::Attach { disk, meta_disk, meta_index, options, .. } = &command else {
            return Ok(Vec::new());
        };
        if config.record.minors.get(&minor).is_some_and(|(_, attached)| attached.is_some())
            && has_disk(&entry.thread, volume)
        {
            return Err(refused(code::DISK_CONFIGURED, ""));
        }
        let (open, found) = backing::open_disk(disk, meta_disk, *meta_index)?;
        let flags = found.superblock.flags;
        let discards = found.discard_granularity_bytes != 0;
        let attach = AdminCommand::Attach { volume, disk: Box::new(found), options: options.clone() };
        self.resync_groups.set_dependency(minor, options.resync_after)?;
        let mut warnings = execute(&entry.thread, attach, Some(open))
            .inspect_err(|_| drop(self.resync_groups.set_dependency(minor, None)))?;
        if restart::was_degraded(flags) {
            config.degraded.insert(minor);
        } else {
            config.degraded.remove(&minor);
        }
        if discards {
            config.without_discard.remove(&minor);
        } else {
            config.without_discard.insert(minor);
        }
        let former_names = config.record.names(minor);
        config.record.last_disks.insert(minor, disk.clone());
        config.record.minors.insert(minor, (volume, Some(command)));
        self.handover.store_resource(&config.record);
        let names = config.record.names(minor);
        former_names.unlink(&names);
        warnings.extend(names.link());
        Ok(warnings)
    }

    pub(super) fn detach(&self, minor: u32, force: bool) -> Outcome {
        let (entry, volume) = self.find_minor(minor)?;
        if force {
            // Force the detach before taking the lock: the command that holds it may be waiting for this
            // disk.
            execute(&entry.thread, AdminCommand::ForceDetach { volume }, None)?;
        }
        let mut config = entry.config.lock();
        let outcome = execute(&entry.thread, AdminCommand::Detach { volume }, None)?;
        config.record.minors.insert(minor, (volume, None));
        self.handover.store_resource(&config.record);
        Ok(outcome)
    }
}

/// Repeats a query until its answer is no longer `IN_TRANSIENT_STATE`, or the timeout has passed.
fn await_outcome(thread: &ThreadHandle, query: impl Fn() -> AdminCommand) -> Outcome {
    let began = Instant::now();
    loop {
        match execute(thread, query(), None) {
            Err(refusal) if refusal.code == IN_TRANSIENT_STATE && began.elapsed() < OUTCOME_TIMEOUT => {
                std::thread::sleep(OUTCOME_POLL)
            }
            outcome => return outcome,
        }
    }
}

fn device_status(thread: &ThreadHandle, volume: u16) -> Option<DeviceStatus> {
    thread.request(ThreadCommand::Status)?.devices.into_iter().find(|device| device.volume == volume)
}

fn has_disk(thread: &ThreadHandle, volume: u16) -> bool {
    thread.request(ThreadCommand::Status).is_some_and(|status| {
        status.role != Role::Unknown
            && status.devices.iter().any(|d| d.volume == volume && d.disk != DiskState::Diskless)
    })
}

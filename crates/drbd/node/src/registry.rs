//! The daemon's table of resources, and the execution of drbdsetup's commands on them.

mod check;
mod connection;
mod creation;
mod disks;
mod queries;
mod recovery;
mod removal;
mod roles;
mod shutdown;
mod standby;
mod takeover;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use drbd_api::admin::{Command, Refusal, ResourceOptions, Response};
use drbd_api::status::DeviceStatus;
use drbd_engine::event::AdminCommand;
use parking_lot::Mutex;

use crate::event_log::EventLog;
use crate::frontends::{DeviceKind, FrontendContext, Frontends, Geometry, StandbyDevice};
use crate::handover::{HandoverStore, ResourceRecord};
use crate::resource_thread::{self, OpenDisk, Outcome, ThreadHandle};
use crate::resync_groups::ResyncGroups;
use recovery::Recovery;

/// The values of DRBD's `enum drbd_ret_code` that the daemon returns itself, without involving the engine.
mod code {
    pub const DEVICE_IN_USE: i32 = -12;
    pub const LOCAL_ADDRESS: i32 = 102;
    pub const PEER_ADDRESS: i32 = 103;
    pub const NO_MEMORY: i32 = 122;
    pub const DISK_CONFIGURED: i32 = 124;
    pub const MINOR_INVALID: i32 = 127;
    pub const INTERRUPTED: i32 = 129;
    pub const RESOURCE_NOT_KNOWN: i32 = 158;
    pub const MINOR_CONFIGURED: i32 = 160;
    pub const MINOR_OR_VOLUME_EXISTS: i32 = 161;
    pub const INVALID_REQUEST: i32 = 162;
    pub const NET_CONFIGURED: i32 = 125;
    pub const OPEN_DISK: i32 = 104;
    pub const RESOURCE_IN_USE: i32 = 159;
}

fn refused(code: i32, detail: impl std::fmt::Display) -> Refusal {
    Refusal { code, detail: detail.to_string() }
}

/// The DRBD daemon's settings and open block devices for one resource, which drbdsetup commands change. The
/// lock around it serializes the commands on that resource.
struct ResourceConfig {
    record: ResourceRecord,
    frontends: BTreeMap<u32, Frontends>,
    /// No minor has both frontends and a standby device.
    standby: BTreeMap<u32, StandbyDevice>,
    /// Minors whose meta-data showed at attach time that this node had been Primary without a peer.
    degraded: BTreeSet<u32>,
    /// Minors whose most recent backing device does not support discards.
    without_discard: BTreeSet<u32>,
}

impl ResourceConfig {
    fn new(record: ResourceRecord) -> Self {
        Self {
            record,
            frontends: BTreeMap::new(),
            standby: BTreeMap::new(),
            degraded: BTreeSet::new(),
            without_discard: BTreeSet::new(),
        }
    }

    /// Whether the minor offers discards. Following drbd.conf(5), it does not if they would have to be
    /// written as zeroes locally.
    fn offers_discard(&self, minor: u32) -> bool {
        match self.record.minors.get(&minor) {
            Some((_, Some(Command::Attach { options, .. }))) => {
                options.discard_zeroes_if_aligned && !self.without_discard.contains(&minor)
            }
            _ => true,
        }
    }

    fn geometry(&self, device: &DeviceStatus) -> Geometry {
        Geometry {
            size_bytes: device.size_sectors * units::SECTOR_BYTES,
            block_bytes: device.block_bytes,
            discards: self.offers_discard(device.minor),
        }
    }
}

/// A shared handle to one DRBD resource in the daemon: its thread, its configuration, and the progress of its
/// recovery after a daemon restart.
#[derive(Clone)]
struct ResourceEntry {
    thread: ThreadHandle,
    config: Arc<Mutex<ResourceConfig>>,
    recovery: Arc<Recovery>,
    /// The resource may write only while it holds the cluster's write lease.
    requires_lease: Arc<AtomicBool>,
}

/// All resources of this node, shared by the control threads.
///
/// Commands on one resource are serialized by that resource's configuration lock, which may be held while
/// waiting for a disk or the peer. Status requests and lease renewals therefore never wait for that lock.
/// Every configuration change is also stored with the supervisor.
pub struct Registry {
    run: PathBuf,
    device_kind: DeviceKind,
    handover: Arc<HandoverStore>,
    resources: Mutex<BTreeMap<String, ResourceEntry>>,
    /// The resource and volume of each minor. Has its own lock, so a lookup never waits for another
    /// resource's command.
    minors: Mutex<BTreeMap<u32, (String, u16)>>,
    resync_groups: Arc<ResyncGroups>,
    event_log: Arc<EventLog>,
}

impl Registry {
    /// Creates the DRBD daemon's table of resources, initially empty. The FUSE files and sockets through
    /// which the devices are accessed will be created under the directory `run`.
    pub fn new(run: PathBuf, device_kind: DeviceKind, handover: HandoverStore) -> Self {
        Self {
            run,
            device_kind,
            handover: Arc::new(handover),
            resources: Mutex::default(),
            minors: Mutex::default(),
            resync_groups: Arc::default(),
            event_log: Arc::default(),
        }
    }

    /// Executes a command from the control socket and waits for its result.
    pub fn handle_command(&self, command: Command) -> Response {
        let outcome = match command {
            Command::Status { resource: None } => return Response::Status(self.status()),
            Command::Status { resource: Some(name) } => {
                let mut all = self.status();
                all.retain(|r| r.name == name);
                return match all.is_empty() {
                    true => Response::Refused(refused(code::RESOURCE_NOT_KNOWN, "unknown resource")),
                    false => Response::Status(all),
                };
            }
            Command::Follow { seen } => {
                let (count, changes) = match seen {
                    Some(seen) => self.event_log.wait_for_changes(seen),
                    None => (self.event_log.count(), Some(Vec::new())),
                };
                return Response::Changes { count, changes };
            }
            Command::Show { resource } => {
                return Response::Configuration(self.configurations(resource.as_deref()));
            }
            Command::NewResource { resource, options } => self.new_resource(&resource, options),
            Command::ResourceOptions { resource, options } => self.resource_options(&resource, options),
            Command::NewMinor { resource, minor, volume, is_implicit, alias } => {
                self.new_minor(&resource, minor, volume, is_implicit, alias)
            }
            Command::Attach { minor, .. } => {
                self.keeping_standby(&[minor], || self.attach_and_compare(minor, command))
            }
            Command::Detach { minor, force } => self.detach(minor, force),
            Command::DiskOptions { minor, options } => self.disk_options(minor, options),
            Command::Connect { ref resource, .. } => self.connect(&resource.clone(), command),
            Command::NetOptions { resource, options } => self.net_options(&resource, options),
            Command::Disconnect { resource, force } => self.disconnect(&resource, force),
            Command::Primary { minor, force } => {
                self.keeping_standby(&[minor], || self.primary(minor, force))
            }
            Command::Secondary { minor } => self.keeping_standby(&[minor], || self.secondary(minor)),
            Command::SecondaryAll { resource } => self.secondary_all(&resource),
            Command::PauseSync { minor } => {
                self.execute_on_minor(minor, |volume| AdminCommand::PauseSync { volume, paused: true })
            }
            Command::ResumeSync { minor } => {
                self.execute_on_minor(minor, |volume| AdminCommand::PauseSync { volume, paused: false })
            }
            Command::SuspendIo { minor } => self.execute_on_minor(minor, |_| AdminCommand::SuspendIo),
            Command::GiveUp { minor } => self.give_up(minor),
            Command::Permit { until_ns } => self.set_write_lease(until_ns),
            Command::ResumeIo { minor } => {
                self.execute_on_minor(minor, |volume| AdminCommand::ResumeIo { volume })
            }
            Command::Outdate { minor } => {
                self.execute_on_minor(minor, |volume| AdminCommand::Outdate { volume })
            }
            Command::Invalidate { minor } => {
                self.execute_on_minor(minor, |volume| AdminCommand::Invalidate { volume })
            }
            Command::InvalidateRemote { minor } => {
                self.execute_on_minor(minor, |volume| AdminCommand::InvalidateRemote { volume })
            }
            Command::Verify { minor, start_sector, stop_sector } => self
                .execute_on_minor(minor, |volume| AdminCommand::Verify { volume, start_sector, stop_sector }),
            Command::Resize { minor, params } => self.resize(minor, params),
            Command::NewCurrentUuid { minor, clear_bitmap } => {
                self.execute_on_minor(minor, |volume| AdminCommand::NewCurrentUuid { volume, clear_bitmap })
            }
            Command::DelMinor { minor } => self.del_minor(minor),
            Command::DelResource { resource } => self.del_resource(&resource),
            Command::Down { resource } => self.down(&resource),
            Command::Check { command } => self.check(&command),
            Command::CheckUpgrade => self.check_upgrade(),
            Command::Upgrade => self.upgrade(),
            Command::Shutdown => self.shutdown(),
        };
        match outcome {
            Ok(warnings) => Response::Done { warnings },
            Err(refusal) => Response::Refused(refusal),
        }
    }

    /// Tells every DRBD resource until when the cluster allows this node to write; `None` removes the limit.
    /// It does not take the resources' configuration locks, because a command that is waiting for a disk may
    /// hold one.
    fn set_write_lease(&self, until_ns: Option<u64>) -> Outcome {
        for (name, entry) in self.resources.lock().iter() {
            if entry.requires_lease.swap(until_ns.is_some(), Relaxed) != until_ns.is_some() {
                self.handover.store_lease_required(name, until_ns.is_some());
            }
            entry.thread.send(resource_thread::ThreadCommand::WriteLease(until_ns));
        }
        Ok(Vec::new())
    }

    /// Whether no resource is configured.
    pub fn is_empty(&self) -> bool {
        self.resources.lock().is_empty()
    }

    fn find_resource(&self, resource: &str) -> Result<ResourceEntry, Refusal> {
        self.resources
            .lock()
            .get(resource)
            .cloned()
            .ok_or_else(|| refused(code::RESOURCE_NOT_KNOWN, "unknown resource"))
    }

    fn find_minor(&self, minor: u32) -> Result<(ResourceEntry, u16), Refusal> {
        let (resource, volume) = self
            .minors
            .lock()
            .get(&minor)
            .cloned()
            .ok_or_else(|| refused(code::MINOR_INVALID, "unknown minor"))?;
        Ok((self.find_resource(&resource)?, volume))
    }

    fn frontend_context<'a>(
        &'a self,
        thread: &'a ThreadHandle,
        minor: u32,
        volume: u16,
    ) -> FrontendContext<'a> {
        FrontendContext {
            run: &self.run,
            kind: self.device_kind,
            minor,
            volume,
            thread,
            handover: &self.handover,
        }
    }

    fn execute_on_minor(&self, minor: u32, what: impl FnOnce(u16) -> AdminCommand) -> Outcome {
        let (entry, volume) = self.find_minor(minor)?;
        execute(&entry.thread, what(volume), None)
    }

    fn resource_options(&self, resource: &str, options: ResourceOptions) -> Outcome {
        let entry = self.find_resource(resource)?;
        let mut config = entry.config.lock();
        let outcome = execute(&entry.thread, AdminCommand::ResourceOptions(options.clone()), None)?;
        config.record.options = options;
        self.handover.store_resource(&config.record);
        Ok(outcome)
    }
}

fn device_status(thread: &ThreadHandle, minor: u32) -> Option<DeviceStatus> {
    thread
        .request(resource_thread::ThreadCommand::Status)?
        .devices
        .into_iter()
        .find(|device| device.minor == minor)
}

fn execute(thread: &ThreadHandle, command: AdminCommand, disk: Option<OpenDisk>) -> Outcome {
    thread.request(|reply| resource_thread::ThreadCommand::Admin { command, disk, reply }).unwrap_or_else(
        || {
            Err(refused(
                code::INTERRUPTED,
                "the resource's thread has exited, so the outcome is unknown; run `drbdadm status`",
            ))
        },
    )
}

//! The daemon's table of resources, and the execution of drbdsetup's commands on them.

mod creation;
mod recovery;
mod removal;
mod roles;
mod takeover;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use drbd_api::admin::{
    Command, Configuration, ConnectParams, DiskOptions, NetOptions, Refusal, ResizeParams, ResourceOptions,
    Response,
};
use drbd_api::status::{DeviceStatus, ResourceStatus};
use drbd_engine::event::AdminCommand;
use drbd_format::meta::MetaFlags;
use drbd_format::names::{DiskState, Role};

use crate::backing;
use crate::event_log::EventLog;
use crate::frontends::Frontends;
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

/// The resources that could not be taken down, each with its refusal.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.list())]
pub struct StillUp(Vec<(String, Refusal)>);

impl StillUp {
    fn list(&self) -> String {
        let entries: Vec<String> =
            self.0.iter().map(|(name, refusal)| format!("{name} ({})", refusal.detail)).collect();
        entries.join(", ")
    }
}

/// The part of a resource's state that commands change. Its lock serializes the commands on that resource.
struct ResourceConfig {
    record: ResourceRecord,
    frontends: BTreeMap<u32, Frontends>,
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
}

/// A shared reference to one resource: its thread, configuration and takeover progress.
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
    handover: HandoverStore,
    resources: Mutex<BTreeMap<String, ResourceEntry>>,
    /// The resource and volume of each minor. Has its own lock, so a lookup never waits for another
    /// resource's command.
    minors: Mutex<BTreeMap<u32, (String, u16)>>,
    resync_groups: Arc<ResyncGroups>,
    event_log: Arc<EventLog>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Registry {
    /// Creates an empty registry. Frontends and sockets will be created under `run`.
    pub fn new(run: PathBuf, handover: HandoverStore) -> Self {
        Self {
            run,
            handover,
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
            Command::Attach { minor, .. } => self.attach(minor, command),
            Command::Detach { minor, force } => self.detach(minor, force),
            Command::DiskOptions { minor, options } => self.disk_options(minor, options),
            Command::Connect { ref resource, .. } => self.connect(&resource.clone(), command),
            Command::NetOptions { resource, options } => self.net_options(&resource, options),
            Command::Disconnect { resource, force } => self.disconnect(&resource, force),
            Command::Primary { minor, force } => self.primary(minor, force),
            Command::Secondary { minor } => self.secondary(minor),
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
            Command::Upgrade => self.upgrade(),
            Command::Shutdown => self.shutdown(),
        };
        match outcome {
            Ok(warnings) => Response::Done { warnings },
            Err(refusal) => Response::Refused(refusal),
        }
    }

    /// Describes every volume for `lockstep status`.
    pub fn report(&self) -> Vec<observe::Subject> {
        let entries: Vec<ResourceEntry> = lock(&self.resources).values().cloned().collect();
        let subjects = |entry: &ResourceEntry| {
            let mut subjects =
                entry.thread.request(resource_thread::ThreadCommand::Report).unwrap_or_default();
            subjects.iter_mut().for_each(|subject| entry.recovery.describe(subject));
            subjects
        };
        entries.iter().flat_map(subjects).collect()
    }

    /// Passes the cluster's write lease to every resource. Takes no configuration lock, because a command
    /// that is waiting for a disk may hold one.
    fn set_write_lease(&self, until_ns: Option<u64>) -> Outcome {
        for (name, entry) in lock(&self.resources).iter() {
            if entry.requires_lease.swap(until_ns.is_some(), Relaxed) != until_ns.is_some() {
                self.handover.store_lease_required(name, until_ns.is_some());
            }
            entry.thread.send(resource_thread::ThreadCommand::WriteLease(until_ns));
        }
        Ok(Vec::new())
    }

    /// The status of every resource, sorted by name.
    pub fn status(&self) -> Vec<ResourceStatus> {
        let entries: Vec<ResourceEntry> = lock(&self.resources).values().cloned().collect();
        entries
            .into_iter()
            .filter_map(|entry| {
                // Read this before the roles, so that a recovering minor never briefly appears as an ordinary
                // Secondary.
                let recovering: BTreeSet<u32> = entry.recovery.waiting();
                let mut status = entry.thread.request(resource_thread::ThreadCommand::Status)?;
                status
                    .devices
                    .iter_mut()
                    .for_each(|device| device.is_recovering = recovering.contains(&device.minor));
                // If a running command holds the configuration lock, leave out the backing device paths.
                if let Ok(config) = entry.config.try_lock() {
                    for device in &mut status.devices {
                        device.was_degraded = config.degraded.contains(&device.minor);
                        if let Some((_, Some(Command::Attach { disk, .. }))) =
                            config.record.minors.get(&device.minor)
                        {
                            device.backing = disk.display().to_string();
                        }
                    }
                }
                Some(status)
            })
            .collect()
    }

    /// The configuration of one resource or all, sorted by name. Omits disks that have failed and connections
    /// that were dropped after a failed handshake.
    fn configurations(&self, resource: Option<&str>) -> Vec<Configuration> {
        let entries = lock(&self.resources).clone();
        let named = entries.into_iter().filter(|(name, _)| resource.is_none_or(|wanted| wanted == name));
        let present = |entry: ResourceEntry| {
            let mut configuration = lock(&entry.config).record.configuration();
            let Some(status) = entry.thread.request(resource_thread::ThreadCommand::Status) else {
                return configuration;
            };
            configuration.connection.take_if(|_| status.protocol.is_none());
            for minor in &mut configuration.minors {
                let device = status.devices.iter().find(|device| device.minor == minor.minor);
                minor.disk.take_if(|_| device.is_some_and(|device| device.disk == DiskState::Diskless));
            }
            configuration
        };
        named.map(|(_, entry)| present(entry)).collect()
    }

    fn disk_options(&self, minor: u32, options: DiskOptions) -> Outcome {
        let (entry, volume) = self.find_minor(minor)?;
        let mut config = lock(&entry.config);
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

    fn resize(&self, minor: u32, params: ResizeParams) -> Outcome {
        let (entry, volume) = self.find_minor(minor)?;
        let mut config = lock(&entry.config);
        let outcome = execute(&entry.thread, AdminCommand::Resize { volume, resize_params: params }, None)?;
        if let Some((_, Some(Command::Attach { options, .. }))) = config.record.minors.get_mut(&minor) {
            options.size_sectors = params.size_sectors;
        }
        self.handover.store_resource(&config.record);
        Ok(outcome)
    }

    fn net_options(&self, resource: &str, options: NetOptions) -> Outcome {
        let entry = self.find_resource(resource)?;
        let mut config = lock(&entry.config);
        let outcome = execute(&entry.thread, AdminCommand::NetOptions(options.clone()), None)?;
        if let Some(Command::Connect { options: recorded, .. }) = &mut config.record.connect {
            *recorded = options;
        }
        self.handover.store_resource(&config.record);
        Ok(outcome)
    }

    /// Whether no resource is configured.
    pub fn is_empty(&self) -> bool {
        lock(&self.resources).is_empty()
    }

    fn find_resource(&self, resource: &str) -> Result<ResourceEntry, Refusal> {
        lock(&self.resources)
            .get(resource)
            .cloned()
            .ok_or_else(|| refused(code::RESOURCE_NOT_KNOWN, "unknown resource"))
    }

    fn find_minor(&self, minor: u32) -> Result<(ResourceEntry, u16), Refusal> {
        let (resource, volume) = lock(&self.minors)
            .get(&minor)
            .cloned()
            .ok_or_else(|| refused(code::MINOR_INVALID, "unknown minor"))?;
        Ok((self.find_resource(&resource)?, volume))
    }

    fn execute_on_minor(&self, minor: u32, what: impl FnOnce(u16) -> AdminCommand) -> Outcome {
        let (entry, volume) = self.find_minor(minor)?;
        execute(&entry.thread, what(volume), None)
    }

    fn resource_options(&self, resource: &str, options: ResourceOptions) -> Outcome {
        let entry = self.find_resource(resource)?;
        let mut config = lock(&entry.config);
        let outcome = execute(&entry.thread, AdminCommand::ResourceOptions(options.clone()), None)?;
        config.record.options = options;
        self.handover.store_resource(&config.record);
        Ok(outcome)
    }

    fn attach(&self, minor: u32, command: Command) -> Outcome {
        let (entry, volume) = self.find_minor(minor)?;
        let mut config = lock(&entry.config);
        let Command::Attach { disk, meta_disk, meta_index, options, .. } = &command else {
            return Ok(Vec::new());
        };
        if config.record.minors.get(&minor).is_some_and(|(_, attached)| attached.is_some())
            && has_disk(&entry.thread, volume)
        {
            return Err(refused(code::DISK_CONFIGURED, ""));
        }
        let (open, found) = backing::open_disk(disk, meta_disk, *meta_index)?;
        let (flags, discards) = (found.superblock.flags, found.discard_granularity_bytes != 0);
        let attach = AdminCommand::Attach { volume, disk: Box::new(found), options: options.clone() };
        self.resync_groups.set_dependency(minor, options.resync_after)?;
        let mut warnings = execute(&entry.thread, attach, Some((volume, open)))
            .inspect_err(|_| drop(self.resync_groups.set_dependency(minor, None)))?;
        if flags.has(MetaFlags::PRIMARY_IND) && !flags.has(MetaFlags::CONNECTED_IND) {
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

    fn detach(&self, minor: u32, force: bool) -> Outcome {
        let (entry, volume) = self.find_minor(minor)?;
        if force {
            // Force the detach before taking the lock: the command that holds it may be waiting for this
            // disk.
            execute(&entry.thread, AdminCommand::ForceDetach { volume }, None)?;
        }
        let mut config = lock(&entry.config);
        let outcome = execute(&entry.thread, AdminCommand::Detach { volume }, None)?;
        config.record.minors.insert(minor, (volume, None));
        self.handover.store_resource(&config.record);
        Ok(outcome)
    }

    fn connect(&self, resource: &str, command: Command) -> Outcome {
        let entry = self.find_resource(resource)?;
        let Command::Connect { local, peer, ref options, params: connect_params, .. } = command else {
            return Ok(Vec::new());
        };
        for existing in self.configurations(None).into_iter().filter_map(|other| other.connection) {
            // As in the kernel, two connections may share neither a local nor a peer address.
            if existing.local == local || existing.peer == peer {
                let code = if existing.local == local { code::LOCAL_ADDRESS } else { code::PEER_ADDRESS };
                return Err(refused(code, ""));
            }
        }
        let mut config = lock(&entry.config);
        let connect = AdminCommand::Connect { local, peer, options: options.clone(), connect_params };
        let outcome = execute(&entry.thread, connect, None)?;
        let reconnect = Command::Connect {
            resource: resource.to_owned(),
            local,
            peer,
            options: options.clone(),
            params: ConnectParams::default(),
        };
        config.record.connect = Some(reconnect);
        self.handover.store_resource(&config.record);
        Ok(outcome)
    }

    fn disconnect(&self, resource: &str, force: bool) -> Outcome {
        let entry = self.find_resource(resource)?;
        let mut config = lock(&entry.config);
        let outcome = execute(&entry.thread, AdminCommand::Disconnect { force }, None)?;
        config.record.connect = None;
        self.handover.store_resource(&config.record);
        Ok(outcome)
    }

    fn shutdown(&self) -> Outcome {
        if self.is_empty() {
            self.event_log.close();
            Ok(Vec::new())
        } else {
            Err(refused(code::RESOURCE_IN_USE, "resources are configured: run `drbdadm down all` first"))
        }
    }

    /// Takes down every resource before the daemon exits.
    ///
    /// # Errors
    /// If any resource stays up.
    pub fn down_all(&self) -> Result<(), StillUp> {
        let names: Vec<String> = lock(&self.resources).keys().cloned().collect();
        let still_up: Vec<(String, Refusal)> = names
            .into_iter()
            .filter_map(|name| self.down(&name).err().map(|refusal| (name, refusal)))
            .collect();
        if !still_up.is_empty() {
            self.handover.cancel_stop();
            return Err(StillUp(still_up));
        }
        self.event_log.close();
        Ok(())
    }

    /// Stops accepting application I/O and waits for requests in flight, so that a new worker can take over
    /// the frontends.
    fn upgrade(&self) -> Outcome {
        let entries: Vec<ResourceEntry> = lock(&self.resources).values().cloned().collect();
        for entry in &entries {
            entry.thread.drain();
        }
        Ok(Vec::new())
    }
}

fn device_status(thread: &ThreadHandle, minor: u32) -> Option<DeviceStatus> {
    thread
        .request(resource_thread::ThreadCommand::Status)?
        .devices
        .into_iter()
        .find(|device| device.minor == minor)
}

fn has_disk(thread: &ThreadHandle, volume: u16) -> bool {
    thread.request(resource_thread::ThreadCommand::Status).is_some_and(|status| {
        status.role != Role::Unknown
            && status.devices.iter().any(|d| d.volume == volume && d.disk != DiskState::Diskless)
    })
}

fn execute(thread: &ThreadHandle, command: AdminCommand, disk: Option<(u16, OpenDisk)>) -> Outcome {
    thread
        .request(|reply| resource_thread::ThreadCommand::Admin { command, disk, reply })
        .unwrap_or_else(|| Err(refused(code::INTERRUPTED, "the resource's thread has exited")))
}

//! The commands that other threads send to a resource's thread, and their execution.

use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use drbd_api::admin::Refusal;
use drbd_api::status::ResourceStatus;
use drbd_engine::event::{AdminCommand, CommandId, Event};
use drbd_engine::handlers::HandlerRun;
use drbd_format::meta::Layout;
use front::Frontend;

use super::last_sector::LastSector;
use super::{ResourceThread, ServedFrontend, ServiceMode, VolumeDisks, key};
use crate::cpu_mask;
use crate::event_log::EventLog;
use crate::reactor::Disk;

/// The open backing devices of a volume.
#[derive(Debug)]
pub struct OpenDisk {
    pub data: OwnedFd,
    /// The meta-data device, if the meta-data is external.
    pub meta: Option<OwnedFd>,
    /// The position of the meta-data on its device.
    pub layout: Layout,
}

/// The result of an administrative command: warnings on success, or a refusal.
pub type Outcome = Result<Vec<String>, Refusal>;

/// Gives a block device its frontend's size. It may wait for the resource's thread, so it must run on another.
pub type Resizer = Arc<dyn Fn() -> io::Result<()> + Send + Sync>;

pub fn apply_size(resizer: &Resizer) {
    if let Err(error) = resizer() {
        tracing::warn!(%error, "cannot resize the block device; it keeps its old size until the next promotion");
    }
}

/// A message from another thread to a resource's thread.
#[allow(clippy::large_enum_variant, reason = "administrative commands are rare and moved only once")]
pub enum ThreadCommand {
    /// Adds a volume. Replies false if the volume or the minor already exists.
    AddVolume {
        volume: u16,
        minor: u32,
        reply: Sender<bool>,
    },
    /// Removes a volume. Replies false if it is still in use.
    RemoveVolume {
        volume: u16,
        reply: Sender<bool>,
    },
    /// Passes an administrative command to the engine.
    Admin {
        command: AdminCommand,
        /// The open devices of the volume that the command attaches.
        disk: Option<OpenDisk>,
        reply: Sender<Outcome>,
    },
    /// Starts taking block I/O requests for a volume from a new source (a frontend).
    AddFrontend {
        volume: u16,
        /// Identifies the frontend in a later `RemoveFrontend`.
        number: u32,
        front: Box<dyn Frontend + Send>,
        service: ServiceMode,
        /// Receives a message once the resource's thread has started to take I/O requests from `front`.
        reply: Sender<()>,
    },
    /// Makes a failing frontend pass its requests to the engine. Replies only if the frontend exists.
    StartService {
        number: u32,
        reply: Sender<()>,
    },
    /// Registers the object that updates a volume's block device whenever the volume is resized.
    SetResizer {
        volume: u16,
        resizer: Resizer,
    },
    /// Replies with the object that `SetResizer` has registered, if there is one.
    Resizer {
        volume: u16,
        reply: Sender<Option<Resizer>>,
    },
    /// Stops serving a frontend. Replies with the frontend once its requests in flight have completed.
    RemoveFrontend {
        number: u32,
        reply: Sender<Option<Box<dyn Frontend + Send>>>,
    },
    HandlerExited {
        run: HandlerRun,
        status: u8,
    },
    /// Pauses or resumes a volume's resync because of `resync-after`.
    ResyncWaits {
        volume: u16,
        waits: bool,
    },
    /// Sets the expiry of the cluster's write lease, in nanoseconds of `CLOCK_BOOTTIME`. `None` means that no
    /// lease is required.
    WriteLease(Option<u64>),
    Status(Sender<ResourceStatus>),
    /// Requests the entries that `lockstep status` shows for this DRBD resource.
    Report(Sender<Vec<observe::Subject>>),
    /// Makes the resource's thread append DRBD state changes to this event log.
    SetEventLog(Arc<EventLog>),
    /// Stops accepting application I/O. Replies when no request is in flight.
    Drain(Sender<()>),
    /// Stops the thread. The sender is dropped once the disks are closed.
    Stop(Sender<()>),
}

/// Sends commands to a resource's thread and wakes it.
#[derive(Clone, Debug)]
pub struct ThreadHandle {
    pub(super) commands: Sender<ThreadCommand>,
    pub(super) wake: Arc<OwnedFd>,
}

impl ThreadHandle {
    /// Sends a command without waiting. Returns false if the thread has exited.
    pub fn send(&self, command: ThreadCommand) -> bool {
        let sent = self.commands.send(command).is_ok();
        let _ = rustix::io::write(&*self.wake, &1_u64.to_ne_bytes());
        sent
    }

    /// Stops the DRBD resource's thread and waits until it has closed its disks.
    pub fn stop(&self) {
        let (stopped, wait) = channel();
        if self.send(ThreadCommand::Stop(stopped)) {
            let _ = wait.recv();
        }
    }

    /// Stops accepting application I/O and waits for the requests in flight, for at most `timeout`.
    pub fn drain(&self, timeout: Duration) {
        let (drained, wait) = channel();
        self.send(ThreadCommand::Drain(drained));
        let _ = wait.recv_timeout(timeout);
    }

    /// Sends a command to the DRBD resource's thread and waits for the reply. Returns `None` if that thread
    /// has exited or drops the reply channel.
    pub fn request<R>(&self, command: impl FnOnce(Sender<R>) -> ThreadCommand) -> Option<R> {
        let (reply, response) = channel();
        if !self.send(command(reply)) {
            return None;
        }
        response.recv().ok()
    }
}

impl ResourceThread {
    pub(super) fn take_commands(&mut self) {
        let _ = rustix::io::read(&*self.wake, &mut [0; 8]);
        while let Ok(command) = self.commands.try_recv() {
            self.driver.ports.clock.input_received();
            self.handle_command(command);
        }
    }

    fn handle_command(&mut self, command: ThreadCommand) {
        match command {
            ThreadCommand::AddVolume { volume, minor, reply } => {
                let _ = reply.send(self.driver.engine.add_volume(volume, minor));
            }
            ThreadCommand::RemoveVolume { volume, reply } => {
                let _ = reply.send(self.driver.engine.remove_volume(volume));
            }
            ThreadCommand::Admin { command, disk, reply } => {
                if let (&AdminCommand::Attach { volume, disk: ref found, .. }, Some(disk)) = (&command, disk)
                {
                    if self.driver.ports.disks.contains_key(&volume) {
                        let code = drbd_api::code::DISK_CONFIGURED;
                        let _ = reply.send(Err(Refusal { code, detail: String::new() }));
                        return;
                    }
                    self.driver.set_layout(volume, disk.layout);
                    let open = |fd: OwnedFd| Rc::new(Disk::new(fd));
                    let last_sector = LastSector::new(found.logical_block_bytes);
                    let files = VolumeDisks { data: open(disk.data), meta: disk.meta.map(open), last_sector };
                    self.driver.ports.disks.insert(volume, files);
                }
                if let AdminCommand::ResourceOptions(options) = &command
                    && let Err(refusal) = cpu_mask::pin(&options.cpu_mask)
                {
                    let _ = reply.send(Err(refusal));
                    return;
                }
                if let AdminCommand::Resize { volume, .. } = &command {
                    self.driver.refresh_disk_sizes(*volume);
                }
                let ports = &mut self.driver.ports;
                ports.command_counter += 1;
                let ticket = CommandId(ports.command_counter);
                ports.pending_commands.insert(ticket, reply);
                if let AdminCommand::Attach { volume, .. } = &command {
                    ports.attaching.insert(ticket, *volume);
                }
                self.driver.handle(Event::Admin { ticket, command });
            }
            ThreadCommand::SetResizer { volume, resizer } => {
                self.driver.ports.resizers.insert(volume, resizer);
            }
            ThreadCommand::Resizer { volume, reply } => {
                let _ = reply.send(self.driver.ports.resizers.get(&volume).cloned());
            }
            ThreadCommand::AddFrontend { volume, number, mut front, service, reply } => {
                // The size may have changed since the frontend was created, possibly by a previous worker.
                let status = self.driver.engine.status();
                let sectors =
                    status.devices.iter().find(|d| d.volume == volume).map_or(0, |d| d.size_sectors);
                if sectors != 0 {
                    front.resize(sectors * units::SECTOR_BYTES);
                }
                let ports = &mut self.driver.ports;
                match ServedFrontend::new(
                    volume,
                    key::FRONTEND | u64::from(number),
                    front,
                    service,
                    &mut ports.reactor,
                ) {
                    Ok(served) => {
                        ports.frontends.insert(number, served);
                        let _ = reply.send(());
                    }
                    // Dropping `reply` shows the caller that the frontend is not served.
                    Err(error) => {
                        tracing::error!(%error, "cannot watch a device's frontend; it is not served")
                    }
                }
            }
            ThreadCommand::StartService { number, reply } => {
                if let Some(served) = self.driver.ports.frontends.get_mut(&number) {
                    served.start_service();
                    let _ = reply.send(());
                }
            }
            ThreadCommand::RemoveFrontend { number, reply } => {
                match self.driver.ports.frontends.get_mut(&number) {
                    Some(served) => served.begin_removal(&mut self.driver.ports.reactor, reply),
                    None => {
                        let _ = reply.send(None);
                    }
                }
            }
            ThreadCommand::HandlerExited { run, status } => {
                self.driver.handle(Event::HandlerExited { run, status });
            }
            ThreadCommand::ResyncWaits { volume, waits } => {
                self.driver.handle(Event::ResyncWaits { volume, waits });
            }
            ThreadCommand::WriteLease(until_ns) => {
                let until_ns = until_ns.filter(|_| self.driver.engine.waits_for_fencing());
                let until = until_ns.map(|until| self.driver.ports.clock.instant_at(until));
                self.driver.handle(Event::WriteLease { until });
            }
            ThreadCommand::Status(reply) => {
                let status = self.driver.engine.status();
                // Status is polled twice a second for /proc/drbd, which also publishes changes caused by time
                // alone: an expired write lease or a stalled resync.
                self.driver.ports.reporter.publish(&status);
                let _ = reply.send(status);
            }
            ThreadCommand::Report(reply) => {
                let status = self.driver.engine.status();
                let is_encrypted = self.is_encrypted();
                let mut subjects = self.driver.ports.reporter.report(&status, is_encrypted);
                for (subject, device) in subjects.iter_mut().zip(&status.devices) {
                    let all = self.driver.ports.frontends.values();
                    ServedFrontend::measure(all.filter(|served| served.volume() == device.volume), subject);
                }
                let _ = reply.send(subjects);
            }
            ThreadCommand::SetEventLog(event_log) => self.event_log = Some(event_log),
            ThreadCommand::Drain(reply) => {
                let ports = &mut self.driver.ports;
                ports.frontends.values_mut().for_each(|served| served.close(&mut ports.reactor));
                self.draining.push(reply);
            }
            ThreadCommand::Stop(stopped) => self.stopping = Some(stopped),
        }
    }
}

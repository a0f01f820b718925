//! The frontends of a minor: its block device and its NBD socket. They serve requests only while the minor is Primary.

mod close_watch;
mod kind;
mod loop_device;
mod standby;
mod ublk_device;

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use front::nbd::{Export, NbdServer, listen};
use front::{Access, Frontend, LoopError};
use nbd::socket_beside;
pub use ublk::Geometry;

use crate::device_names::{DEV, DeviceNames};
use crate::handover::{HandoverStore, InheritedDevice, InheritedFrontends};
use crate::resource_thread::{Resizer, ServiceMode, ThreadCommand, ThreadHandle, apply_size};
pub use kind::DeviceKind;
use loop_device::WatchedLoop;
pub use standby::StandbyDevice;

/// What the DRBD daemon needs to create and serve the block device and the NBD socket of one minor, and to
/// keep them open across a restart.
#[derive(Clone, Copy, Debug)]
pub struct FrontendContext<'a> {
    /// The DRBD daemon's runtime directory, which holds a directory for each minor with a block device.
    pub run: &'a Path,
    pub kind: DeviceKind,
    pub minor: u32,
    /// The minor's volume number within its resource.
    pub volume: u16,
    /// The thread of the minor's DRBD resource, which serves the requests to its block device and its NBD
    /// socket.
    pub thread: &'a ThreadHandle,
    /// Passes the descriptors of the minor's block device and NBD socket to the supervisor process, which
    /// keeps them open while the DRBD daemon's worker process restarts.
    pub handover: &'a HandoverStore,
}

impl FrontendContext<'_> {
    /// The path of /dev/drbdN.
    fn node(&self) -> PathBuf {
        DeviceNames::new(Path::new(DEV), self.minor).node()
    }

    fn serve(
        &self,
        number: u32,
        front: impl Frontend + Send + 'static,
        service: ServiceMode,
    ) -> io::Result<()> {
        let front: Box<dyn Frontend + Send> = Box::new(front);
        self.thread
            .request(|reply| ThreadCommand::AddFrontend {
                volume: self.volume,
                number,
                front,
                service,
                reply,
            })
            .ok_or_else(|| io::Error::other("the resource's thread has exited"))
    }

    /// Makes the device's next udev event announce its names to systemd.
    fn write_udev_properties(&self, names: &DeviceNames) -> io::Result<()> {
        std::fs::write(udev_path(self.run, self.minor), names.udev_properties())
    }

    /// Makes the block device follow the volume's size, which may have changed while the device was not served.
    fn follow_size(&self, resizer: Resizer) {
        self.thread.send(ThreadCommand::SetResizer { volume: self.volume, resizer: resizer.clone() });
        apply_size(&resizer);
    }

    /// Cleans up after a block device that could not be created or resumed.
    fn abandon_device(&self) {
        self.remove_frontend(device_number(self.minor));
        clear(self.run, self.minor, self.handover);
    }

    /// Serves the NBD socket. A failure is only logged, because the block device works without it.
    fn serve_nbd(&self, listener: io::Result<OwnedFd>, geometry: Geometry, service: ServiceMode) {
        let Geometry { size_bytes, block_bytes, discards } = geometry;
        let name = format!("drbd{}", self.minor);
        let export = Export { name, size_bytes, block_bytes, access: Access::ReadWrite, discards };
        let served = listener.and_then(|listener| {
            self.handover.store(
                &format!("nbd/{}", self.minor),
                &size_bytes.to_le_bytes(),
                &[listener.as_fd()],
            );
            self.serve(nbd_number(self.minor), NbdServer::new(listener, export)?, service)
        });
        if let Err(error) = served {
            tracing::warn!(minor = self.minor, %error, "cannot create the NBD socket; only the block device is available");
        }
    }

    /// Makes the DRBD resource's thread stop serving the frontend with this id. The object is
    /// then dropped on the calling thread rather than on the resource's.
    fn remove_frontend(&self, number: u32) {
        drop(self.thread.request(|reply| ThreadCommand::RemoveFrontend { number, reply }));
    }
}

/// The id under which a DRBD resource's thread knows the frontend behind the block device of `minor`.
fn device_number(minor: u32) -> u32 {
    minor * 2
}

fn nbd_number(minor: u32) -> u32 {
    minor * 2 + 1
}

/// The directory, below the daemon's runtime directory `run`, that is the mount point of the FUSE file behind
/// the block device of `minor`. With ublk it stays empty, and only shows that the minor has frontends.
fn mount_point(run: &Path, minor: u32) -> PathBuf {
    run.join(format!("minor-{minor}"))
}

fn nbd_path(run: &Path, minor: u32) -> PathBuf {
    socket_beside(&mount_point(run, minor).join(format!("drbd{minor}")))
}

/// The file that 65-lockstep-drbd.rules imports.
fn udev_path(run: &Path, minor: u32) -> PathBuf {
    run.join(format!("drbd{minor}.udev"))
}

/// The two ways to access a Primary DRBD minor: its block device and its NBD socket. This value owns the block
/// device; the resource's thread owns the source of its requests, and the socket.
#[derive(Debug)]
pub struct Frontends {
    device: BlockDevice,
}

#[derive(Debug)]
enum BlockDevice {
    Loop(WatchedLoop),
    Ublk(ublk::Device),
}

/// Why the block device and the NBD socket of a DRBD minor could not be removed. Each variant returns them to
/// the caller.
#[derive(Debug)]
pub enum CloseError {
    /// The DRBD block device cannot be removed, because it is open or mounted.
    InUse(Box<Frontends>),
    /// Releasing the block device failed.
    Failed(Box<Frontends>, io::Error),
}

impl Frontends {
    /// Creates the block device and the NBD socket of a minor. A `standby` device must [fit](StandbyDevice::fits),
    /// and becomes the block device.
    ///
    /// # Errors
    /// If the block device cannot be set up; nothing of it is left.
    pub fn open(
        context: &FrontendContext<'_>,
        geometry: Geometry,
        names: &DeviceNames,
        standby: Option<StandbyDevice>,
    ) -> io::Result<Self> {
        let FrontendContext { run, kind, minor, .. } = *context;
        let prepare = || {
            std::fs::create_dir_all(mount_point(run, minor))?;
            context.write_udev_properties(names)
        };
        let abandon = |_: &io::Error| context.abandon_device();
        let ublk = match standby {
            Some(standby) => Some(standby.promote(context, names)),
            None => {
                kind.promotes_to_ublk().then(|| prepare().and_then(|()| ublk_device::open(context, geometry)))
            }
        };
        let warn = |error: &io::Error| tracing::warn!(minor, %error, "cannot set up the ublk device; using a loop device");
        let device = match ublk.and_then(|opened| opened.inspect_err(warn).inspect_err(abandon).ok()) {
            Some(device) => BlockDevice::Ublk(device),
            None => BlockDevice::Loop(
                prepare().and_then(|()| loop_device::open(context, geometry, names)).inspect_err(abandon)?,
            ),
        };
        context.serve_nbd(listen(&nbd_path(run, minor)), geometry, ServiceMode::Normal);
        Ok(Self { device })
    }

    /// Takes over a minor's block device and NBD socket after a restart of the DRBD daemon's worker process.
    /// The supervisor process has kept their descriptors open meanwhile.
    ///
    /// # Errors
    /// If they cannot be taken over. The device is then lost and fails all I/O.
    pub fn resume(
        context: &FrontendContext<'_>,
        block_bytes: u32,
        discards: bool,
        inherited: InheritedFrontends,
        service: ServiceMode,
    ) -> io::Result<Self> {
        let InheritedFrontends { device, nbd } = inherited;
        let abandon = |_: &io::Error| context.abandon_device();
        let (device, size_bytes) = match device {
            InheritedDevice::Loop { fuse, device } => {
                let (resumed, size_bytes) =
                    loop_device::resume(context, fuse, &device, service).inspect_err(abandon)?;
                (BlockDevice::Loop(resumed), size_bytes)
            }
            InheritedDevice::Ublk(device) => (
                BlockDevice::Ublk(device),
                ublk_device::resume(context, device, service).inspect_err(abandon)?,
            ),
        };
        let listener =
            nbd.map_or_else(|| listen(&nbd_path(context.run, context.minor)), |listener| Ok(listener.fd));
        context.serve_nbd(listener, Geometry { size_bytes, block_bytes, discards }, service);
        Ok(Self { device })
    }

    /// Records that the DRBD device now fails I/O on purpose, so that it can be closed even though its final
    /// flush fails.
    pub fn give_up(&mut self) {
        if let BlockDevice::Loop(device) = &mut self.device {
            device.ignore_flush_errors();
        }
    }

    fn release_device(self, minor: u32) -> Result<(), CloseError> {
        match self.device {
            BlockDevice::Loop(device) => device.release().map_err(|refused| {
                let (device, why) = *refused;
                let frontends = Box::new(Self { device: BlockDevice::Loop(device) });
                match why {
                    LoopError::Busy { .. } => CloseError::InUse(frontends),
                    why => CloseError::Failed(frontends, io::Error::other(why)),
                }
            }),
            BlockDevice::Ublk(device) => ublk_device::stop(device, minor).map_err(|why| match why.kind() {
                io::ErrorKind::ResourceBusy => CloseError::InUse(Box::new(self)),
                _ => CloseError::Failed(Box::new(self), why),
            }),
        }
    }

    /// Removes the block device unless it is in use, and leaves a device node that cannot be opened.
    ///
    /// # Errors
    /// [`CloseError`], which returns the frontends unchanged.
    pub fn close(self, context: &FrontendContext<'_>) -> Result<(), CloseError> {
        let FrontendContext { run, minor, handover, .. } = *context;
        let is_mounted = matches!(self.device, BlockDevice::Loop(_));
        self.release_device(minor)?;
        handover.remove(&format!("loop/{minor}"));
        handover.remove(&format!("nbd/{minor}"));
        context.remove_frontend(nbd_number(minor));
        context.remove_frontend(device_number(minor));
        if is_mounted {
            loop_device::unmount(&mount_point(run, minor));
        }
        clear(run, minor, handover);
        Ok(())
    }
}

/// Removes the remains of a minor's frontends after this process has stopped serving them. Remaining
/// users get I/O errors.
pub fn clear(run: &Path, minor: u32, handover: &HandoverStore) {
    // Close the FUSE session first, because the last close of the loop device would wait for it.
    for kind in ["fuse", "loop", "ublk", "standby", "nbd"] {
        handover.remove(&format!("{kind}/{minor}"));
    }
    DeviceNames::new(Path::new(DEV), minor).replace_stale_node();
    ublk_device::clear(run, minor);
    while fuse::detach(&mount_point(run, minor)).is_ok() {}
    let _ = std::fs::remove_dir(mount_point(run, minor));
    let _ = std::fs::remove_file(nbd_path(run, minor));
    let _ = std::fs::remove_file(udev_path(run, minor));
}

/// Removes the incomplete or dead frontends (block devices and NBD sockets) that an earlier DRBD daemon
/// process left behind. Minors for which `is_resumable` returns true are left alone.
pub fn clear_leftovers(run: &Path, handover: &HandoverStore, is_resumable: impl Fn(u32) -> bool) {
    let names = std::fs::read_dir(run).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let minors: Vec<u32> =
        names.filter_map(|name| name.to_str()?.strip_prefix("minor-")?.parse().ok()).collect();
    minors.into_iter().filter(|&minor| !is_resumable(minor)).for_each(|minor| clear(run, minor, handover));
}

/// Removes the ublk devices that the last worker has left. Their requests would otherwise wait for the next daemon.
pub fn clear_ublk_devices(run: &Path) {
    clear_leftovers(run, &HandoverStore::new(None), |minor| !ublk_device::record_path(run, minor).exists());
}

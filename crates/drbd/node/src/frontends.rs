//! The frontends of a minor: its block device and its NBD socket. They exist only while the minor is Primary.

mod failing;

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use front::nbd::{Export, NbdServer, listen};
use front::{Access, Frontend, FuseFile, LoopDevice, LoopError};
use nbd::socket_beside;

use crate::device_names::{DEV, DeviceNames};
use crate::handover::{HandoverStore, InheritedFrontends};
use crate::resource_thread::{ThreadCommand, ThreadHandle};
use failing::FailingFrontend;

/// The properties of a device that its users see.
#[derive(Clone, Copy, Debug)]
pub struct Geometry {
    pub size_bytes: u64,
    /// The device's logical block size.
    pub block_bytes: u32,
    /// Whether the device supports discards.
    pub discards: bool,
}

/// Whether a DRBD device serves or fails its requests after it was taken over from the previous daemon
/// process.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ServiceMode {
    /// The DRBD device, taken over from the previous daemon process, passes its requests to the DRBD engine
    /// as usual.
    Normal,
    /// The DRBD device, taken over from the previous daemon process, fails every request with an I/O error.
    Failing,
}

/// What the DRBD daemon needs to create and serve the block device and the NBD socket of one minor, and to
/// keep them open across a restart.
#[derive(Clone, Copy, Debug)]
pub struct FrontendContext<'a> {
    /// The DRBD daemon's runtime directory, which holds a FUSE mount point for each Primary minor.
    pub run: &'a Path,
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
    fn serve(
        &self,
        number: u32,
        front: impl Frontend + Send + 'static,
        service: ServiceMode,
    ) -> io::Result<()> {
        let front: Box<dyn Frontend + Send> = match service {
            ServiceMode::Normal => Box::new(front),
            ServiceMode::Failing => Box::new(FailingFrontend::new(front)),
        };
        self.thread
            .request(|reply| ThreadCommand::AddFrontend { volume: self.volume, number, front, reply })
            .ok_or_else(|| io::Error::other("the resource's thread has exited"))
    }

    fn serve_file(&self, file: FuseFile, service: ServiceMode) -> io::Result<()> {
        self.handover.store(&format!("fuse/{}", self.minor), &file.handover_record(), &[file.descriptor()]);
        self.serve(fuse_number(self.minor), file, service)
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

    /// Makes the DRBD resource's thread stop serving the FUSE file or NBD socket with this id. The object is
    /// then dropped on the calling thread rather than on the resource's.
    fn remove_frontend(&self, number: u32) {
        drop(self.thread.request(|reply| ThreadCommand::RemoveFrontend { number, reply }));
    }
}

/// The id under which a DRBD resource's thread knows the FUSE file that backs the block device of `minor`.
fn fuse_number(minor: u32) -> u32 {
    minor * 2
}

fn nbd_number(minor: u32) -> u32 {
    minor * 2 + 1
}

/// The directory, below the daemon's runtime directory `run`, that is the mount point of the FUSE file behind
/// the block device of `minor`.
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

/// The two ways to access a Primary DRBD minor: its block device (a loop device on a FUSE file) and its NBD
/// socket. This value owns the loop device; the resource's thread owns the FUSE session and the socket.
#[derive(Debug)]
pub struct Frontends {
    device: LoopDevice,
}

/// Why the block device and the NBD socket of a DRBD minor could not be removed. Each variant returns them to
/// the caller.
#[derive(Debug)]
pub enum CloseError {
    /// The DRBD block device cannot be removed, because it is open or mounted.
    InUse(Box<Frontends>),
    /// Releasing the loop device failed.
    Failed(Box<Frontends>, LoopError),
}

impl Frontends {
    /// Creates the block device and the NBD socket of a minor.
    ///
    /// # Errors
    /// If the FUSE file or the loop device cannot be set up; both are cleaned up.
    pub fn open(context: &FrontendContext<'_>, geometry: Geometry, names: &DeviceNames) -> io::Result<Self> {
        let FrontendContext { run, minor, volume, thread, handover } = *context;
        let directory: PathBuf = mount_point(run, minor);
        std::fs::create_dir_all(&directory)?;
        std::fs::write(udev_path(run, minor), names.udev_properties())?;
        let file = FuseFile::mount(&directory, &names.device(), geometry.size_bytes, Access::ReadWrite)?;
        let path: PathBuf = file.path();
        let hidden_holes = (!geometry.discards).then(|| file.block_discards());
        context.serve_file(file, ServiceMode::Normal)?;
        // Binding the loop device reads the FUSE file, so it must not run on the resource's thread, which
        // serves that file.
        let device = match LoopDevice::bind(&path, &names.node(), geometry.block_bytes, Access::ReadWrite) {
            Ok(device) => device,
            Err(error) => {
                context.remove_frontend(fuse_number(minor));
                clear(run, minor, handover);
                return Err(io::Error::other(error));
            }
        };
        handover.store(&format!("loop/{minor}"), &device.handover_record(), &[device.descriptor()]);
        if hidden_holes.is_some() {
            device.disable_discard();
        }
        thread.send(ThreadCommand::SetLoopResizer { volume, resizer: device.resizer(path) });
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
        let InheritedFrontends { fuse, device, nbd } = inherited;
        let served = FuseFile::resume(fuse.1, &fuse.0).and_then(|file| {
            let (path, size_bytes) = (file.path(), file.size_bytes());
            // Serve the file first: even querying the loop device may send it a request.
            context.serve_file(file, service)?;
            let device = LoopDevice::resume(device.1.try_clone()?, &device.0).map_err(io::Error::other)?;
            Ok((device, path, size_bytes))
        });
        let (mut device, path, size_bytes) = served.inspect_err(|_| {
            context.remove_frontend(fuse_number(context.minor));
            clear(context.run, context.minor, context.handover);
        })?;
        if service == ServiceMode::Failing {
            device.ignore_flush_errors();
        }
        // The size may have changed while the file was not served.
        let resizer = device.resizer(path);
        if let Err(error) = resizer.update_size() {
            tracing::warn!(%error, "cannot resize the loop device; it keeps its old size until the next promotion");
        }
        context.thread.send(ThreadCommand::SetLoopResizer { volume: context.volume, resizer });
        let listener =
            nbd.map_or_else(|| listen(&nbd_path(context.run, context.minor)), |(_, listener)| Ok(listener));
        context.serve_nbd(listener, Geometry { size_bytes, block_bytes, discards }, service);
        Ok(Self { device })
    }

    /// Records that the DRBD device now fails I/O on purpose, so that it can be closed even though its final
    /// flush fails.
    pub fn give_up(&mut self) {
        self.device.ignore_flush_errors();
    }

    /// Removes the block device unless it is in use, and leaves a device node that cannot be opened.
    ///
    /// # Errors
    /// [`CloseError`], which returns the frontends unchanged.
    pub fn close(self, context: &FrontendContext<'_>) -> Result<(), CloseError> {
        let FrontendContext { run, minor, handover, .. } = *context;
        if let Err(error) = self.device.release_and_reserve() {
            let front::ReleaseError { device, why } = *error;
            let frontends = Box::new(Self { device });
            return Err(if matches!(why, LoopError::Busy { .. }) {
                CloseError::InUse(frontends)
            } else {
                CloseError::Failed(frontends, why)
            });
        }
        handover.remove(&format!("loop/{minor}"));
        handover.remove(&format!("nbd/{minor}"));
        context.remove_frontend(nbd_number(minor));
        context.remove_frontend(fuse_number(minor));
        unmount(&mount_point(run, minor));
        clear(run, minor, handover);
        Ok(())
    }
}

/// Removes the remains of a minor's frontends after this process has closed their FUSE session. Remaining
/// users get I/O errors.
pub fn clear(run: &Path, minor: u32, handover: &HandoverStore) {
    // Close the FUSE session first, because the last close of the loop device would wait for it.
    for kind in ["fuse", "loop", "nbd"] {
        handover.remove(&format!("{kind}/{minor}"));
    }
    DeviceNames::new(Path::new(DEV), minor).replace_stale_node();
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

/// Unmounts the FUSE file that backed a DRBD minor's loop device. Retries for 2 s, because a loop device
/// releases its backing file only shortly after its own last close.
fn unmount(directory: &Path) {
    for _ in 0..100 {
        match fuse::unmount(directory) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
            Err(error) => {
                tracing::warn!(directory = %directory.display(), %error, "cannot unmount the device's FUSE file");
                return;
            }
            Ok(()) => return,
        }
    }
    tracing::warn!(directory = %directory.display(), "the device's FUSE file is still busy; unmounting it lazily");
}

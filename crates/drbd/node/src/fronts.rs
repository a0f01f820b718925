//! The frontends of a minor: its block device and its NBD socket. They exist only while the minor is Primary.

mod failing;

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use front::nbd::{Export, NbdServer, listen, socket_beside};
use front::{Access, Front, FuseFile, LoopDevice, LoopError};

use crate::kept::{Keeper, KeptFronts};
use crate::names::{DEV, Names};
use crate::worker::{Command, Handle};
use failing::Failing;

/// The properties of a device that its users see.
#[derive(Clone, Copy, Debug)]
pub struct Geometry {
    pub size_bytes: u64,
    /// Logical block size.
    pub block_bytes: u32,
    /// Whether the device supports discards.
    pub discards: bool,
}

/// How a resumed device handles requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Service {
    /// Requests go to the engine.
    Normal,
    /// Every request fails with an I/O error.
    Failing,
}

/// What is needed to create, serve and hand over the frontends of one minor.
#[derive(Clone, Copy, Debug)]
pub struct Site<'a> {
    /// The daemon's runtime directory.
    pub run: &'a Path,
    pub minor: u32,
    /// The minor's volume number within its resource.
    pub volume: u16,
    /// The resource thread that serves the frontends.
    pub worker: &'a Handle,
    /// Stores the frontends' descriptors with the supervisor.
    pub keeper: &'a Keeper,
}

impl Site<'_> {
    fn serve(&self, number: u32, front: impl Front + Send + 'static, service: Service) -> io::Result<()> {
        let front: Box<dyn Front + Send> = match service {
            Service::Normal => Box::new(front),
            Service::Failing => Box::new(Failing::new(front)),
        };
        self.worker
            .ask(|reply| Command::AddFront { volume: self.volume, number, front, reply })
            .ok_or_else(|| io::Error::other("the resource's thread has exited"))
    }

    fn serve_file(&self, file: FuseFile, service: Service) -> io::Result<()> {
        self.keeper.store(&format!("fuse/{}", self.minor), &file.kept(), &[file.descriptor()]);
        self.serve(fuse_number(self.minor), file, service)
    }

    /// Serves the NBD socket. A failure is only logged, because the block device works without it.
    fn serve_nbd(&self, listener: io::Result<OwnedFd>, geometry: Geometry, service: Service) {
        let Geometry { size_bytes, block_bytes, discards } = geometry;
        let name = format!("drbd{}", self.minor);
        let export = Export { name, size_bytes, block_bytes, access: Access::ReadWrite, discards };
        let served = listener.and_then(|listener| {
            self.keeper.store(&format!("nbd/{}", self.minor), &size_bytes.to_le_bytes(), &[listener.as_fd()]);
            self.serve(nbd_number(self.minor), NbdServer::new(listener, export)?, service)
        });
        if let Err(error) = served {
            tracing::warn!(minor = self.minor, %error, "cannot create the NBD socket; only the block device is available");
        }
    }

    /// Stops serving a frontend and drops it on the calling thread rather than on the resource's thread.
    fn leave(&self, number: u32) {
        drop(self.worker.ask(|reply| Command::RemoveFront { number, reply }));
    }
}

/// The number that identifies a minor's FUSE frontend to its resource's thread.
fn fuse_number(minor: u32) -> u32 {
    minor * 2
}

fn nbd_number(minor: u32) -> u32 {
    minor * 2 + 1
}

/// The mount point of a minor's FUSE file.
fn directory(run: &Path, minor: u32) -> PathBuf {
    run.join(format!("minor-{minor}"))
}

fn nbd_path(run: &Path, minor: u32) -> PathBuf {
    socket_beside(&directory(run, minor).join(format!("drbd{minor}")))
}

/// The file that 65-lockstep-drbd.rules imports.
fn udev_path(run: &Path, minor: u32) -> PathBuf {
    run.join(format!("drbd{minor}.udev"))
}

/// The open frontends of one minor. Owns the loop device; the resource's thread owns the FUSE session and the
/// NBD socket.
#[derive(Debug)]
pub struct Fronts {
    device: LoopDevice,
}

/// Why the frontends of a minor could not be closed. Each variant hands them back.
#[derive(Debug)]
pub enum StillOpen {
    /// The device is open or mounted.
    InUse(Box<Fronts>),
    /// Releasing the loop device failed.
    Failed(Box<Fronts>, LoopError),
}

impl Fronts {
    /// Creates the block device and the NBD socket of a minor.
    ///
    /// # Errors
    /// If the FUSE file or the loop device cannot be set up; both are cleaned up.
    pub fn open(site: &Site<'_>, geometry: Geometry, names: &Names) -> io::Result<Self> {
        let Site { run, minor, volume, worker, keeper } = *site;
        let directory: PathBuf = directory(run, minor);
        std::fs::create_dir_all(&directory)?;
        std::fs::write(udev_path(run, minor), names.udev_properties())?;
        let file = FuseFile::mount(&directory, &names.device(), geometry.size_bytes, Access::ReadWrite)?;
        let path: PathBuf = file.path();
        let hidden_holes = (!geometry.discards).then(|| file.hide_holes());
        site.serve_file(file, Service::Normal)?;
        // Binding the loop device reads the FUSE file, so it must not run on the resource's thread, which
        // serves that file.
        let device = match LoopDevice::bind(&path, &names.node(), geometry.block_bytes, Access::ReadWrite) {
            Ok(device) => device,
            Err(error) => {
                site.leave(fuse_number(minor));
                clear(run, minor, keeper);
                return Err(io::Error::other(error));
            }
        };
        keeper.store(&format!("loop/{minor}"), &device.kept(), &[device.descriptor()]);
        if hidden_holes.is_some() {
            device.withdraw_discard();
        }
        worker.send(Command::SizeLoop { volume, sizer: device.sizer(path) });
        site.serve_nbd(listen(&nbd_path(run, minor)), geometry, Service::Normal);
        Ok(Self { device })
    }

    /// Resumes the frontends that the previous worker stored with the supervisor.
    ///
    /// # Errors
    /// If they cannot be resumed. The device is then lost and fails all I/O.
    pub fn resume(
        site: &Site<'_>,
        block_bytes: u32,
        discards: bool,
        kept: KeptFronts,
        service: Service,
    ) -> io::Result<Self> {
        let KeptFronts { fuse, device, nbd } = kept;
        let served = FuseFile::resume(fuse.1, &fuse.0).and_then(|file| {
            let (path, size_bytes) = (file.path(), file.size_bytes());
            // Serve the file first: even querying the loop device may send it a request.
            site.serve_file(file, service)?;
            let device = LoopDevice::resume(device.1.try_clone()?, &device.0).map_err(io::Error::other)?;
            Ok((device, path, size_bytes))
        });
        let (mut device, path, size_bytes) = served.inspect_err(|_| {
            site.leave(fuse_number(site.minor));
            clear(site.run, site.minor, site.keeper);
        })?;
        if service == Service::Failing {
            device.give_up();
        }
        // The size may have changed while the file was not served.
        let sizer = device.sizer(path);
        if let Err(error) = sizer.take_size() {
            tracing::warn!(%error, "cannot resize the loop device; it keeps its old size until the next promotion");
        }
        site.worker.send(Command::SizeLoop { volume: site.volume, sizer });
        let listener =
            nbd.map_or_else(|| listen(&nbd_path(site.run, site.minor)), |(_, listener)| Ok(listener));
        site.serve_nbd(listener, Geometry { size_bytes, block_bytes, discards }, service);
        Ok(Self { device })
    }

    /// Records that I/O errors are now intended, so that closing the device does not depend on a successful
    /// flush.
    pub fn give_up(&mut self) {
        self.device.give_up();
    }

    /// Removes the block device unless it is in use, and leaves a device node that cannot be opened.
    ///
    /// # Errors
    /// [`CloseError`], which returns the frontends unchanged.
    pub fn close(self, site: &Site<'_>) -> Result<(), StillOpen> {
        let Site { run, minor, keeper, .. } = *site;
        if let Err(kept) = self.device.release_and_reserve() {
            let front::NotReleased { device, why } = *kept;
            let fronts = Box::new(Self { device });
            return Err(if matches!(why, LoopError::Busy { .. }) {
                StillOpen::InUse(fronts)
            } else {
                StillOpen::Failed(fronts, why)
            });
        }
        keeper.forget(&format!("loop/{minor}"));
        keeper.forget(&format!("nbd/{minor}"));
        site.leave(nbd_number(minor));
        site.leave(fuse_number(minor));
        unmount(&directory(run, minor));
        clear(run, minor, keeper);
        Ok(())
    }
}

/// Removes the remains of a minor's frontends after this process has closed their FUSE session. Remaining
/// users get I/O errors.
pub fn clear(run: &Path, minor: u32, keeper: &Keeper) {
    // Close the FUSE session first, because the last close of the loop device would wait for it.
    for kind in ["fuse", "loop", "nbd"] {
        keeper.forget(&format!("{kind}/{minor}"));
    }
    Names::new(Path::new(DEV), minor).disarm();
    while fuse::detach(&directory(run, minor)).is_ok() {}
    let _ = std::fs::remove_dir(directory(run, minor));
    let _ = std::fs::remove_file(nbd_path(run, minor));
    let _ = std::fs::remove_file(udev_path(run, minor));
}

/// Removes incomplete or dead frontends left by an earlier worker or daemon. `is_resumable` selects the
/// minors to leave alone.
pub fn clear_leftovers(run: &Path, keeper: &Keeper, is_kept: impl Fn(u32) -> bool) {
    let names = std::fs::read_dir(run).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let minors: Vec<u32> =
        names.filter_map(|name| name.to_str()?.strip_prefix("minor-")?.parse().ok()).collect();
    minors.into_iter().filter(|&minor| !is_kept(minor)).for_each(|minor| clear(run, minor, keeper));
}

/// Unmounts the FUSE file, retrying for 2 s: the loop device releases the file shortly after its own last
/// close.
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

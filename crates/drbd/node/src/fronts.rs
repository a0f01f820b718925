//! The block device and the NBD socket of a minor: there while it is Primary.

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

/// What clients see of a device.
#[derive(Clone, Copy, Debug)]
pub struct Geometry {
    /// Its size.
    pub size_bytes: u64,
    /// Its logical block size.
    pub block_bytes: u32,
    /// Whether it takes discards.
    pub discards: bool,
}

/// What becomes of a resumed device's requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Service {
    /// They go to the engine.
    Normal,
    /// They all fail.
    Failing,
}

/// Where the fronts of a minor are made, served and kept.
#[derive(Clone, Copy, Debug)]
pub struct Site<'a> {
    /// The daemon's directory.
    pub run: &'a Path,
    /// The minor.
    pub minor: u32,
    /// Its number within the resource.
    pub volume: u16,
    /// The resource's thread.
    pub worker: &'a Handle,
    /// The holder.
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
            .ok_or_else(|| io::Error::other("the resource's thread has ended"))
    }

    fn serve_file(&self, file: FuseFile, service: Service) -> io::Result<()> {
        self.keeper.store(&format!("fuse/{}", self.minor), &file.kept(), &[file.descriptor()]);
        self.serve(fuse_number(self.minor), file, service)
    }

    /// The NBD socket is optional: without it the block device still works.
    fn serve_nbd(&self, listener: io::Result<OwnedFd>, geometry: Geometry, service: Service) {
        let Geometry { size_bytes, block_bytes, discards } = geometry;
        let name = format!("drbd{}", self.minor);
        let export = Export { name, size_bytes, block_bytes, access: Access::ReadWrite, discards };
        let served = listener.and_then(|listener| {
            self.keeper.store(&format!("nbd/{}", self.minor), &size_bytes.to_le_bytes(), &[listener.as_fd()]);
            self.serve(nbd_number(self.minor), NbdServer::new(listener, export)?, service)
        });
        if let Err(error) = served {
            tracing::warn!(minor = self.minor, %error, "no NBD socket");
        }
    }

    /// The front is dropped here, outside the thread that served it.
    fn leave(&self, number: u32) {
        drop(self.worker.ask(|reply| Command::RemoveFront { number, reply }));
    }
}

/// Numbers of the fronts of a minor at its resource's thread.
fn fuse_number(minor: u32) -> u32 {
    minor * 2
}

fn nbd_number(minor: u32) -> u32 {
    minor * 2 + 1
}

/// Where a minor's FUSE file is mounted.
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

/// Everything of one minor that clients may hold. The FUSE session and the NBD socket are with the resource's thread.
#[derive(Debug)]
pub struct Fronts {
    device: LoopDevice,
}

/// Why the fronts of a minor stay open.
#[derive(Debug)]
pub enum StillOpen {
    /// The device is open or mounted.
    InUse(Box<Fronts>),
    /// The kernel refused.
    Failed(Box<Fronts>, LoopError),
}

impl Fronts {
    /// Makes the block device and the NBD socket of a minor.
    ///
    /// # Errors
    /// What of it failed; nothing is left behind.
    pub fn open(site: &Site<'_>, geometry: Geometry, names: &Names) -> io::Result<Self> {
        let Site { run, minor, volume, worker, keeper } = *site;
        let directory: PathBuf = directory(run, minor);
        std::fs::create_dir_all(&directory)?;
        std::fs::write(udev_path(run, minor), names.udev_properties())?;
        let file = FuseFile::mount(&directory, &names.device(), geometry.size_bytes, Access::ReadWrite)?;
        let path: PathBuf = file.path();
        let hidden_holes = (!geometry.discards).then(|| file.hide_holes());
        site.serve_file(file, Service::Normal)?;
        // Served by the resource's thread, bound by this one: binding reads the file.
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

    /// Takes over what the previous worker left with the holder.
    ///
    /// # Errors
    /// If it cannot be resumed. The device is lost then, and fails all I/O.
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
            // First: even a look at the loop device may need an answer from the file.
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
            tracing::warn!(%error, "a device keeps its size until it is opened anew");
        }
        site.worker.send(Command::SizeLoop { volume: site.volume, sizer });
        let listener =
            nbd.map_or_else(|| listen(&nbd_path(site.run, site.minor)), |(_, listener)| Ok(listener));
        site.serve_nbd(listener, Geometry { size_bytes, block_bytes, discards }, service);
        Ok(Self { device })
    }

    /// Requests fail from now on, and are meant to.
    pub fn give_up(&mut self) {
        self.device.give_up();
    }

    /// Takes the device away unless it is in use, and leaves a node that cannot be opened.
    ///
    /// # Errors
    /// [`StillOpen`], with everything as it was.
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

/// Removes all that is left of a minor's fronts once this process no longer has their FUSE session. Their users get errors.
pub fn clear(run: &Path, minor: u32, keeper: &Keeper) {
    // The session first: the last close of the loop device would wait for it.
    for kind in ["fuse", "loop", "nbd"] {
        keeper.forget(&format!("{kind}/{minor}"));
    }
    Names::new(Path::new(DEV), minor).disarm();
    while fuse::detach(&directory(run, minor)).is_ok() {}
    let _ = std::fs::remove_dir(directory(run, minor));
    let _ = std::fs::remove_file(nbd_path(run, minor));
    let _ = std::fs::remove_file(udev_path(run, minor));
}

/// Clears the fronts that an earlier worker or daemon left half made or dead; `is_kept` names those that are whole.
pub fn clear_leftovers(run: &Path, keeper: &Keeper, is_kept: impl Fn(u32) -> bool) {
    let names = std::fs::read_dir(run).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let minors: Vec<u32> =
        names.filter_map(|name| name.to_str()?.strip_prefix("minor-")?.parse().ok()).collect();
    minors.into_iter().filter(|&minor| !is_kept(minor)).for_each(|minor| clear(run, minor, keeper));
}

/// The loop device above lets go of its file a moment after its last user did.
fn unmount(directory: &Path) {
    for _ in 0..100 {
        match fuse::unmount(directory) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                std::thread::sleep(std::time::Duration::from_millis(20));
            }
            Err(error) => {
                tracing::warn!(directory = %directory.display(), %error, "cannot unmount");
                return;
            }
            Ok(()) => return,
        }
    }
    tracing::warn!(directory = %directory.display(), "still busy; detached");
}

//! A minor's block device as a loop device on a FUSE file.

use std::io;
use std::path::Path;
use std::sync::Arc;

use front::{Access, FuseFile, LoopDevice, LoopError, LoopResizer};

use super::close_watch::CloseWatch;
use super::{FrontendContext, Geometry, device_number, mount_point};
use crate::device_names::DeviceNames;
use crate::handover::{InheritedFd, InheritedFuse};
use crate::resource_thread::ServiceMode;

/// A loop device whose page cache does not outlast its users.
#[derive(Debug)]
pub(super) struct WatchedLoop {
    watch: Option<CloseWatch>,
    device: LoopDevice,
}

impl WatchedLoop {
    /// A failure to watch is only logged, because it must not prevent a failover.
    fn new(device: LoopDevice) -> Self {
        let watch = CloseWatch::start(device.node(), device.descriptor()).inspect_err(|error| {
            tracing::warn!(node = %device.node().display(), %error, "closing the device will not write back its page cache");
        });
        Self { watch: watch.ok(), device }
    }

    pub(super) fn ignore_flush_errors(&mut self) {
        self.device.ignore_flush_errors();
    }

    /// Like [`LoopDevice::release_and_reserve`].
    pub(super) fn release(self) -> Result<(), Box<(Self, LoopError)>> {
        let Self { watch, device } = self;
        let released = match &watch {
            Some(watch) => watch.release(|| device.release_and_reserve()),
            None => device.release_and_reserve(),
        };
        released.map_err(|error| Box::new((Self { watch, device: error.device }, error.why)))
    }
}

fn serve_file(context: &FrontendContext<'_>, file: FuseFile, service: ServiceMode) -> io::Result<()> {
    context.handover.store(&format!("fuse/{}", context.minor), &file.handover_record(), &file.descriptors());
    context.serve(device_number(context.minor), file, service)
}

fn follow_size(context: &FrontendContext<'_>, resizer: LoopResizer) {
    context.follow_size(Arc::new(move || resizer.update_size().map_err(io::Error::other)));
}

pub(super) fn open(
    context: &FrontendContext<'_>,
    geometry: Geometry,
    names: &DeviceNames,
) -> io::Result<WatchedLoop> {
    let FrontendContext { run, minor, handover, .. } = *context;
    let file =
        FuseFile::mount(&mount_point(run, minor), &names.device(), geometry.size_bytes, Access::ReadWrite)?;
    let path = file.path();
    let hidden_holes = (!geometry.discards).then(|| file.block_discards());
    serve_file(context, file, ServiceMode::Normal)?;
    // Binding the loop device reads the FUSE file, so it must not run on the resource's thread, which serves that
    // file.
    let device = LoopDevice::bind(&path, &names.node(), geometry.block_bytes, Access::ReadWrite)
        .map_err(io::Error::other)?;
    handover.store(&format!("loop/{minor}"), &device.handover_record(), &[device.descriptor()]);
    if hidden_holes.is_some() {
        device.disable_discard();
    }
    follow_size(context, device.resizer(path));
    Ok(WatchedLoop::new(device))
}

/// Returns the device and its size in bytes. After an error, `device` must stay open until the FUSE session has
/// ended, because its last close would wait for that session.
pub(super) fn resume(
    context: &FrontendContext<'_>,
    fuse: InheritedFuse,
    device: &InheritedFd,
    service: ServiceMode,
) -> io::Result<(WatchedLoop, u64)> {
    let file = FuseFile::resume(fuse.fds, &fuse.record)?;
    let path = file.path();
    let size_bytes = file.size_bytes();
    // Serve the file first: even querying the loop device may send it a request.
    serve_file(context, file, service)?;
    let mut device = LoopDevice::resume(device.fd.try_clone()?, &device.record).map_err(io::Error::other)?;
    if service == ServiceMode::Failing {
        device.ignore_flush_errors();
    }
    follow_size(context, device.resizer(path));
    Ok((WatchedLoop::new(device), size_bytes))
}

/// Unmounts the FUSE file that backed a DRBD minor's loop device. Retries for 2 s, because a loop device
/// releases its backing file only shortly after its own last close.
pub(super) fn unmount(directory: &Path) {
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

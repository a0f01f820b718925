//! A minor's block device as a ublk device.
//!
//! No descriptor keeps such a device alive. It is also recorded in the runtime directory, so that it can be deleted
//! after the supervisor is lost.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use front::UblkQueue;
use rustix::io::Errno;
use ublk::Device;

use super::{FrontendContext, Geometry, device_number, nbd_path, udev_path};
use crate::device_names::{DEV, DeviceNames};
use crate::resource_thread::{Resizer, ServiceMode};

/// How long the kernel may take to release a dead worker's queue.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a demotion waits for udev, which opens the device after each writer has closed it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

const RETRY_INTERVAL: Duration = Duration::from_millis(20);

pub(super) fn record_path(run: &Path, minor: u32) -> PathBuf {
    run.join(format!("drbd{minor}.ublk"))
}

/// The symlinks that lead from the kernel's name of the device to the minor's files, each with its target.
fn links(run: &Path, minor: u32, device: Device) -> [(PathBuf, PathBuf); 2] {
    [
        (nbd::socket_link(run, device.name()), nbd_path(run, minor)),
        (run.join(device.name()).with_extension("udev"), udev_path(run, minor)),
    ]
}

fn retry_while_busy(timeout: Duration, command: impl Fn() -> io::Result<()>) -> io::Result<()> {
    let began = Instant::now();
    loop {
        match command() {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy && began.elapsed() < timeout => {
                std::thread::sleep(RETRY_INTERVAL)
            }
            outcome => return outcome,
        }
    }
}

fn unless_gone(outcome: io::Result<()>) -> io::Result<()> {
    outcome
        .or_else(|error| if Errno::from_io_error(&error) == Some(Errno::NODEV) { Ok(()) } else { Err(error) })
}

/// Adds a device that has no block device yet.
pub(super) fn add(context: &FrontendContext<'_>, geometry: Geometry) -> io::Result<Device> {
    let FrontendContext { run, minor, .. } = *context;
    let device = Device::add(geometry)?;
    std::fs::write(record_path(run, minor), device.record()).inspect_err(|_| drop(device.delete()))?;
    for (link, target) in links(run, minor, device) {
        let _ = std::fs::remove_file(&link);
        std::os::unix::fs::symlink(target, link)?;
    }
    Ok(device)
}

/// Records the device of a Primary for the next worker.
pub(super) fn hand_over(context: &FrontendContext<'_>, device: Device) {
    context.handover.store(&format!("ublk/{}", context.minor), device.record().as_bytes(), &[]);
}

pub(super) fn open(context: &FrontendContext<'_>, geometry: Geometry) -> io::Result<Device> {
    let device = add(context, geometry)?;
    hand_over(context, device);
    serve(context, device, ServiceMode::Normal)?;
    make_node(context, device).map(|()| device)
}

pub(super) fn begin_recovery(device: Device, timeout: Duration) -> io::Result<()> {
    retry_while_busy(timeout, || device.begin_recovery())
}

/// Returns the device's size in bytes.
pub(super) fn resume(context: &FrontendContext<'_>, device: Device, service: ServiceMode) -> io::Result<u64> {
    begin_recovery(device, RELEASE_TIMEOUT)?;
    serve(context, device, service)?;
    make_node(context, device)?;
    Ok(device.geometry()?.size_bytes)
}

/// Starts the block device, or ends its recovery.
pub(super) fn serve(
    context: &FrontendContext<'_>,
    device: Device,
    service: ServiceMode,
) -> io::Result<Resizer> {
    let queue = UblkQueue::open(device, &context.node())?;
    let resizer = queue.resizer();
    context.serve(device_number(context.minor), queue, service)?;
    device.start()?;
    let resizer = Arc::new(move || unless_gone(resizer.update_size()));
    context.follow_size(resizer.clone());
    Ok(resizer)
}

pub(super) fn make_node(context: &FrontendContext<'_>, device: Device) -> io::Result<()> {
    let node = context.node();
    let number = device.disk_number()?;
    // An existing node stays, because the administrator may have changed its owner and mode.
    if rustix::fs::stat(&node).is_ok_and(|found| found.st_rdev == number) {
        return Ok(());
    }
    front::make_node(&node, number).map_err(io::Error::other)
}

/// Removes the block device. Its last close has written back its page cache.
///
/// # Errors
/// `ResourceBusy` if it is open or mounted.
pub(super) fn stop(device: Device, minor: u32) -> io::Result<()> {
    unless_gone(retry_while_busy(PROBE_TIMEOUT, || device.stop_if_unused()))?;
    // The next disk or partition may get the device's number.
    DeviceNames::new(Path::new(DEV), minor).replace_stale_node();
    Ok(())
}

/// Deletes the minor's ublk device, if it has one.
pub(super) fn clear(run: &Path, minor: u32) {
    let Ok(record) = std::fs::read(record_path(run, minor)) else { return };
    if let Some(device) = Device::from_record(&record) {
        for (link, target) in links(run, minor, device) {
            if link.read_link().is_ok_and(|found| found == target) {
                let _ = std::fs::remove_file(link);
            }
        }
        if let Err(error) = unless_gone(device.delete()) {
            tracing::warn!(device = device.name(), %error, "cannot delete the ublk device");
        }
    }
    let _ = std::fs::remove_file(record_path(run, minor));
}

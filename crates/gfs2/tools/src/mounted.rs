//! Finds mounted file systems, and sends requests to their daemons' control sockets.

use std::path::{Path, PathBuf};
use std::time::Duration;

use block::mountinfo::{self, Mount};
use clap::{Arg, ValueHint, value_parser};
use control::{Client, ControlError};
use gfs2_fs::admin::{Reply, Request, socket_path};
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, StatxFlags, statx};

/// The timeout for connecting only. The request itself may take longer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The argument that identifies a mounted file system.
#[derive(Debug, clap::Args)]
pub struct MountArgument {
    /// The block device, or any directory in the mounted file system
    #[arg(value_name = "DEVICE|DIRECTORY")]
    pub place: PathBuf,
}

/// The positional arguments of `gfs2_grow` and `gfs2_jadd`: devices or mount points.
pub fn places() -> Arg {
    Arg::new("place")
        .value_parser(value_parser!(PathBuf))
        .value_hint(ValueHint::AnyPath)
        .num_args(0..)
        .help("The device or mount point of a mounted file system")
}

/// The device number, as `MAJOR:MINOR`, of the block device `place` or of the file system that contains
/// `place`.
fn device_number(place: &Path) -> Result<String, String> {
    // `AT_STATX_DONT_SYNC` avoids a request to the file system, which may be frozen or withdrawn.
    let result = statx(CWD, place, AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE);
    let status =
        result.map_err(|errno| format!("{}: {}", place.display(), crate::strerror(&errno.into())))?;
    Ok(match FileType::from_raw_mode(status.stx_mode.into()) {
        FileType::BlockDevice => format!("{}:{}", status.stx_rdev_major, status.stx_rdev_minor),
        _ => format!("{}:{}", status.stx_dev_major, status.stx_dev_minor),
    })
}

/// Sends a request to the daemon of the file system identified by its device or by any path in it.
///
/// # Errors
/// If it is not mounted by `mount.gfs2`, or the daemon refuses the request.
pub fn call(place: &Path, request: &Request) -> Result<Reply, String> {
    let shown = place.display();
    let mut client = Client::connect(&socket_path(&device_number(place)?), CONNECT_TIMEOUT).map_err(
        |error| match error {
            ControlError::NotRunning { .. } => {
                format!("{shown}: not a GFS2 file system mounted by mount.gfs2")
            }
            error => format!("{shown}: {error}"),
        },
    )?;
    match client.call(request).map_err(|error| format!("{shown}: {error}"))? {
        Reply::Refused(why) => Err(format!("{shown}: {why}")),
        reply => Ok(reply),
    }
}

/// Finds a GFS2 mount as gfs2-utils does: by its device or by its exact mount point.
///
/// # Errors
/// If `path` does not exist, or the mount table cannot be read.
pub fn find(path: &Path) -> std::io::Result<Option<Mount>> {
    let of = |path: &Path| statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE | StatxFlags::INO);
    let found = of(path)?;
    let is_device = FileType::from_raw_mode(found.stx_mode.into()) == FileType::BlockDevice;
    let number = if is_device {
        (found.stx_rdev_major, found.stx_rdev_minor)
    } else {
        (found.stx_dev_major, found.stx_dev_minor)
    };
    let is_wanted = |mount: &Mount| {
        mount.root == "/"
            && mount.device == number
            && mount.kind.ends_with("gfs2")
            && (is_device || of(Path::new(&mount.point)).is_ok_and(|root| root.stx_ino == found.stx_ino))
    };
    Ok(mountinfo::own()?.into_iter().find(is_wanted))
}

/// Flushes the kernel's dirty pages for the file system with syncfs(2), as FIFREEZE does before freezing.
///
/// # Errors
/// If it is not mounted, or a write fails.
pub fn write_back(place: &Path) -> Result<(), String> {
    let root = mount_point(place)?;
    let opened = rustix::fs::open(&root, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty());
    let written = opened.and_then(rustix::fs::syncfs);
    written.map_err(|errno| format!("{}: {}", root.display(), crate::strerror(&errno.into())))
}

/// Returns a directory on which the root of the file system is mounted.
///
/// # Errors
/// If there is none in this mount namespace.
pub fn mount_point(place: &Path) -> Result<PathBuf, String> {
    let number = device_number(place)?;
    let mounts =
        mountinfo::own().map_err(|error| format!("/proc/self/mountinfo: {}", crate::strerror(&error)))?;
    let is_wanted =
        |mount: &Mount| mount.root == "/" && format!("{}:{}", mount.device.0, mount.device.1) == number;
    let found = mounts.into_iter().find(is_wanted).map(|mount| PathBuf::from(mount.point));
    found.ok_or_else(|| format!("{}: the file system is not mounted", place.display()))
}

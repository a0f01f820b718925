//! Finds mounted file systems, and sends requests to their daemons' control sockets.

use std::path::{Path, PathBuf};
use std::time::Duration;

use block::mountinfo::{self, Mount};
use clap::{Arg, ValueHint, value_parser};
use control::{Client, ControlError};
use gfs2_format::BlockSize;
use gfs2_fs::admin::{Reply, Request, socket_path};
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, StatFs, StatxFlags, statx};

use crate::error::CommandError;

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
fn device_number(place: &Path) -> Result<String, CommandError> {
    // `AT_STATX_DONT_SYNC` avoids a request to the file system, which may be frozen or withdrawn.
    let result = statx(CWD, place, AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE);
    let status = result.map_err(|errno| CommandError::Io(place.into(), errno.into()))?;
    Ok(match FileType::from_raw_mode(status.stx_mode.into()) {
        FileType::BlockDevice => format!("{}:{}", status.stx_rdev_major, status.stx_rdev_minor),
        _ => format!("{}:{}", status.stx_dev_major, status.stx_dev_minor),
    })
}

/// Sends a request to the daemon of the file system identified by its device or by any path in it.
///
/// # Errors
/// If it is not mounted by `mount.gfs2`, or the daemon refuses the request.
pub fn call(place: &Path, request: &Request) -> Result<Reply, CommandError> {
    let mut client = Client::connect(&socket_path(&device_number(place)?), CONNECT_TIMEOUT).map_err(
        |error| match error {
            ControlError::NotRunning { .. } => CommandError::NoDaemon(place.into()),
            error => CommandError::Control(place.into(), error),
        },
    )?;
    match (client.call(request), way_to_check(request)) {
        (Ok(Reply::Refused(why)), _) => Err(CommandError::Refused(place.into(), why)),
        (Ok(reply), _) => Ok(reply),
        (Err(why), Some(check)) if why.is_unanswered() => {
            Err(CommandError::Unanswered { place: place.into(), why, check })
        }
        (Err(why), _) => Err(CommandError::Control(place.into(), why)),
    }
}

/// How to find out whether a request has taken effect, if it has any.
fn way_to_check(request: &Request) -> Option<&'static str> {
    match request {
        Request::Quotas | Request::Grow { is_dry_run: true, .. } => None,
        Request::Limit(..) | Request::Warn(..) | Request::Used(..) => {
            Some("check with `lockstep gfs2 quota list`")
        }
        Request::Grow { .. } => Some("`gfs2_grow -T` shows whether there is still room to grow"),
        Request::AddJournal { .. } => Some("`lockstep gfs2 show DEVICE jindex` lists the journals"),
        Request::Freeze | Request::Thaw | Request::Upgrade => Some("check with `lockstep status`"),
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

/// Validates the block size that statfs(2) reported for `mount`.
///
/// # Errors
/// If GFS2 has no such block size.
pub fn block_size(mount: &Mount, status: &StatFs) -> Result<BlockSize, CommandError> {
    u32::try_from(status.f_bsize)
        .ok()
        .and_then(|bytes| BlockSize::new(bytes).ok())
        .ok_or_else(|| CommandError::BlockSize { mount_point: mount.point.clone(), bytes: status.f_bsize })
}

/// Flushes the kernel's dirty pages for the file system with syncfs(2), as FIFREEZE does before freezing.
///
/// # Errors
/// If it is not mounted, or a write fails.
pub fn write_back(place: &Path) -> Result<(), CommandError> {
    let root = mount_point(place)?;
    let opened = rustix::fs::open(&root, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty());
    let written = opened.and_then(rustix::fs::syncfs);
    written.map_err(|errno| CommandError::Io(root, errno.into()))
}

/// Returns a directory on which the root of the file system is mounted.
///
/// # Errors
/// If there is none in this mount namespace.
pub fn mount_point(place: &Path) -> Result<PathBuf, CommandError> {
    let number = device_number(place)?;
    let mounts = mountinfo::own().map_err(|error| CommandError::Io("/proc/self/mountinfo".into(), error))?;
    let is_wanted =
        |mount: &Mount| mount.root == "/" && format!("{}:{}", mount.device.0, mount.device.1) == number;
    let found = mounts.into_iter().find(is_wanted).map(|mount| PathBuf::from(mount.point));
    found.ok_or_else(|| CommandError::NotMounted(place.into()))
}

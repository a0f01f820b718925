//! Mounted file systems, which are asked through their daemon's socket.

use std::path::{Path, PathBuf};
use std::time::Duration;

use block::mountinfo::{self, Mount};
use clap::{Arg, ValueHint, value_parser};
use control::{Client, ControlError};
use gfs2_fs::admin::{Reply, Request, socket};
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, StatxFlags, statx};

/// For the greeting; what is asked may take longer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Which file system.
#[derive(Debug, clap::Args)]
pub struct Place {
    /// The device, or any directory of the file system
    #[arg(value_name = "DEVICE|DIRECTORY")]
    pub place: PathBuf,
}

/// The same where upstream's words are read.
pub fn places() -> Arg {
    Arg::new("place")
        .value_parser(value_parser!(PathBuf))
        .value_hint(ValueHint::AnyPath)
        .num_args(0..)
        .help("The device of a mounted file system, or where it is mounted")
}

/// `MAJOR:MINOR` of files on the file system that is mounted from this device, or that has this directory or file.
fn number(place: &Path) -> Result<String, String> {
    // The kernel knows it without asking the file system, which may be frozen or damaged.
    let asked = statx(CWD, place, AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE);
    let status = asked.map_err(|errno| format!("{}: {}", place.display(), crate::reason(&errno.into())))?;
    Ok(match FileType::from_raw_mode(status.stx_mode.into()) {
        FileType::BlockDevice => format!("{}:{}", status.stx_rdev_major, status.stx_rdev_minor),
        _ => format!("{}:{}", status.stx_dev_major, status.stx_dev_minor),
    })
}

/// Asks a file system by its device, or by any directory or file on it.
///
/// # Errors
/// It is not mounted, or refuses.
pub fn ask(place: &Path, request: &Request) -> Result<Reply, String> {
    let shown = place.display();
    let mut client =
        Client::connect(&socket(&number(place)?), CONNECT_TIMEOUT).map_err(|error| match error {
            ControlError::NotRunning { .. } => {
                format!("{shown}: no GFS2 file system that mount.gfs2 has mounted")
            }
            error => format!("{shown}: {error}"),
        })?;
    match client.call(request).map_err(|error| format!("{shown}: {error}"))? {
        Reply::Refused(why) => Err(format!("{shown}: {why}")),
        reply => Ok(reply),
    }
}

/// The mount that gfs2-utils would find: by the device, or by the very directory where it is mounted.
///
/// # Errors
/// There is nothing at this path.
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

/// Has the kernel write what programs have written to that file system, as FIFREEZE does first.
///
/// # Errors
/// It is mounted nowhere, or a write failed.
pub fn write_back(place: &Path) -> Result<(), String> {
    let root = mount_point(place)?;
    let opened = rustix::fs::open(&root, OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty());
    let written = opened.and_then(rustix::fs::syncfs);
    written.map_err(|errno| format!("{}: {}", root.display(), crate::reason(&errno.into())))
}

/// The directory where all of that file system is mounted.
///
/// # Errors
/// There is none.
pub fn mount_point(place: &Path) -> Result<PathBuf, String> {
    let number = number(place)?;
    let mounts =
        mountinfo::own().map_err(|error| format!("/proc/self/mountinfo: {}", crate::reason(&error)))?;
    let is_wanted =
        |mount: &Mount| mount.root == "/" && format!("{}:{}", mount.device.0, mount.device.1) == number;
    let found = mounts.into_iter().find(is_wanted).map(|mount| PathBuf::from(mount.point));
    found.ok_or_else(|| format!("{}: it is mounted nowhere", place.display()))
}

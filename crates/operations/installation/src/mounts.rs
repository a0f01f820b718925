//! The mounts that depend on Lockstep's daemons.

use std::fs;
use std::path::{Path, PathBuf};

use block::mountinfo::{self, Mount};

use crate::daemons::{Daemon, Kind};

/// Whether this daemon is the mount's FUSE server.
pub fn serves(daemon: &Daemon, mount: &Mount) -> bool {
    match &daemon.kind {
        Kind::Gfs2(device) => mount.kind == "fuseblk.gfs2" && mount.source == *device,
        Kind::GlusterMount(directory) => {
            mount.kind == "fuse.glusterfs" && Path::new(&mount.point) == directory
        }
        _ => false,
    }
}

/// The mounts that these daemons serve or that are on a DRBD device, and all mounts stacked on them, in
/// unmount order.
pub fn dependent(daemons: &[Daemon]) -> anyhow::Result<Vec<Mount>> {
    // A DRBD device is a loop device on a file below this directory.
    let mirrors = control::run_directory().join("drbd");
    let mut found: Vec<Mount> = Vec::new();
    for mount in mountinfo::own()? {
        let is_inside = |path: &Path| found.iter().any(|lower| path.starts_with(&lower.point));
        let device = format!("/sys/dev/block/{}:{}", mount.device.0, mount.device.1);
        if daemons.iter().any(|daemon| serves(daemon, &mount))
            || found.iter().any(|bound| bound.device == mount.device)
            || is_inside(Path::new(&mount.point))
            || is_backed(Path::new(&device), &mirrors, &|file| file.starts_with(&mirrors) || is_inside(file))
        {
            found.push(mount);
        }
    }
    found.reverse();
    Ok(found)
}

/// Whether the sysfs block `device` is a loop device on a file that `is_wanted` accepts, a ublk device of the
/// `mirrors`, a partition of one, or mapped onto one (LVM, dm-crypt).
fn is_backed(device: &Path, mirrors: &Path, is_wanted: &dyn Fn(&Path) -> bool) -> bool {
    let names_it = |entry: &&str| {
        fs::read_to_string(device.join(entry)).is_ok_and(|file| is_wanted(Path::new(file.trim_end())))
    };
    let is_ublk =
        |path: PathBuf| path.iter().rev().take(2).any(|name| nbd::socket_link(mirrors, name).is_symlink());
    let mut lower = fs::read_dir(device.join("slaves")).into_iter().flatten().flatten();
    ["loop/backing_file", "../loop/backing_file"].iter().any(names_it)
        || device.canonicalize().is_ok_and(is_ublk)
        || lower.any(|lower| is_backed(&lower.path(), mirrors, is_wanted))
}

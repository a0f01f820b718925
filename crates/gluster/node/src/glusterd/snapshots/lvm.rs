//! Copies of bricks on thin logical volumes, with the names, labels and mounts that GlusterFS gives them.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use gluster_api::Brick;
use gluster_api::snapshot::LogicalVolume;
use rustix::mount::UnmountFlags;
use uuid::Uuid;

use crate::glusterd::disks;

/// A program on a hung disk is killed after this many seconds.
const TIMEOUT_S: &str = "60";

fn run(words: &[&str]) -> anyhow::Result<String> {
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", TIMEOUT_S]).args(words).stdin(Stdio::null());
    let output =
        command.env("LC_ALL", "C").env("LVM_SUPPRESS_FD_WARNINGS", "1").output().context("timeout")?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "`{}` has failed ({}): {}",
        words.join(" "),
        output.status,
        error.trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn report<const N: usize>(device: &str, fields: [&str; N]) -> anyhow::Result<[String; N]> {
    let line = run(&["lvs", "--noheadings", "--separator", ":", "-o", &fields.join(","), device])?;
    let values: Vec<String> = line.split(':').map(str::to_owned).collect();
    values.try_into().ok().with_context(|| format!("lvs has printed {line:?} for {device}"))
}

/// Describes the logical volume `name` as a copy of the one that holds `path`. `None` unless that one is thin.
pub fn plan(path: &Path, name: &str) -> Option<LogicalVolume> {
    let disk = disks::status(path).filter(|disk| disk.device.starts_with("/dev/"))?;
    // lvs(8) scans all disks, which need not be done for one that has nothing to do with LVM.
    let node = std::fs::canonicalize(&disk.device).ok()?;
    let major = rustix::fs::major(rustix::fs::stat(&node).ok()?.st_rdev);
    let minor = rustix::fs::minor(rustix::fs::stat(&node).ok()?.st_rdev);
    Path::new(&format!("/sys/dev/block/{major}:{minor}/dm")).exists().then_some(())?;
    let [group, _] =
        report(&disk.device, ["vg_name", "pool_lv"]).ok().filter(|[_, pool]| !pool.is_empty())?;
    Some(LogicalVolume {
        device: format!("/dev/{group}/{name}"),
        file_system: disk.file_system,
        mount_options: disk.mount_options,
        mount_directory: disks::locate(path, 0).mount_directory,
    })
}

/// Takes the snapshot `copy` of the logical volume that holds `path`.
pub fn create(path: &Path, copy: &LogicalVolume) -> anyhow::Result<()> {
    let origin =
        disks::status(path).with_context(|| format!("cannot find the device of {}", path.display()))?.device;
    run(&["lvcreate", "-s", &origin, "--setactivationskip", "n", "--name", &copy.device]).map(drop)
}

/// Gives the copy's file system a label of its own, or a mount by label could get the copy instead of the brick.
pub fn relabel(copy: &LogicalVolume) {
    let label = &Uuid::new_v4().simple().to_string()[..12];
    let outcome = match copy.file_system.as_str() {
        "xfs" => run(&["xfs_admin", "-L", label, &copy.device]),
        "ext2" | "ext3" | "ext4" => run(&["tune2fs", "-L", label, &copy.device]),
        _ => return,
    };
    // XFS refuses while its log has to be replayed. GlusterFS goes on in that case too.
    if let Err(error) = outcome {
        tracing::info!("{error:#}");
    }
}

fn is_mounted(point: &str) -> bool {
    let real = std::fs::canonicalize(point).unwrap_or_default();
    block::mountinfo::own().is_ok_and(|mounts| mounts.iter().any(|mount| Path::new(&mount.point) == real))
}

/// Mounts the brick's logical volume, if it has one.
pub fn mount(brick: &Brick) -> anyhow::Result<()> {
    let (Some(copy), Some(point)) = (&brick.logical_volume, brick.mount_point()) else { return Ok(()) };
    if is_mounted(point) {
        return Ok(());
    }
    std::fs::create_dir_all(point).with_context(|| point.to_owned())?;
    run(&["lvchange", "-ay", &copy.device])?;
    let options = copy.mount_options.split(',').filter(|option| !["", "nouuid"].contains(option));
    let options: Vec<&str> =
        options.chain((copy.file_system == "xfs").then_some("nouuid")).chain(["rw"]).collect();
    run(&["mount", "-o", &options.join(","), &copy.device, point]).map(drop)
}

pub fn unmount(brick: &Brick) -> anyhow::Result<()> {
    let Some(point) = brick.mount_point() else { return Ok(()) };
    if is_mounted(point) {
        rustix::mount::unmount(point, UnmountFlags::empty())
            .with_context(|| format!("cannot unmount {point}"))?;
    }
    // The parent is shared with the snapshot's other bricks.
    Path::new(point).ancestors().take(2).for_each(|directory| _ = std::fs::remove_dir(directory));
    Ok(())
}

pub fn remove(brick: &Brick, copy: &LogicalVolume) -> anyhow::Result<()> {
    unmount(brick)?;
    let (group, name) = copy.device.rsplit_once('/').context("the device has no volume group")?;
    // Only a list of the group shows that the volume is gone, and not merely out of reach.
    let names = run(&["lvs", "--noheadings", "-o", "lv_name", group.trim_start_matches("/dev/")])?;
    if names.split_whitespace().any(|other| other == name) {
        run(&["lvremove", "-f", &copy.device])?;
    }
    Ok(())
}

pub fn status(copy: &LogicalVolume) -> Option<[String; 3]> {
    report(&copy.device, ["vg_name", "data_percent", "lv_size"]).ok()
}

//! Copies of bricks on thin logical volumes, with the names, labels and mounts that GlusterFS gives them.
//!
//! A copy begins with the UUID, the label and the volume id of its brick, so a mount could get the one for the other.
//! It therefore gets its own at once, and only `glusterd` activates it, which also covers copies of earlier origin.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, anyhow, ensure};
use gluster_api::Brick;
use gluster_api::snapshot::LogicalVolume;
use rustix::mount::UnmountFlags;
use threads::Mutex;
use uuid::Uuid;

use crate::glusterd::disks;

/// A program on a hung disk is killed after this many seconds.
const TIMEOUT_S: &str = "60";

/// The bricks of a snapshot share the parent of their mount points, which the last of them removes.
static MOUNTING: Mutex<()> = Mutex::new(());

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
    run(&["lvcreate", "-s", &origin, "--setactivationskip", "y", "--name", &copy.device]).map(drop)
}

fn activate(copy: &LogicalVolume) -> anyhow::Result<()> {
    run(&["lvchange", "-ay", "--ignoreactivationskip", &copy.device]).map(drop)
}

/// Gives a new copy's file system a UUID and a label of its own, and calls `mark` while it is mounted.
pub fn set_apart(
    brick: &Brick,
    copy: &LogicalVolume,
    mark: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    activate(copy)?;
    // Btrfs takes two devices with one UUID for the same, and XFS can be changed only once a mount has replayed its log.
    let is_btrfs = copy.file_system == "btrfs";
    if is_btrfs {
        change_identity(copy)?;
    }
    mount(brick)?;
    mark()?;
    unmount(brick)?;
    if !is_btrfs && let Err(error) = change_identity(copy) {
        tracing::warn!("{} keeps the UUID of its origin: {error:#}", copy.device);
        run(&["lvchange", "-an", &copy.device])?;
    }
    Ok(())
}

fn change_identity(copy: &LogicalVolume) -> anyhow::Result<()> {
    let device = copy.device.as_str();
    let label = &Uuid::new_v4().simple().to_string()[..12];
    match copy.file_system.as_str() {
        "xfs" => run(&["xfs_admin", "-U", "generate", "-L", label, device])?,
        "ext2" | "ext3" | "ext4" => {
            // Checksums depend on the UUID, unless the superblock has their seed. This fails if there are none.
            let _ = run(&["tune2fs", "-O", "metadata_csum_seed", device]);
            run(&["tune2fs", "-U", "random", "-L", label, device])?
        }
        "btrfs" => {
            run(&["btrfstune", "-f", "-m", device])?;
            run(&["btrfs", "filesystem", "label", device, label])?
        }
        other => return Err(anyhow!("Lockstep cannot change the UUID of {other}")),
    };
    Ok(())
}

/// All logical volumes of this server, which are listed when first needed.
#[derive(Default)]
pub struct Listing {
    /// Whether LVM skips each device when it activates the group.
    devices: OnceCell<Result<HashMap<String, bool>, String>>,
}

impl Listing {
    pub fn was_read(&self) -> bool {
        self.devices.get().is_some()
    }

    /// Returns whether the activation of a logical volume is skipped.
    ///
    /// # Errors
    /// If LVM does not have it.
    pub fn require(&self, copy: &LogicalVolume) -> anyhow::Result<bool> {
        let list = || {
            let text = run(&["lvs", "--noheadings", "--binary", "-o", "lv_path,lv_skip_activation"]);
            let text = text.map_err(|error| format!("{error:#}"))?;
            let rows = text.lines().filter_map(|line| line.trim().split_once(' '));
            Ok(rows.map(|(device, flag)| (device.to_owned(), flag.trim() == "1")).collect())
        };
        let devices = self.devices.get_or_init(list).as_ref().map_err(|why| anyhow!("{why}"))?;
        devices.get(&copy.device).copied().with_context(|| format!("LVM has no {}", copy.device))
    }
}

/// Sets whether LVM leaves these copies inactive at boot.
pub fn skip_activation<'a>(
    copies: impl Iterator<Item = &'a LogicalVolume>,
    skips: bool,
) -> anyhow::Result<()> {
    let listing = Listing::default();
    let differing = copies.filter(|copy| listing.require(copy).is_ok_and(|is_skipped| is_skipped != skips));
    let devices: Vec<&str> = differing.map(|copy| copy.device.as_str()).collect();
    if !devices.is_empty() {
        run(&[&["lvchange", "--setactivationskip", if skips { "y" } else { "n" }], &devices[..]].concat())?;
    }
    Ok(())
}

/// Whether the brick has a logical volume, and that is mounted.
pub fn is_mounted(brick: &Brick) -> bool {
    let Some(real) = brick.mount_point().and_then(|point| std::fs::canonicalize(point).ok()) else {
        return false;
    };
    block::mountinfo::own().is_ok_and(|mounts| mounts.iter().any(|mount| Path::new(&mount.point) == real))
}

/// Refuses a copy that has been mounted in the place of its origin. It has that brick's latest changes then.
fn check_unmounted(copy: &LogicalVolume) -> anyhow::Result<()> {
    let Ok(node) = std::fs::canonicalize(&copy.device) else { return Ok(()) };
    for mount in block::mountinfo::own()?.iter().filter(|mount| mount.source.starts_with("/dev/")) {
        let is_copy = std::fs::canonicalize(&mount.source).is_ok_and(|source| source == node);
        ensure!(!is_copy, "{} is mounted at {}", copy.device, mount.point);
    }
    Ok(())
}

/// Mounts the brick's logical volume, if it has one.
pub fn mount(brick: &Brick) -> anyhow::Result<()> {
    let (Some(copy), Some(point)) = (&brick.logical_volume, brick.mount_point()) else { return Ok(()) };
    let _mounting = MOUNTING.lock();
    if is_mounted(brick) {
        return Ok(());
    }
    check_unmounted(copy)?;
    activate(copy)?;
    std::fs::create_dir_all(point).with_context(|| point.to_owned())?;
    let options = copy.mount_options.split(',').filter(|option| !["", "nouuid"].contains(option));
    let options: Vec<&str> =
        options.chain((copy.file_system == "xfs").then_some("nouuid")).chain(["rw"]).collect();
    run(&["mount", "-o", &options.join(","), &copy.device, point]).map(drop)
}

/// Like [`mount`], for a copy that may not have been [set apart](set_apart). Btrfs would take that for its origin.
pub fn mount_in_any_state(brick: &Brick) -> anyhow::Result<()> {
    if let Some(copy) = &brick.logical_volume
        && copy.file_system == "btrfs"
        && !is_mounted(brick)
    {
        check_unmounted(copy)?;
        activate(copy)?;
        change_identity(copy)?;
    }
    mount(brick)
}

/// Mounts the brick's logical volume, if it has one, and refuses another file system in its place.
pub fn mount_exactly(brick: &Brick) -> anyhow::Result<()> {
    let (Some(copy), Some(point)) = (&brick.logical_volume, brick.mount_point()) else { return Ok(()) };
    mount(brick)?;
    let node = |device: &str| std::fs::canonicalize(device).ok();
    let mounted = disks::status(Path::new(point)).and_then(|disk| node(&disk.device));
    ensure!(mounted.is_some() && mounted == node(&copy.device), "{point} is not on {}", copy.device);
    Ok(())
}

pub fn unmount(brick: &Brick) -> anyhow::Result<()> {
    let Some(point) = brick.mount_point() else { return Ok(()) };
    let _mounting = MOUNTING.lock();
    if is_mounted(brick) {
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

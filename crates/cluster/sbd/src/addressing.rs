//! Tells whether a fence device writes to the disks and the slot that a node reads. Any other message is delivered without
//! an error, and resets no node.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use crate::devices;
use crate::disk::DiskError;
use crate::protocol::disk_name;
use crate::settings::Settings;

/// The id of each device, if its header can be read and has one.
fn disk_ids(settings: &Settings) -> impl Iterator<Item = Option<String>> + use<> {
    let results = devices::all(settings, |disk| Ok(disk.header()?.disk_id()));
    results.into_iter().map(|(_, id)| id.ok().flatten().map(disk_name))
}

/// Fails if half or more of the devices `written`, or else of `SBD_DEVICE`, are known not to be among the disks that the
/// target has `read`. Those of `SBD_DEVICE` stand in if it has named none. The headers decide, because one disk can have
/// several device numbers.
///
/// # Errors
/// A sentence that names those devices.
pub fn check_addressed_disks(written: Vec<PathBuf>, read: &BTreeSet<String>) -> Result<(), String> {
    let agent = Settings::of_fence_device(written);
    let service = Settings::of_fence_device(Vec::new());
    let written = &agent.devices;
    if written.is_empty() {
        return Ok(());
    }
    let read_ids: Option<BTreeSet<String>> = if !read.is_empty() {
        Some(read.clone())
    } else if service.devices.is_empty() || written.iter().all(|path| service.devices.contains(path)) {
        None
    } else {
        disk_ids(&service).collect()
    };
    let Some(read_ids) = read_ids else { return Ok(()) };
    let mut foreign = Vec::new();
    for (path, id) in written.iter().zip(disk_ids(&agent)) {
        if id.is_some_and(|id| !read_ids.contains(&id)) {
            foreign.push(path.display().to_string());
        }
    }
    if 2 * foreign.len() < written.len() {
        return Ok(());
    }
    Err(format!(
        "no node reads its messages on {}; give it the disks of SBD_DEVICE, as sbd was started",
        foreign.join(" and ")
    ))
}

/// Fails if the node has abandoned `slot` on half or more of the devices `written`, or else of `SBD_DEVICE`. `sbd message` is
/// refused then too, but fence_sbd does not pass on why.
///
/// # Errors
/// A sentence that says what to do.
pub fn check_slot_is_read(written: Vec<PathBuf>, slot: &str) -> Result<(), String> {
    let settings = Settings::of_fence_device(written);
    let name = slot.to_owned();
    let results =
        devices::all(&settings, move |disk| Ok(disk.find(&disk.header()?, &name)?.mailbox.is_abandoned()));
    let abandoned = results.iter().filter(|(_, result)| matches!(result, Ok(true))).count();
    if abandoned == 0 || 2 * abandoned < results.len() {
        return Ok(());
    }
    Err(DiskError::Abandoned(slot.to_owned()).to_string())
}

/// Those of the devices `written` that are none of the devices `read`, if they are half or more. Unlike
/// [`check_addressed_disks`] this reads no disk, and so takes two paths to one disk for two disks.
pub fn other_devices<'a>(written: &'a [PathBuf], read: &[PathBuf]) -> Vec<&'a PathBuf> {
    let number = |path: &PathBuf| path.metadata().ok().map(|found| found.rdev());
    let is_read = |path: &PathBuf| read.iter().any(|own| own == path || number(own) == number(path));
    let others = Vec::from_iter(written.iter().filter(|path| !is_read(path)));
    if read.is_empty() || 2 * others.len() < written.len() { Vec::new() } else { others }
}

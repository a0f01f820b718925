//! `sbd create`, which is also how the timeouts of a running cluster are changed.
//!
//! It erases all slots but abandoned ones. A node takes its slot again only when it follows the new timeouts, so no message is sent to a
//! node whose watchdog would outlast a shorter `msgwait`.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use conf::FileSystem;
use control::Client;
use os::clock::boottime;

use crate::background::Outcome;
use crate::command::{PROGRAM, report_failures};
use crate::disk::{Disk, DiskError, Slot};
use crate::format::{Header, Timeouts, seconds};
use crate::obstacle::command;
use crate::settings::Settings;
use crate::{devices, protocol};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The longest wait for the nodes, whatever the former header says about their pauses.
const RETURN_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// A device that was initialized.
struct Created {
    header: Header,
    /// The nodes that had a slot and have not taken one again, if the device is in use.
    absent: Vec<String>,
    /// Whether those nodes were given their slots back.
    has_restored_slots: bool,
}

pub fn create(settings: &Settings, outcome: &mut Outcome) {
    let timeouts = settings.timeouts;
    let watched = watched_devices();
    let is_in_use = settings.devices.iter().any(|path| is_among(path, &watched));
    if let Err(why) = check(&timeouts, is_in_use) {
        return outcome.fail(PROGRAM, format!("{why}. Nothing was changed"));
    }
    let mut refusals = devices::all(settings, |disk| disk.check_unused());
    // A watched device that has failed does not keep the others from getting new timeouts. Another may be mistyped.
    refusals.retain(|(path, result)| match result {
        Ok(()) => false,
        Err(DiskError::InUse(_) | DiskError::Occupied(_)) => true,
        Err(_) => !is_among(path, &watched),
    });
    if !refusals.is_empty() {
        return outcome
            .fail(PROGRAM, format!("{}. Nothing was changed", devices::failures(&refusals).join("; ")));
    }
    if timeouts.msgwait_s / 2 < timeouts.watchdog_s {
        outcome.errors += "sbd: warning: with a msgwait (-4) below twice the watchdog timeout (-1), a node may count as \
                           fenced before it is reset\n";
    }
    let io_timeout = settings.io_timeout;
    let results = devices::all(settings, move |disk| initialize(disk, timeouts, is_in_use, io_timeout));
    for (path, result) in &results {
        if let Ok(created) = result {
            describe(path, created, outcome);
        }
    }
    report_failures(&results, outcome);
    let may_be_written = |result: &Result<Created, DiskError>| match result {
        Ok(_) => true,
        Err(why) => !why.precedes_writing() && !matches!(why, DiskError::TooSmall),
    };
    if outcome.status != 0 && results.iter().any(|(_, result)| may_be_written(result)) {
        let dump = command(&settings.devices, &["dump"]);
        outcome.fail(PROGRAM, format!("some devices may have the new header; `{dump}` shows which"));
    }
}

fn check(timeouts: &Timeouts, is_in_use: bool) -> Result<(), String> {
    let Timeouts { watchdog_s, msgwait_s, loop_s, .. } = *timeouts;
    if watchdog_s == 0 {
        return Err("the watchdog timeout (-1) must be at least 1 second".to_owned());
    }
    if is_in_use && msgwait_s <= watchdog_s {
        return Err(format!(
            "the nodes would take up a watchdog timeout of {watchdog_s} s at once, and count as fenced after a msgwait of \
             {msgwait_s} s, before they are reset; add `-4 {}`",
            watchdog_s.saturating_mul(2)
        ));
    }
    if loop_s > timeouts.pause_s() {
        return Err(format!(
            "a node that reads its slot every {loop_s} s could count as fenced while it runs; give `-3 {}` at most, or a \
             longer msgwait (-4)",
            timeouts.pause_s()
        ));
    }
    Ok(())
}

fn number(device: &Path) -> Option<u64> {
    let found = device.metadata().ok()?;
    found.file_type().is_block_device().then(|| found.rdev())
}

/// A device that has vanished is known only by its path.
fn is_among(device: &Path, devices: &[PathBuf]) -> bool {
    let own = number(device);
    devices.iter().any(|other| other == device || own.is_some() && number(other) == own)
}

/// The devices of sbd.service, if the daemon is running on this node.
fn watched_devices() -> Vec<PathBuf> {
    if Client::connect(&protocol::socket(), seconds(1)).is_err() {
        return Vec::new();
    }
    Settings::of_service(&FileSystem).unwrap_or_default().devices
}

fn initialize(
    disk: &Disk<'_>,
    timeouts: Timeouts,
    is_in_use: bool,
    io_timeout: Duration,
) -> Result<Created, DiskError> {
    // The device may not have answered the first check.
    disk.check_unused()?;
    let former = if is_in_use { disk.header().ok() } else { None };
    let Some(former) = former else {
        let header = Header::new(timeouts);
        disk.create(&header)?;
        return Ok(Created { header, absent: Vec::new(), has_restored_slots: false });
    };
    let header = former.successor(timeouts);
    let slots = disk.slots(&former)?;
    disk.create(&header)?;
    let timeout = seconds(former.timeouts.loop_s) * 2 + io_timeout;
    let absent = await_nodes(disk, &header, slots, timeout.min(RETURN_TIMEOUT_MAX))?;
    // A node that is off must remain fenceable. If it is on, its former watchdog timeout fits a msgwait that is no shorter.
    let has_restored_slots = timeouts.msgwait_s >= former.timeouts.msgwait_s;
    if has_restored_slots {
        for slot in &absent {
            disk.restore(&header, slot)?;
        }
    }
    Ok(Created { header, absent: absent.into_iter().map(|slot| slot.node).collect(), has_restored_slots })
}

/// Waits for the nodes of the `former` slots to take one again, and returns the slots of those that have not.
fn await_nodes(
    disk: &Disk<'_>,
    header: &Header,
    mut former: Vec<Slot>,
    timeout: Duration,
) -> Result<Vec<Slot>, DiskError> {
    let deadline = boottime() + timeout;
    while !former.is_empty() && boottime() < deadline {
        std::thread::sleep(POLL_INTERVAL);
        let taken = disk.slots(header)?;
        former.retain(|slot| taken.iter().all(|own| !own.node.eq_ignore_ascii_case(&slot.node)));
    }
    Ok(former)
}

fn describe(device: &Path, created: &Created, outcome: &mut Outcome) {
    let path = device.display();
    let header = &created.header;
    outcome.output += &format!(
        "Initializing device {path}\nCreating version {} header on device {path} (uuid: {})\n\
         Initializing {} slots on device {path}\nDevice {path} is initialized.\n",
        header.version(),
        header.uuid,
        header.slots
    );
    for node in &created.absent {
        outcome.errors += &format!(
            "sbd: warning: {path}: {node} has not taken up the new timeouts. If that node is on, stop no other before \
             `lockstep status` on it shows the device as usable\n"
        );
        if !created.has_restored_slots {
            let allocate = command([&device.to_owned()], &["allocate", node]);
            outcome.errors += &format!(
                "sbd: warning: {path}: {node} cannot be fenced without a slot. If that node is off, run `{allocate}`\n"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_must_read_its_slot_in_time() {
        let with_loop = |loop_s| Timeouts { watchdog_s: 5, allocate_s: 2, loop_s, msgwait_s: 10 };
        assert_eq!(check(&with_loop(5), false), Ok(()));
        assert!(check(&with_loop(40), false).unwrap_err().contains("give `-3 5` at most"));
        assert_eq!(with_loop(40).pause_s(), 5, "an existing header must not delay the reset");
    }
}

//! Checks SBD's configuration, with the daemon's own parser, against the CIB and the cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use cluster_sbd::settings::{Settings, file_path};
use conf::Files;

use crate::input::{Location, Root};
use crate::model::cib::Primitive;
use crate::model::{System, Value};
use crate::{Code, Report};

/// Exists if sbd.service is enabled.
const SERVICE_LINK: &str = "/etc/systemd/system/corosync.service.requires/sbd.service";

const DISK_AGENTS: [&str; 3] = ["fence_sbd", "external/sbd", "fence_external_sbd"];

/// `stonith-watchdog-timeout`, unless it is zero.
pub fn watchdog_timeout(system: &System) -> Option<&Value> {
    let cib = system.cib.as_ref()?;
    let timeout = cib.property("fencing-watchdog-timeout").or(cib.property("stonith-watchdog-timeout"));
    timeout.filter(|timeout| cluster_cib::duration(&timeout.text).is_none_or(|own| !own.is_zero()))
}

/// `lacks` tells whether a device is missing on the host that is to be taken over. With `is_local`, `root` is this
/// host's own.
pub fn check(
    system: &System,
    root: &Root,
    is_local: bool,
    lacks: impl Fn(&Path) -> bool,
    report: &mut Report,
) {
    let devices = system.cib.iter().flat_map(|cib| &cib.primitives);
    let disk_device =
        devices.into_iter().find(|own| own.class == "stonith" && DISK_AGENTS.contains(&&*own.agent));
    let timeout = watchdog_timeout(system);
    // Without the file, this may be an incomplete copy of a server.
    let Some(path) = file_path(root) else { return };
    let file = root.location(path);
    if !root.exists(Path::new(SERVICE_LINK)) {
        if let Some(at) = timeout.map(|own| &own.at).or(disk_device.map(|own| &own.at)) {
            let reason =
                "fencing relies on SBD, but sbd.service is not enabled, so this node would not reset itself";
            report
                .add(Code::FencingSbd, at, reason)
                .mend("run `systemctl enable sbd`, and restart corosync.service on this node");
        }
        return;
    }
    let settings = match Settings::of_service(root) {
        Ok(settings) => settings,
        Err(why) => {
            let at = Location { line: why.line.unwrap_or(1), ..file };
            report.add(Code::Unsupported, &at, format!("Lockstep's sbd would not start: {}", why.reason));
            return;
        }
    };
    let mut missing = |device: &Path, advice: &str| {
        let reason = format!("this host has no {}, which sbd uses", device.display());
        report.add(Code::HostUnfit, &file, reason).mend(advice);
    };
    if let Some(watchdog) = settings.watchdog()
        && lacks(watchdog)
    {
        missing(watchdog, "load the watchdog's driver, or correct SBD_WATCHDOG_DEV");
    }
    for disk in settings.devices.iter().filter(|disk| lacks(disk) || is_local && !disk.exists()) {
        missing(disk, "attach the disk, or correct SBD_DEVICE");
    }
    let mut fault = |at: &Location, reason: &str, advice: &str| {
        report.add(Code::FencingSbd, at, reason).mend(advice);
    };
    if settings.watchdog().is_none() && (timeout.is_some() || disk_device.is_some()) {
        fault(
            &file,
            "sbd runs without a watchdog, so a node that hangs is not reset",
            "set SBD_WATCHDOG_DEV",
        );
    }
    let Some(cluster) = system.cluster() else { return };
    if !settings.devices.is_empty() {
        if let Some(timeout) = timeout {
            let reason =
                "with SBD_DEVICE, a node without quorum is not reset, so its watchdog does not fence it";
            fault(&timeout.at, reason, "remove the property, and configure stonith:fence_sbd");
        }
        disk_device.into_iter().for_each(|device| check_disks(device, &settings, root, report));
        return;
    }
    if let Some(device) = disk_device {
        let reason = format!("{} sends messages, but without SBD_DEVICE no node reads them", device.id);
        fault(&device.at, &reason, "set SBD_DEVICE on all nodes");
    }
    if cluster.votes() == 2 && !cluster.get("auto_tie_breaker").is_some_and(|value| value.is_on()) {
        let reason = "without SBD_DEVICE and a third vote, both nodes are reset when either fails";
        fault(&file, reason, "add a witness, or a shared disk for SBD");
    }
    let own = settings.watchdog_timeout();
    if let Some(timeout) = timeout.filter(|it| cluster_cib::duration(&it.text).is_some_and(|wait| wait < own))
    {
        let reason = format!("stonith-watchdog-timeout is shorter than the watchdog's {} s", own.as_secs());
        fault(&timeout.at, &reason, &format!("set it to {}", own.as_secs() * 2));
    }
}

/// A message on a disk that its node does not read would count as fencing all the same.
fn check_disks(device: &Primitive, settings: &Settings, root: &Root, report: &mut Report) {
    let (parameter, separator) =
        if device.agent == "fence_sbd" { ("devices", ',') } else { ("sbd_device", ';') };
    let Some(value) = device.value_of(parameter) else { return };
    let listed = value.text.split(separator).map(str::trim).filter(|path| !path.is_empty());
    let written: BTreeSet<PathBuf> = listed.map(|path| root.identity(Path::new(path))).collect();
    let read: BTreeSet<PathBuf> = settings.devices.iter().map(|path| root.identity(path)).collect();
    if written.is_empty() || written == read {
        return;
    }
    let reason = format!("{} sends its messages to other disks than those of SBD_DEVICE", device.id);
    // In a copy of a server's files, two names of one disk cannot be recognized.
    let is_uncertain = !read.iter().all(|path| root.exists(path));
    report
        .add(Code::FencingSbd, &value.at, reason)
        .mend(format!("list the same disks in `{parameter}`, separated by `{separator}`"))
        .note_if(is_uncertain);
}

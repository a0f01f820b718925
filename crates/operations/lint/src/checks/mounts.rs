//! File systems against the devices and volumes below them.

use std::collections::BTreeSet;

use gluster_mount_options::Source;
use os::host::is_same_host;

use crate::model::System;
use crate::model::drbd::Resource;
use crate::model::mounts::{Mount, Owner};
use crate::model::network::is_loopback;
use crate::text::list;
use crate::{Code, Report};

pub fn check(system: &System, report: &mut Report) {
    for mount in &system.mounts {
        if let Some(resource) = system.drbd.iter().find(|resource| resource.has_device(&mount.device)) {
            on_drbd(mount, resource, report);
        } else if !system.is_excerpt {
            backing_disk(mount, system, report);
            unknown_device(mount, system, report);
        }
        if let Some(source) = mount.gluster_source() {
            on_gluster(mount, &source, system, report);
        }
        for mistake in mount.refused_options() {
            let reason = format!("Lockstep would not mount {}: {mistake}", mount.directory);
            report
                .add(Code::Unsupported, &mount.at, reason)
                .mend(format!("remove or correct {}", mistake.option()));
        }
        if mount.is_mounted_at_boot() {
            at_boot(mount, system, report);
        }
    }
}

fn on_drbd(mount: &Mount, resource: &Resource, report: &mut Report) {
    let kind = &mount.kind;
    let name = &resource.name;
    let promoted = resource.get("become-primary-on");
    let is_everywhere = match mount.owner {
        Owner::Cluster { is_cloned: false, .. } => return,
        Owner::Cluster { is_cloned: true, .. } => true,
        Owner::Fstab => mount.is_mounted_at_boot(),
    };
    if mount.is_local() && resource.dual_primary().is_some() {
        let reason = format!(
            "{name} allows two primaries, and {kind} without cluster locks is corrupted if both mount it"
        );
        let both_are_primary = promoted.is_some_and(|node| node.text == "both");
        report
            .add(Code::LocalFsOnDualPrimary, &mount.at, reason)
            .note_if(!is_everywhere && !both_are_primary);
    } else if mount.has_cluster_locks() && resource.is_single_primary() {
        let reason = format!("only one node can mount this {kind}: {name} lacks allow-two-primaries");
        report.add(Code::ClusterFsOnSinglePrimary, &mount.at, reason).note_if(!is_everywhere);
    } else if mount.is_mounted_at_boot() && resource.is_single_primary() && promoted.is_none() {
        let reason = format!("{} is mounted at boot, which fails while {name} is secondary", mount.device);
        report.add(Code::FstabDrbdAtBoot, &mount.at, reason).note_if(mount.has_any(&["nofail", "_netdev"]));
    }
}

fn backing_disk(mount: &Mount, system: &System, report: &mut Report) {
    let network = &system.network;
    for resource in system.drbd.iter().filter(|_| mount.device.starts_with('/')) {
        let hosts = resource
            .hosts
            .iter()
            .filter(|host| network.hostname.is_none() || network.is_this_host(&host.name));
        let volumes: Option<Vec<_>> =
            hosts.map(|host| host.volumes.iter().find(|(_, disk)| *disk == mount.device)).collect();
        if let Some([(device, disk), ..]) = volumes.as_deref() {
            let reason =
                format!("{disk} is the backing disk of {}: writes to it bypass replication", resource.name);
            report.add(Code::BackingDiskMounted, &mount.at, reason).mend(format!("mount {device} instead"));
        }
    }
}

fn unknown_device(mount: &Mount, system: &System, report: &mut Report) {
    let numbered = regex!(r"^/dev/drbd\d+$");
    let volumes = system.drbd.iter().flat_map(|resource| &resource.hosts).flat_map(|host| &host.volumes);
    let devices: BTreeSet<_> = volumes.map(|(device, _)| device).collect();
    // A device with a name of its own also appears under its minor.
    if numbered.is_match(&mount.device)
        && !devices.is_empty()
        && devices.iter().all(|device| numbered.is_match(device))
    {
        let reason = format!("no DRBD resource has {}, only {}", mount.device, list(devices));
        report.add(Code::DrbdUnknownDevice, &mount.at, reason);
    }
}

fn on_gluster(mount: &Mount, source: &Source<'_>, system: &System, report: &mut Report) {
    let server = source.servers[0];
    let volume = source.volume;
    let volumes = &system.gluster.volumes;
    let is_local = is_loopback(server) || system.network.is_this_host(server);
    let is_round_robin =
        source.servers.len() > 1 || !system.is_excerpt && system.network.entries(server).len() > 1;
    if !is_local && !is_round_robin && !mount.has_any(&["backup-volfile-servers", "backupvolfile-server"]) {
        let reason =
            format!("{} cannot be mounted while {server} is down, even if the volume is up", mount.directory);
        report.add(Code::GlusterNoBackupServer, &mount.at, reason);
    }
    let mut bricks = volumes.iter().flat_map(|volume| &volume.bricks);
    if bricks.any(|brick| is_local || is_same_host(&brick.host, server))
        && volumes.iter().all(|v| v.name != volume)
        && source.snapshot().is_none()
    {
        let known = list(volumes.iter().map(|volume| &volume.name));
        let reason = format!("this mount will fail: {server} has no volume {volume}, only {known}");
        report.add(Code::GlusterUnknownVolume, &mount.at, reason).note_if(system.is_excerpt);
    }
}

fn at_boot(mount: &Mount, system: &System, report: &mut Report) {
    let directory = &mount.directory;
    for other in system.mounts.iter().filter(|other| other.directory == *directory) {
        if let Owner::Cluster { id, .. } = &other.owner {
            let reason = format!("{directory} is mounted at boot and also by the cluster's resource {id}");
            report.add(Code::FstabClusterManaged, &mount.at, reason);
            return;
        }
    }
    if (mount.gluster_source().is_some() || mount.has_cluster_locks()) && !mount.has_any(&["_netdev"]) {
        let reason = format!(
            "{directory} lacks _netdev, so boot scripts may try to mount it before the network is up"
        );
        // GFS2's and OCFS2's own init scripts mount such entries later.
        report.add(Code::FstabNetdevMissing, &mount.at, reason).note_if(mount.has_cluster_locks());
    }
}

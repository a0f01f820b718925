//! GlusterFS volumes: placement, quorum and access.

use std::net::Ipv4Addr;

use gluster_conf::findings::{Finding, is_replaced};
use gluster_conf::options::{boolean, is_global, seconds};
use gluster_conf::store::{FileKind, path_in_name};

use super::hosts::corrected;
use super::survival::Layout;
use crate::model::System;
use crate::model::gluster::Volume;
use crate::model::network::{ipv4, subnet};
use crate::{Code, Report};

/// The stored state of a rejected peer (`GD_FRIEND_STATE_REJECTED`).
const PEER_REJECTED: &str = "6";

/// The default `network.ping-timeout`.
const PING_TIMEOUT_S: i64 = 42;

pub fn check(system: &System, report: &mut Report) {
    for volume in &system.gluster.volumes {
        if !volume.bricks.is_empty() {
            redundancy(volume, &Layout::of(volume, system), report);
        }
        unsupported(volume, report);
        access(volume, system, report);
        brick_directories(volume, system, report);
        sessions(volume, report);
    }
    for peer in &system.gluster.peers {
        if let Some(state) = peer.state.as_ref().filter(|state| state.text == PEER_REJECTED) {
            let reason =
                format!("peer {} is rejected, and gets no configuration changes", peer.names.join("/"));
            report.add(Code::GlusterPeerRejected, &state.at, reason);
        }
    }
}

fn unsupported(volume: &Volume, report: &mut Report) {
    let is_on = |key: &str| {
        volume
            .settings
            .iter()
            .any(|(own, value)| own == key && gluster_conf::options::boolean(&value.text) == Some(true))
    };
    for (key, value) in volume.settings.iter().filter(|(key, _)| !is_replaced(key, is_on)) {
        // Options of the whole pool are noted once, where they are read.
        if let Some(finding) = Finding::of(FileKind::Info, key, &value.text)
            && !is_global(key)
        {
            report.add(Code::Unsupported, &value.at, format!("volume {}: {}", volume.name, finding.setting));
        }
    }
}

fn redundancy(volume: &Volume, layout: &Layout<'_>, report: &mut Report) {
    let name = &volume.name;
    let size = volume.set_size();
    report.add(Code::VolumeSurvival, &volume.at, format!("{name}: {}", layout.describe()));
    for (set, bricks) in layout.sets.iter().zip(volume.bricks.chunks(size)) {
        let is_fatal =
            |&index: &usize| set[..index].contains(&set[index]) && !layout.set_survives(set, &[set[index]]);
        if let Some(brick) = (1..set.len()).find(is_fatal).map(|index| &bricks[index]) {
            let reason = format!(
                "{} has several bricks of one replica set of {name}, which fails with that server",
                brick.host
            );
            report.add(Code::GlusterReplicasOnOneServer, &brick.at, reason);
        }
    }
    let is_replicated = volume.count("disperse_count").is_none();
    if is_replicated && layout.can_split_brain() && volume.count("thin_arbiter_count").is_none() {
        let reason = format!(
            "{name}: this volume can split brain, because its {size} replicas accept writes without a majority"
        );
        let at = volume.settings.get("cluster.quorum-type").or(volume.settings.get("replica_count"));
        report.add(Code::GlusterSplitBrain, at.map_or(&volume.at, |set| &set.at), reason);
    }
    let timeout = volume.settings.get("network.ping-timeout");
    let timeout_s = timeout.and_then(|timeout| seconds(&timeout.text)).unwrap_or(PING_TIMEOUT_S);
    if size > 1 && timeout_s > 0 {
        let reason = format!(
            "if a server of {name} dies, GlusterFS clients hang for about {timeout_s} s: network.ping-timeout"
        );
        report.add(Code::GlusterFailoverTime, timeout.map_or(&volume.at, |set| &set.at), reason);
    }
}

fn access(volume: &Volume, system: &System, report: &mut Report) {
    let allow = volume.settings.get("auth.allow");
    let Some(allow) = allow.filter(|allow| allow.text.split(',').all(|pattern| pattern.trim() != "*")) else {
        if volume.text("server.ssl").and_then(boolean) != Some(true) {
            let reason = format!("auth.allow lets every host that reaches the bricks mount {}", volume.name);
            report.add(Code::GlusterOpenVolume, allow.map_or(&volume.at, |allow| &allow.at), reason);
        }
        return;
    };
    let network = &system.network;
    let in_hosts = network.hosts.values().flatten().filter_map(|(address, _)| ipv4(*address));
    let own = network.interfaces.iter().map(|interface| interface.address.addr());
    let of_bricks = volume.bricks.iter().filter_map(|brick| brick.host.parse().ok());
    let known: Vec<Ipv4Addr> =
        in_hosts.chain(own).chain(of_bricks).filter(|address| !address.is_loopback()).collect();
    if !known.is_empty() {
        for pattern in allow.text.split(',').map(str::trim) {
            // Host names and subdirectory rules cannot be judged.
            let Some(example) =
                subnet(&pattern.replace('*', "0"), None).filter(|net| !net.addr().is_loopback())
            else {
                continue;
            };
            let chars = |text: &str| text.chars().collect::<Vec<_>>();
            let is_near = |address: &Ipv4Addr| {
                example.contains(address)
                    || example.addr().octets()[..3] == address.octets()[..3]
                    || conf::include::name_matches(&chars(pattern), &chars(&address.to_string()))
            };
            if !known.iter().any(is_near) && network.interface_to(example.addr()).is_none() {
                let is_typo = known.iter().any(|model| corrected(example.addr(), *model).is_some());
                let reason = format!(
                    "auth.allow of {} has {pattern}, which is on no network that these files mention",
                    volume.name
                );
                report.add(Code::GlusterAllowUnknownNetwork, &allow.at, reason).note_if(!is_typo);
            }
        }
    }
}

fn sessions(volume: &Volume, report: &mut Report) {
    // Releases before 10 wrote the second.
    let is_session = |key: &str| key.starts_with("secondary") || key.starts_with("slave");
    for (_, value) in volume.settings.iter().filter(|(key, _)| is_session(key)) {
        let address = value.text.split_once("ssh://").and_then(|(_, rest)| rest.rsplit_once(':'));
        let Some((secondary, _)) = address else { continue };
        let reason = format!(
            "on Lockstep, the session from {} to {secondary} needs SSH forwarding there, and a trusted certificate \
             if that site runs GlusterFS with TLS",
            volume.name
        );
        report.add(Code::GlusterGeoAccess, &value.at, reason);
    }
}

fn brick_directories(volume: &Volume, system: &System, report: &mut Report) {
    for mount in system.mounts.iter().filter(|mount| mount.is_local()) {
        let path = path_in_name(&mount.directory);
        if let Some(brick) = volume.bricks.iter().find(|brick| brick.path == path) {
            let reason = format!(
                "brick {} is a mount point, so it also exists when its disk is not mounted",
                mount.directory
            );
            report.add(Code::GlusterBrickIsMountPoint, &brick.at, reason);
        }
    }
}

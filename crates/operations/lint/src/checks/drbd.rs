//! DRBD resources: options that contradict each other, this host's section, and timing.

use drbd_conf::effective;

use super::hosts::corrected;
use crate::model::System;
use crate::model::drbd::Resource;
use crate::model::network::ipv4;
use crate::text::{duration, list, size};
use crate::{Code, Report};

/// The device size (100 GiB) that lint assumes when it predicts the sync time of a DRBD resource that states
/// no size.
const EXAMPLE_KIB: f64 = 100.0 * 1024.0 * 1024.0;

pub fn check(system: &System, report: &mut Report) {
    for resource in system.drbd.iter().filter(|resource| resource.is_complete) {
        protocol(resource, report);
        flushes(resource, report);
        addresses(resource, report);
        super::drbd_nodes::check(resource, system, report);
        authentication(resource, report);
        timeouts(resource, report);
        sync_time(resource, system, report);
    }
    host_name(system, report);
    own_address(system, report);
}

/// Warns that a cluster which runs DRBD 9 cannot be taken over as it is.
pub fn version_9(system: &System, report: &mut Report) {
    if let Some(at) = system.drbd.first().and_then(|resource| resource.version_9.as_ref()) {
        let reason = "this is DRBD 9's syntax, and Lockstep does not attach DRBD 9's meta-data";
        report.add(Code::DrbdVersion9, at, reason);
    }
}

fn protocol(resource: &Resource, report: &mut Report) {
    let Some(protocol) = resource.get("protocol").filter(|protocol| protocol.text != "C") else { return };
    let name = &resource.name;
    let letter = &protocol.text;
    if resource.dual_primary().is_some() {
        let reason = format!("{name} will not connect: two primaries need protocol C, not {letter}");
        report.add(Code::DrbdDualPrimaryProtocol, &protocol.at, reason);
    } else {
        let failure = if letter == "A" { "the primary dies" } else { "both nodes lose power" };
        let reason =
            format!("with protocol {letter}, the secondary of {name} can lack completed writes if {failure}");
        report.add(Code::DrbdAsynchronous, &protocol.at, reason);
    }
}

fn flushes(resource: &Resource, report: &mut Report) {
    for option in ["disk-flushes", "md-flushes"] {
        if let Some(off) = resource.get(option).filter(|value| !value.is_on()) {
            let reason = format!("without {option}, a power cut loses what is in a volatile disk cache");
            report.add(Code::DrbdFlushesDisabled, &off.at, reason);
        }
    }
}

fn addresses(resource: &Resource, report: &mut Report) {
    let addresses = resource.hosts.iter().filter_map(|host| host.address.as_ref());
    let addresses: Vec<_> = addresses.filter_map(|(address, at)| Some((ipv4(address.ip())?, at))).collect();
    for &(address, at) in &addresses {
        if let Some(meant) = addresses.iter().find_map(|&(peer, _)| corrected(address, peer)) {
            let reason = format!("{address} is a public address, one octet away from the peer's network");
            report.add(Code::DrbdAddressMistyped, at, reason).mend(format!("change it to {meant}"));
        }
    }
}

fn authentication(resource: &Resource, report: &mut Report) {
    let secret = resource.get("shared-secret");
    let algorithm = resource.get("cram-hmac-alg");
    let why = match (secret, algorithm) {
        (Some(_), Some(_)) => return,
        _ if resource.get("tls").is_some_and(|tls| tls.is_on()) => return,
        (Some(_), None) => "shared-secret has no effect without cram-hmac-alg",
        (None, _) => "it has no shared-secret",
    };
    let half = secret.or(algorithm);
    let reason = format!("{} does not authenticate its peer: {why}", resource.name);
    report
        .add(Code::DrbdUnauthenticated, half.map_or(&resource.at, |half| &half.at), reason)
        .note_if(half.is_none());
}

fn timeouts(resource: &Resource, report: &mut Report) {
    let Some(timeout) = resource.get("timeout") else { return };
    let net = effective::net_options(&resource.settings, "");
    let seconds = f64::from(net.timeout_ds) / 10.0;
    let ping = net.ping_int_s;
    let connect = net.connect_int_s;
    if seconds >= f64::from(ping.min(connect)) {
        let reason = format!(
            "timeout is {seconds} s, but drbd.conf(5) wants it below ping-int ({ping} s) and connect-int ({connect} s); \
             a silent peer is dropped after about {} anyway: ping-int + ping-timeout",
            duration(f64::from(ping) + f64::from(net.ping_timeout_ds) / 10.0)
        );
        report.add(Code::DrbdTimeoutOrder, &timeout.at, reason);
    }
}

fn sync_time(resource: &Resource, system: &System, report: &mut Report) {
    let disk = effective::disk_options(&resource.settings);
    let (option, rate) = match disk.c_plan_ahead_ds {
        0 => ("resync-rate", disk.resync_rate_kib_per_s),
        _ => ("c-max-rate", disk.c_max_rate_kib_per_s),
    };
    let (kib, each) = match disk.size_sectors {
        0 => (EXAMPLE_KIB, "every"),
        sectors => (sectors as f64 / 2.0, "its"),
    };
    let time = |rate: u32| duration(kib / f64::from(rate));
    let mut reason = format!(
        "a full sync of {} takes at least {} for {each} {}: {option} is {}/s",
        resource.name,
        time(rate),
        size(kib),
        size(rate.into())
    );
    if system.uses_cman() && resource.get("resync-rate").or(resource.get("c-plan-ahead")).is_none() {
        let default = disk.resync_rate_kib_per_s;
        reason +=
            &format!("; with DRBD 8.3 it takes {}, at the default rate of {default} KiB/s", time(default));
    }
    let at = resource.get(option).map_or(&resource.at, |set| &set.at);
    report
        .add(Code::SyncTime, at, reason)
        .mend(format!("raise {option} if that is too long without redundancy"));
}

fn host_name(system: &System, report: &mut Report) {
    let Some(own) = &system.network.hostname else { return };
    let hosts: Vec<_> = system.drbd.iter().flat_map(|resource| &resource.hosts).collect();
    if let Some(first) = hosts.first()
        && hosts.iter().all(|host| host.is_fixed && !system.network.is_this_host(&host.name))
    {
        let names = list(hosts.iter().map(|host| &host.name).collect::<std::collections::BTreeSet<_>>());
        let reason = format!(
            "drbdadm will start nothing here: this host is {}, and there are sections for {names}",
            own.text
        );
        // A node that only votes may have a copy of the others' files.
        let nodes = system.node_names();
        let is_extra_node = nodes.len() > 2 && nodes.iter().any(|name| system.network.is_this_host(name));
        report.add(Code::DrbdHostNotListed, &first.at, reason).note_if(is_extra_node);
    }
}

fn own_address(system: &System, report: &mut Report) {
    let network = &system.network;
    let hosts = system.drbd.iter().flat_map(|resource| &resource.hosts);
    for host in hosts.filter(|host| host.is_fixed && network.is_this_host(&host.name)) {
        if let Some((address, at)) = &host.address
            && let Some(address) = ipv4(address.ip()).filter(|address| !address.is_loopback())
            && let Some(interface) = network.interface_to(address)
            && network.interfaces.iter().all(|interface| interface.address.addr() != address)
        {
            let own = interface.address.addr();
            let reason =
                format!("{} is to listen on {address}, but its address on that network is {own}", host.name);
            report.add(Code::DrbdAddressNotLocal, at, reason);
        }
    }
}

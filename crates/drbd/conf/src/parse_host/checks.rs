//! Completes the parsed host sections, and checks that they are complete and consistent.

use conf::{Diagnostic, Span};

use crate::model::{Host, HostSelector, MetaDisk, Resource, Volume, Word};
use crate::parse::Parser;

/// What LINSTOR writes as the `disk` of every volume of a peer.
const PLACEHOLDER_DISK: &str = "/dev/drbd/this/is/not/used";

impl Parser<'_> {
    /// Completes the DRBD configuration after the last file is parsed. Merges resource-level volume
    /// definitions into each host section, and checks for missing and duplicate statements.
    pub(crate) fn finish(&mut self) {
        let mut resources = std::mem::take(&mut self.resources);
        for resource in &mut resources {
            for host in &mut resource.hosts {
                inherit(&resource.volumes, host);
            }
        }
        self.resolve_stacked(&mut resources);
        if self.version_9.is_some() {
            resources.iter_mut().for_each(|resource| self.resolve_version_9(resource));
            self.drop_become_primary(&mut resources);
        }
        let has_errors = !self.findings.iter().all(Diagnostic::is_warning);
        for resource in &resources {
            for host in &resource.hosts {
                // The addresses may be in connections that were refused.
                if !self.has_unsupported(resource) && (!has_errors || resource.v9.connections.is_empty()) {
                    self.check_complete(resource, host);
                }
                self.check_unique(host);
            }
            self.check_same_volumes(resource);
        }
        self.resources = resources;
    }

    /// Fills in stacked sections from their lower resources: the host names, and the lower devices as backing
    /// devices.
    fn resolve_stacked(&mut self, resources: &mut [Resource]) {
        let below = resources.to_vec();
        let hosts = resources.iter_mut().flat_map(|resource| &mut resource.hosts);
        for host in hosts {
            let HostSelector::StackedOn(lower) = &host.selector else { continue };
            let Some(lower) = below.iter().find(|resource| resource.name.text == lower.text) else {
                let message = format!("resource `{}` is not defined", lower.text);
                self.findings.push(
                    Diagnostic::error(message, lower.span, "")
                        .help("`stacked-on-top-of` takes the name of another resource"),
                );
                continue;
            };
            let lower_hosts: Vec<_> = lower.hosts.iter().filter(|host| !host.is_stacked()).collect();
            host.names = lower_hosts.iter().flat_map(|host| host.names.clone()).collect();
            for volume in &mut host.volumes {
                let found = lower_hosts
                    .first()
                    .and_then(|host| host.volumes.iter().find(|candidate| candidate.number == volume.number));
                let Some(found) = found else {
                    let message =
                        format!("volume {} is not defined in resource {}", volume.number, lower.name.text);
                    self.findings.push(
                        Diagnostic::error(message, volume.span, "defined here")
                            .help("a stacked volume is above the volume of the same number"),
                    );
                    continue;
                };
                let named = found.device.clone();
                let numbered =
                    found.minor.map(|(minor, span)| Word { text: format!("/dev/drbd{minor}"), span });
                volume.disk = named.or(numbered);
                volume.meta_disk = Some(MetaDisk::Internal);
            }
        }
    }

    fn check_complete(&mut self, resource: &Resource, host: &Host) {
        let mut missing = |what: &str, example: &str| {
            let message =
                format!("in resource {}, on {}: `{what}` is missing", resource.name.text, host.names_text());
            self.findings
                .push(Diagnostic::error(message, host.span, "").help(format!("add for example `{example}`")));
        };
        if host.address.is_none() {
            missing("address", "address 192.0.2.1:7788;");
        }
        if host.volumes.is_empty() {
            missing("device", "device /dev/drbd0;");
        }
        for volume in &host.volumes {
            if volume.minor.is_none() && volume.device.is_none() {
                missing("device", "device /dev/drbd0;");
            }
            if volume.disk.is_none() {
                missing("disk", "disk /dev/sdb1;");
            }
            if volume.meta_disk.is_none() && !volume.is_diskless() {
                missing("meta-disk", "meta-disk internal;");
            }
        }
    }

    fn check_unique(&mut self, host: &Host) {
        let mut outcomes = Vec::new();
        if let Some(address) = &host.address {
            if address.ip.is_loopback() {
                for name in &host.names {
                    let key = format!("{}:{address}", name.text);
                    outcomes.push(self.unique.claim("IP", &key, address.span));
                }
            } else {
                outcomes.push(self.unique.claim("IP", &address.to_string(), address.span));
            }
        }
        for name in &host.names {
            for volume in &host.volumes {
                let mut note = |what: &str, value: &str, span: Span| {
                    outcomes.push(self.unique.claim(what, &format!("{}:{value}", name.text), span));
                };
                if let Some((minor, span)) = volume.minor {
                    note("device-minor", &minor.to_string(), span);
                }
                if let Some(disk) = volume.disk.as_ref()
                    && !volume.is_diskless()
                    && disk.text != PLACEHOLDER_DISK
                {
                    note("disk", &disk.text, disk.span);
                }
                match &volume.meta_disk {
                    Some(MetaDisk::Flexible(device)) => {
                        note("meta-disk", &format!("{}[flexible]", device.text), device.span);
                    }
                    Some(MetaDisk::Indexed(device, index)) => {
                        note("meta-disk", &format!("{}[{index}]", device.text), device.span);
                    }
                    Some(MetaDisk::Internal) | None => {}
                }
            }
        }
        self.findings.extend(outcomes.into_iter().filter_map(Result::err));
    }

    fn check_same_volumes(&mut self, resource: &Resource) {
        let Some((first, others)) = resource.hosts.split_first() else { return };
        for other in others {
            for (here, there) in [(first, other), (other, first)] {
                for volume in &here.volumes {
                    let is_there = there.volumes.iter().any(|v| v.number == volume.number);
                    if !is_there {
                        let message = format!(
                            "in resource {}: volume {} is not defined on {}",
                            resource.name.text,
                            volume.number,
                            there.names_text()
                        );
                        self.findings.push(
                            Diagnostic::error(message, there.span, "missing here")
                                .also(volume.span, "defined here"),
                        );
                    }
                }
            }
        }
    }
}

/// Merges the resource's shared volume definitions into a host's volumes. The host's own statements win.
fn inherit(shared: &[Volume], host: &mut Host) {
    for from in shared {
        let index = match host.volumes.iter().position(|volume| volume.number == from.number) {
            Some(index) => index,
            None => {
                host.volumes.push(Volume::new(from.number, from.is_implicit, from.span));
                host.volumes.len() - 1
            }
        };
        let to = &mut host.volumes[index];
        let device_is_own = to.device.is_some() || to.minor.is_some();
        if !device_is_own {
            to.device.clone_from(&from.device);
            to.minor = from.minor;
        }
        to.disk = to.disk.take().or_else(|| from.disk.clone());
        to.meta_disk = to.meta_disk.take().or_else(|| from.meta_disk.clone());
    }
    host.volumes.sort_by_key(|volume| volume.number);
}

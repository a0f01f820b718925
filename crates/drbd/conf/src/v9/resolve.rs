//! Checks that a resource in DRBD 9's syntax has one connection between two nodes, and completes its host sections.

use conf::{Diagnostic, Span};

use super::model::{Connection, Endpoint, Mesh};
use crate::model::{Address, Host, MetaDisk, Resource, Word};
use crate::parse::Parser;

impl Parser<'_> {
    /// Gives each host the address of its endpoint, and DRBD 9's defaults for `disk` and `meta-disk`.
    pub(crate) fn resolve_version_9(&mut self, resource: &mut Resource) {
        let unstacked = resource.hosts.iter_mut().filter(|host| !host.is_stacked());
        for volume in unstacked.flat_map(|host| &mut host.volumes) {
            if volume.disk.is_none() && volume.meta_disk.is_none() {
                volume.disk = Some(Word { text: "none".to_owned(), span: volume.span });
            } else if !volume.is_diskless() {
                volume.meta_disk.get_or_insert(MetaDisk::Internal);
            }
        }
        if let Some((span, what)) = excess(resource) {
            if !self.tolerates_in(resource, span) {
                let message = format!("resource {} has {what}", resource.name.text);
                self.findings.push(
                    Diagnostic::error(message, span, "")
                        .help("Lockstep mirrors between two nodes, over one connection with one path"),
                );
            }
            return;
        }
        let Resource { hosts, v9, .. } = resource;
        let checked = v9.meshes.iter().map(|mesh| check_mesh(mesh, hosts));
        self.findings.extend(checked.filter_map(Result::err));
        let is_proxied = self.has_unsupported(resource);
        let Resource { hosts, v9, .. } = resource;
        if let Some(connection) = v9.connections.first()
            && let Err(why) = apply_connection(connection, hosts)
            && !is_proxied
        {
            self.findings.push(why);
        }
    }

    /// Removes `become-primary-on`, which DRBD 9 ignores. Obeying it could promote a node that never was before.
    pub(crate) fn drop_become_primary(&mut self, resources: &mut [Resource]) {
        let of_resources = resources.iter_mut().flat_map(|Resource { sections, v9, .. }| {
            [sections].into_iter().chain(v9.template.as_mut().map(|template| &mut template.sections))
        });
        for sections in self.common.iter_mut().chain(of_resources) {
            if let Some(name) = std::mem::take(&mut sections.become_primary_on).first() {
                let message = "`become-primary-on` has no effect in a configuration for DRBD 9";
                self.findings
                    .push(Diagnostic::error(message, name.span, "").help("remove it").into_warning());
            }
        }
    }
}

/// The statement that exceeds two nodes with one path between them, and a description of the excess.
fn excess(resource: &Resource) -> Option<(Span, &'static str)> {
    let connections = resource.v9.connections.iter().map(|connection| connection.span);
    let links: Vec<Span> = connections.chain(resource.v9.meshes.iter().map(|mesh| mesh.span)).collect();
    // DRBD 8.4 allows further host sections, of which `--peer` selects one.
    let of_version_9 =
        links.first().copied().or_else(|| resource.hosts.iter().rev().find_map(|host| Some(host.node_id?.1)));
    if resource.hosts.len() > 2 {
        return of_version_9.map(|span| (span, "more than two nodes"));
    }
    if let Some(second) = links.get(1) {
        return Some((*second, "more than one connection"));
    }
    resource.v9.connections.first()?.paths.get(1).map(|path| (path.span, "more than one path"))
}

/// Compares host names as drbdadm 9 does: in any case, and without the domain unless both have one.
fn is_same_host(one: &str, other: &str) -> bool {
    match (one.split_once('.'), other.split_once('.')) {
        (Some((short, _)), None) => short.eq_ignore_ascii_case(other),
        (None, Some((short, _))) => short.eq_ignore_ascii_case(one),
        _ => one.eq_ignore_ascii_case(other),
    }
}

/// The host section with exactly this name, or else the only one with another spelling of it.
fn host_named(hosts: &[Host], name: &Word) -> Result<usize, Diagnostic> {
    let is_named = |host: &Host| host.names.iter().any(|own| own.text == name.text);
    let is_similar = |host: &Host| host.names.iter().any(|own| is_same_host(&own.text, &name.text));
    let similar =
        hosts.iter().position(is_similar).filter(|first| !hosts[first + 1..].iter().any(is_similar));
    hosts.iter().position(is_named).or(similar).ok_or_else(|| {
        let known: Vec<String> = hosts.iter().map(Host::names_text).collect();
        Diagnostic::error(format!("there is no host section for `{}`", name.text), name.span, "")
            .help(format!("the hosts are {}", known.join(", ")))
    })
}

fn check_mesh(mesh: &Mesh, hosts: &[Host]) -> Result<(), Diagnostic> {
    let members: Vec<usize> =
        mesh.hosts.iter().map(|name| host_named(hosts, name)).collect::<Result<_, _>>()?;
    match (0..hosts.len()).find(|index| !members.contains(index)) {
        None => Ok(()),
        Some(index) => {
            let message = format!("the mesh lacks the host {}", hosts[index].names_text());
            Err(Diagnostic::error(message, mesh.span, "").help("name both hosts in `hosts`"))
        }
    }
}

/// The index of an endpoint's host section.
pub(super) fn host_of(endpoint: &Endpoint, hosts: &[Host]) -> Result<usize, Diagnostic> {
    match endpoint {
        Endpoint::Host(name) | Endpoint::HostPort(name, _) | Endpoint::HostAddress(name, _) => {
            host_named(hosts, name)
        }
        Endpoint::Address(address) => {
            let is_same = |own: &Address| (own.ip, own.port) == (address.ip, address.port);
            hosts.iter().position(|host| host.stated_address.as_ref().is_some_and(is_same)).ok_or_else(|| {
                Diagnostic::error(format!("no host section has the address {address}"), address.span, "")
                    .help(format!("write `host NAME address {address};`"))
            })
        }
    }
}

fn apply_connection(connection: &Connection, hosts: &mut [Host]) -> Result<(), Diagnostic> {
    let endpoints: &[Endpoint] = connection.paths.first().map_or(&[], |path| &path.endpoints);
    let members: Vec<usize> =
        endpoints.iter().map(|endpoint| host_of(endpoint, hosts)).collect::<Result<_, _>>()?;
    if !matches!(members[..], [one, other] if one != other) {
        return Err(Diagnostic::error(
            "a connection needs two endpoints on different hosts",
            connection.span,
            "",
        )
        .help("write `host NAME;` or `host NAME address 192.0.2.1:7788;` for each host"));
    }
    for (endpoint, index) in endpoints.iter().zip(members) {
        let own: &mut Option<Address> = &mut hosts[index].address;
        match endpoint {
            Endpoint::Host(_) | Endpoint::Address(_) => {}
            Endpoint::HostPort(_, port) => own.iter_mut().for_each(|address| address.port = *port),
            Endpoint::HostAddress(_, address) => *own = Some(address.clone()),
        }
    }
    let is_defined = |number: u16| hosts[0].volumes.iter().any(|volume| volume.number == number);
    match connection.volumes.iter().find(|volume| !is_defined(volume.number)) {
        None => Ok(()),
        Some(volume) => {
            Err(Diagnostic::error(format!("the resource has no volume {}", volume.number), volume.span, ""))
        }
    }
}

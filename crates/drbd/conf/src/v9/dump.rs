//! Prints a configuration as the `dump` of drbdadm 9 does, which keeps each statement where it was written.

use super::model::{Connection, Endpoint, Mesh};
use super::options::PEER_DEVICE_OPTIONS;
use super::resolve::host_of;
use crate::dump::{
    address_line, canonical, escaped, host_title, write_address, write_aligned, write_device,
    write_meta_disk, write_options, write_settings,
};
use crate::indented::Indented;
use crate::model::{Host, HostSelector, Resource, Sections, Setting, Volume};

/// The seed of the hash by which drbdadm orders two hosts without a `node-id`.
const NODE_ID_SEED: u32 = 0x1a65_6f21;

pub(crate) fn write_resource(out: &mut Indented, resource: &Resource, is_stacked: bool) {
    if let Some(template) = &resource.v9.template {
        out.line(format_args!("template-file {};", escaped(&canonical(&template.path).to_string_lossy())));
    }
    resource.volumes.iter().for_each(|volume| write_volume(out, volume, is_stacked));
    for (host, node_id) in resource.hosts.iter().zip(node_ids(&resource.hosts)) {
        write_host(out, host, node_id);
    }
    resource.v9.connections.iter().for_each(|connection| write_connection(out, connection, &resource.hosts));
    resource.v9.meshes.iter().for_each(|mesh| write_mesh(out, mesh));
    write_sections(out, &resource.sections);
}

pub(crate) fn write_sections(out: &mut Indented, sections: &Sections) {
    write_options(out, "options", &sections.options);
    write_options(out, "net", &sections.net);
    write_disk_options(out, &sections.disk);
    if !sections.startup.is_empty() || sections.stacked_timeouts {
        out.block("startup", |out| {
            write_settings(out, &sections.startup);
            if sections.stacked_timeouts {
                out.line(format_args!("stacked-timeouts;"));
            }
        });
    }
    write_options(out, "handlers", &sections.handlers);
}

fn write_disk_options(out: &mut Indented, settings: &[Setting]) {
    let mut sorted = settings.to_vec();
    sorted.sort_by_key(|setting| PEER_DEVICE_OPTIONS.contains(&setting.option.name));
    write_options(out, "disk", &sorted);
}

/// The hosts' `node-id`s. Those without one get the lowest free ids, the host with the highest hash first.
fn node_ids(hosts: &[Host]) -> Vec<u32> {
    let hash = |host: &Host| {
        let address: &str = host.address.as_ref().map_or("", |address| &address.written);
        (!crc32c::crc32c_append(!NODE_ID_SEED, address.as_bytes())).cast_signed()
    };
    let mut ids: Vec<Option<u32>> = hosts.iter().map(|host| Some(host.node_id?.0)).collect();
    let given: Vec<u32> = ids.iter().flatten().copied().collect();
    let mut unnumbered: Vec<usize> = (0..hosts.len()).filter(|index| ids[*index].is_none()).collect();
    unnumbered.sort_by_key(|index| std::cmp::Reverse(hash(&hosts[*index])));
    for (index, id) in unnumbered.into_iter().zip((0..).filter(|id| !given.contains(id))) {
        ids[index] = Some(id);
    }
    ids.into_iter().flatten().collect()
}

fn write_host(out: &mut Indented, host: &Host, node_id: u32) {
    let title = match (&host.selector, &host.stated_address) {
        (HostSelector::Floating, Some(address)) => address_line("floating", address),
        _ => host_title(host),
    };
    out.block(&title, |out| {
        if host.is_stacked() {
            out.line(format_args!("# on {} ", host.names_text()));
        }
        out.line(format_args!("node-id {node_id};"));
        write_options(out, "options", &host.options);
        host.volumes.iter().for_each(|volume| write_volume(out, volume, host.is_stacked()));
        if let Some(address) = host.stated_address.as_ref()
            && host.selector != HostSelector::Floating
        {
            write_address(out, address);
        }
    });
}

fn write_volume(out: &mut Indented, volume: &Volume, is_stacked: bool) {
    let stated = volume.stated;
    let write = |out: &mut Indented| {
        write_disk_options(out, &volume.disk_options);
        if stated.device {
            write_device(out, volume);
        }
        if let Some(disk) = volume.disk.as_ref()
            && stated.disk
            && !is_stacked
        {
            write_aligned(out, "disk", &escaped(&disk.text));
        }
        if stated.meta_disk && !is_stacked {
            write_meta_disk(out, volume);
        }
    };
    if volume.is_implicit {
        write(out);
    } else if stated.device || stated.disk || stated.meta_disk {
        out.block(&format!("volume {}", volume.number), write);
    }
}

fn write_connection(out: &mut Indented, connection: &Connection, hosts: &[Host]) {
    out.block("connection", |out| {
        for path in &connection.paths {
            let write = |out: &mut Indented| {
                path.endpoints.iter().for_each(|endpoint| write_endpoint(out, endpoint, hosts));
            };
            if path.is_implicit { write(out) } else { out.block("path", write) }
        }
        write_options(out, "net", &connection.net);
        write_options(out, "disk", &connection.disk);
        for volume in &connection.volumes {
            out.block(&format!("volume {}", volume.number), |out| write_options(out, "disk", &volume.disk));
        }
    });
}

fn write_endpoint(out: &mut Indented, endpoint: &Endpoint, hosts: &[Host]) {
    match endpoint {
        Endpoint::Host(name) => out.line(format_args!("host {};", name.text)),
        Endpoint::HostPort(name, port) => out.line(format_args!("host {} port {port};", name.text)),
        Endpoint::HostAddress(name, address) => {
            let indent = out.columns();
            out.line(format_args!("host {}{:indent$}{};", name.text, "", address_line(" address", address)));
        }
        Endpoint::Address(address) => {
            let host = host_of(endpoint, hosts).map_or(String::new(), |index| hosts[index].names_text());
            out.line(format_args!("{}; # on {}", address_line("address", address), host.replace(' ', "_")));
        }
    }
}

fn write_mesh(out: &mut Indented, mesh: &Mesh) {
    out.block("connection-mesh", |out| {
        let names: Vec<&str> = mesh.hosts.iter().map(|name| name.text.as_str()).collect();
        out.line(format_args!("hosts {};", names.join(" ")));
        write_options(out, "net", &mesh.net);
    });
}

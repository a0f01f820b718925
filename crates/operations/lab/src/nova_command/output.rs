//! The tables and JSON that `nova` prints.

use std::io::Write;

use clap::Args;
use serde::Serialize;
use serde_json::json;

use crate::catalog::{FLAVORS, IMAGES};
use crate::cgroup::Limits;
use crate::error::Result;
use crate::incarnation::Incarnation;
use crate::layout::Lab;
use crate::state::{Network, Records, Server, Snapshot, Volume};
use crate::table::{properties, render};
use crate::{bandwidth, interfaces};

#[derive(Debug, Args)]
pub struct Listing {
    /// Print JSON instead of a table
    #[arg(long)]
    pub json: bool,
}

/// Writes to stdout, ignoring a closed pipe.
pub fn print(text: &str) {
    let _ = std::io::stdout().write_all(text.as_bytes());
}

/// Prints `items` as JSON if `--json` was given, else `rows` as a table.
fn print_listing<T: Serialize>(listing: &Listing, items: &T, header: &[&str], rows: &[Vec<String>]) {
    if listing.json {
        let text = serde_json::to_string_pretty(items).unwrap_or_default();
        print(&format!("{text}\n"));
    } else {
        print(&render(header, rows));
    }
}

pub fn network_list(lab: &Lab, listing: &Listing) -> Result<()> {
    let networks = Records::load(lab)?.networks;
    let cidrs = |n: &Network| {
        let v6 = n.cidr_v6.map(|cidr| format!(", {cidr}"));
        format!("{}{}", n.cidr, v6.unwrap_or_default())
    };
    let rows: Vec<_> = networks.iter().map(|n| vec![n.id.to_string(), n.label.clone(), cidrs(n)]).collect();
    print_listing(listing, &networks, &["ID", "Label", "CIDR"], &rows);
    Ok(())
}

fn volume_status(volume: &Volume) -> &'static str {
    if volume.attachment.is_some() { "in-use" } else { "available" }
}

pub fn volume_properties(volume: &Volume) -> String {
    properties(&[
        ("attachments", "[]".to_owned()),
        ("display_name", volume.name.clone()),
        ("id", volume.id.to_string()),
        ("size", volume.size_gib.to_string()),
        ("status", volume_status(volume).to_owned()),
        ("volume_type", volume.kind.as_str().to_owned()),
    ])
}

pub fn volume_list(lab: &Lab, listing: &Listing) -> Result<()> {
    let volumes = Records::load(lab)?.volumes;
    let rows: Vec<_> = volumes
        .iter()
        .map(|volume| {
            let attached = volume.attachment.as_ref().map(|attachment| attachment.server.to_string());
            vec![
                volume.id.to_string(),
                volume_status(volume).to_owned(),
                volume.name.clone(),
                volume.size_gib.to_string(),
                volume.kind.as_str().to_owned(),
                attached.unwrap_or_default(),
            ]
        })
        .collect();
    let items: Vec<_> = volumes
        .iter()
        .map(|volume| {
            let attachment = volume.attachment.as_ref();
            json!({
                "id": volume.id,
                "status": volume_status(volume),
                "display_name": volume.name,
                "size": volume.size_gib,
                "volume_type": volume.kind.as_str(),
                "server_id": attachment.map(|attachment| attachment.server),
                "device": attachment.map(|attachment| format!("/dev/{}", attachment.device)),
            })
        })
        .collect();
    let header = ["ID", "Status", "Display Name", "Size", "Volume Type", "Attached to"];
    print_listing(listing, &items, &header, &rows);
    Ok(())
}

pub fn snapshot_list(lab: &Lab, listing: &Listing) -> Result<()> {
    let snapshots = Records::load(lab)?.snapshots;
    let row = |snapshot: &Snapshot| {
        let id = snapshot.id.to_string();
        let volume = snapshot.volume.to_string();
        let name = snapshot.name.clone();
        vec![id, volume, "available".to_owned(), name, snapshot.size_gib.to_string()]
    };
    let rows: Vec<_> = snapshots.iter().map(row).collect();
    print_listing(listing, &snapshots, &["ID", "Volume ID", "Status", "Display Name", "Size"], &rows);
    Ok(())
}

/// Describes a server's configuration and runtime state as JSON.
fn server_json(lab: &Lab, records: &Records, server: &Server) -> Result<serde_json::Value> {
    let incarnation = Incarnation::load(lab, server.id)?;
    let status = Incarnation::status(incarnation.as_ref());
    let label = |id| records.network_by_id(id).map(|network| &network.label);
    let nics: Vec<_> = server
        .nics
        .iter()
        .map(|nic| {
            json!({
                "network": label(nic.network),
                "address": nic.address,
                "address_v6": nic.address_v6,
                "mbit_per_s": bandwidth::limit(server, nic),
                "unplugged": nic.unplugged,
            })
        })
        .collect();
    let volumes: Vec<_> = records
        .volumes_of(server.id)
        .map(|(volume, device)| json!({ "id": volume.id, "device": format!("/dev/{device}") }))
        .collect();
    let limits = incarnation.as_ref().and_then(|incarnation| incarnation.limits.clone());
    let pid =
        incarnation.filter(|incarnation| incarnation.init.is_alive()).map(|incarnation| incarnation.init.pid);
    Ok(json!({
        "id": server.id,
        "name": server.name,
        "status": status.as_str(),
        "image": server.image,
        "flavor": server.flavor,
        "init": server.init,
        "nics": nics,
        "volumes": volumes,
        "memory_limit": limits.as_ref().map(|limits| limits.memory.text()),
        "cpu_limit": limits.as_ref().map(|limits| limits.cpu.text()),
        "pid": pid,
    }))
}

pub fn server_list(lab: &Lab, listing: &Listing) -> Result<()> {
    let records = Records::load(lab)?;
    let mut rows = Vec::new();
    let mut items = Vec::new();
    for server in &records.servers {
        let status = Incarnation::status(Incarnation::load(lab, server.id)?.as_ref());
        let addresses = interfaces::listing(&records, server);
        rows.push(vec![server.id.to_string(), server.name.clone(), status.as_str().to_owned(), addresses]);
        items.push(server_json(lab, &records, server)?);
    }
    print_listing(listing, &items, &["ID", "Name", "Status", "Networks"], &rows);
    Ok(())
}

pub fn show(lab: &Lab, server: &Server, listing: &Listing) -> Result<()> {
    let records = Records::load(lab)?;
    if listing.json {
        print_listing(listing, &server_json(lab, &records, server)?, &[], &[]);
        return Ok(());
    }
    let incarnation = Incarnation::load(lab, server.id)?;
    let image = IMAGES.iter().find(|image| image.id == server.image).map_or("", |image| image.name);
    let flavor = FLAVORS.iter().find(|flavor| flavor.id == server.flavor).map_or("", |flavor| flavor.name);
    let limit = |text: fn(&Limits) -> String| {
        incarnation
            .as_ref()
            .and_then(|incarnation| incarnation.limits.as_ref())
            .map_or_else(|| "off".to_owned(), text)
    };
    let volumes: Vec<String> = records
        .volumes_of(server.id)
        .map(|(volume, device)| format!("/dev/{device}={}", volume.id))
        .collect();
    print(&properties(&[
        ("id", server.id.to_string()),
        ("name", server.name.clone()),
        ("status", Incarnation::status(incarnation.as_ref()).as_str().to_owned()),
        ("image", image.to_owned()),
        ("flavor", flavor.to_owned()),
        ("public bandwidth", bandwidth::text(server)),
        ("networks", interfaces::listing(&records, server)),
        ("memory limit", limit(|limits| limits.memory.text())),
        ("cpu limit", limit(|limits| limits.cpu.text())),
        ("volumes", volumes.join("; ")),
    ]));
    Ok(())
}

pub fn image_list(listing: &Listing) {
    let rows: Vec<_> = IMAGES
        .iter()
        .map(|image| vec![image.id.to_string(), image.name.to_owned(), "ACTIVE".to_owned(), String::new()])
        .collect();
    let items: Vec<_> = IMAGES
        .iter()
        .map(|image| json!({ "id": image.id, "name": image.name, "status": "ACTIVE", "era": image.era }))
        .collect();
    print_listing(listing, &items, &["ID", "Name", "Status", "Server"], &rows);
}

pub fn flavor_list(listing: &Listing) {
    let rows: Vec<_> = FLAVORS
        .iter()
        .map(|flavor| {
            let numbers =
                [flavor.memory_mib, flavor.disk_gb.into(), flavor.vcpus.into()].map(|n| n.to_string());
            let [memory, disk, vcpus] = numbers;
            let factor = format!("{:.1}", flavor.rxtx_factor());
            vec![flavor.id.to_string(), flavor.name.to_owned(), memory, disk, vcpus, factor]
        })
        .collect();
    let items: Vec<_> = FLAVORS
        .iter()
        .map(|flavor| {
            json!({
                "id": flavor.id,
                "name": flavor.name,
                "memory_mib": flavor.memory_mib,
                "disk_gb": flavor.disk_gb,
                "vcpus": flavor.vcpus,
                "rxtx_factor": flavor.rxtx_factor(),
                "public_mbit_per_s": flavor.public_mbit_per_s,
            })
        })
        .collect();
    print_listing(listing, &items, &["ID", "Name", "Memory_MB", "Disk", "VCPUs", "RXTX_Factor"], &rows);
}

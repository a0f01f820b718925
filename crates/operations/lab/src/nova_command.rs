//! The command line of `nova`: the subset of python-novaclient that the tutorial needs.

use std::io::Write;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use serde::Serialize;
use serde_json::json;

use crate::catalog::{FLAVORS, IMAGES};
use crate::cgroup::Limits;
use crate::error::Result;
use crate::incarnation::Incarnation;
use crate::interfaces::NicOptions;
use crate::layout::Lab;
use crate::servers::{self, BootRequest};
use crate::state::{Init, Network, Records, Server, Snapshot, Volume, VolumeKind};
use crate::table::{properties, render};
use crate::{bandwidth, interfaces, networks, snapshots, ssh, systemd, volumes};

/// Create lab servers, networks and volumes
#[derive(Debug, Parser)]
#[command(name = "nova", disable_help_subcommand = true)]
pub struct Nova {
    /// Name of the lab
    #[arg(long, env = "LOCKSTEP_LAB", default_value = "default")]
    lab: String,
    #[command(subcommand)]
    verb: Subcommands,
}

#[derive(Debug, Args)]
struct Listing {
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Create a private network
    NetworkCreate {
        /// Name of the network
        name: String,
        /// IPv4 range, such as 172.16.16.0/24
        cidr: String,
        /// Additional IPv6 prefix, such as fd00:16::/64
        #[arg(long, value_name = "PREFIX")]
        cidr_v6: Option<String>,
    },
    /// List networks
    NetworkList(Listing),
    /// Delete a network that has no servers
    NetworkDelete {
        /// Name or id of the network
        network: String,
    },
    /// Create a volume
    VolumeCreate {
        /// Name of the volume
        #[arg(long, default_value = "")]
        display_name: String,
        /// How the volume is stored
        #[arg(long, default_value = "SATA", ignore_case = true)]
        volume_type: VolumeKind,
        /// Initialize the volume from this snapshot
        #[arg(long)]
        snapshot_id: Option<String>,
        /// Size in GB
        #[arg(allow_negative_numbers = true)]
        size: String,
    },
    /// List volumes
    VolumeList(Listing),
    /// Attach a volume to a server as a block device
    VolumeAttach {
        /// Name or id of the server
        server: String,
        /// Name or id of the volume
        volume: String,
        /// /dev/xvdb to /dev/xvdz, or auto
        device: String,
    },
    /// Detach a volume from a server
    VolumeDetach {
        /// Detach even if the volume is in use; its users get I/O errors
        #[arg(long)]
        force: bool,
        /// Name or id of the server
        server: String,
        /// Name or id of the volume
        volume: String,
    },
    /// Grow a volume, even while it is attached
    VolumeExtend {
        /// Name or id of the volume
        volume: String,
        /// New size in GB
        size: String,
    },
    /// Take a point-in-time snapshot of a volume
    VolumeSnapshotCreate {
        /// Allow an attached volume; its writes are suspended during the copy
        #[arg(long, value_name = "True|False", default_value = "False", ignore_case = true)]
        force: PythonBool,
        /// Name of the snapshot
        #[arg(long, default_value = "")]
        display_name: String,
        /// Name or id of the volume
        volume: String,
    },
    /// List snapshots
    VolumeSnapshotList(Listing),
    /// Delete a snapshot
    VolumeSnapshotDelete {
        /// Name or id of the snapshot
        snapshot: String,
    },
    /// Delete a volume that is not attached
    VolumeDelete {
        /// Name or id of the volume
        volume: String,
    },
    /// Create a server and boot it
    Boot {
        /// Name or id of the image
        #[arg(long)]
        image: String,
        /// Name or id of the flavor
        #[arg(long)]
        flavor: String,
        /// Process 1: the host's systemd, or a faster minimal init that starts no services
        #[arg(long)]
        init: Option<Init>,
        /// net-id=ID[,v4-fixed-ip=ADDRESS][,v6-fixed-ip=ADDRESS]; once for each interface, from eth2 on
        #[arg(long = "nic")]
        nics: Vec<String>,
        /// Omit eth0, the interface on the network `public`
        #[arg(long)]
        no_public: bool,
        /// Omit eth1, the interface on the network `private` (the service net)
        #[arg(long)]
        no_service_net: bool,
        /// Do not limit the public interface to the flavor's bandwidth
        #[arg(long)]
        no_limits: bool,
        /// PATH-IN-THE-SERVER=PATH-HERE; once for each file
        #[arg(long = "file")]
        files: Vec<String>,
        /// Name of the server, which is also its host name
        name: String,
    },
    /// List servers
    List(Listing),
    /// Show one server
    Show {
        /// Name or id of the server
        server: String,
        #[command(flatten)]
        listing: Listing,
    },
    /// Delete servers
    Delete {
        /// Names or ids of the servers
        #[arg(required = true)]
        servers: Vec<String>,
    },
    /// Boot a server that is off
    Start {
        /// Name or id of the server
        server: String,
    },
    /// Reboot a server
    Reboot {
        /// Cut the power instead of shutting down cleanly
        #[arg(long)]
        hard: bool,
        /// Name or id of the server
        server: String,
    },
    /// Run a command in a server with /bin/sh, or start a login shell
    Ssh {
        /// Name or id of the server
        server: String,
        /// The command and its arguments
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<String>,
    },
    /// List images
    ImageList(Listing),
    /// List flavors
    FlavorList(Listing),
}

/// A boolean in python-novaclient's spelling.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
enum PythonBool {
    #[value(name = "True")]
    True,
    #[value(name = "False")]
    False,
}

/// Runs a parsed `nova` command.
pub fn run(nova: Nova) -> Result<ExitCode> {
    let lab = Lab::named(&nova.lab)?;
    match nova.verb {
        Subcommands::NetworkCreate { name, cidr, cidr_v6 } => {
            let network = networks::create(&lab, &name, &cidr, cidr_v6.as_deref())?;
            let mut pairs = vec![
                ("id", network.id.to_string()),
                ("label", network.label),
                ("cidr", network.cidr.to_string()),
            ];
            pairs.extend(network.cidr_v6.map(|cidr| ("cidr_v6", cidr.to_string())));
            print(&properties(&pairs));
        }
        Subcommands::NetworkList(listing) => network_list(&lab, &listing)?,
        Subcommands::NetworkDelete { network } => networks::delete(&lab, &network)?,
        Subcommands::VolumeCreate { display_name, volume_type, snapshot_id, size } => {
            print(&volume_properties(&volumes::create(
                &lab,
                &display_name,
                volume_type,
                &size,
                snapshot_id.as_deref(),
            )?));
        }
        Subcommands::VolumeList(listing) => volume_list(&lab, &listing)?,
        Subcommands::VolumeAttach { server, volume, device } => {
            let (server, volume) = volumes::attach(&lab, &server, &volume, &device)?;
            let device = volume.attachment.map(|attachment| format!("/dev/{}", attachment.device));
            print(&properties(&[
                ("device", device.unwrap_or_default()),
                ("id", volume.id.to_string()),
                ("serverId", server.to_string()),
                ("volumeId", volume.id.to_string()),
            ]));
        }
        Subcommands::VolumeDetach { force, server, volume } => {
            volumes::detach(&lab, &server, &volume, force)?
        }
        Subcommands::VolumeExtend { volume, size } => volumes::extend(&lab, &volume, &size)?,
        Subcommands::VolumeSnapshotCreate { force, display_name, volume } => {
            let snapshot = snapshots::create(&lab, &volume, &display_name, force == PythonBool::True)?;
            print(&properties(&[
                ("display_name", snapshot.name),
                ("id", snapshot.id.to_string()),
                ("size", snapshot.size_gib.to_string()),
                ("status", "available".to_owned()),
                ("volume_id", snapshot.volume.to_string()),
            ]));
        }
        Subcommands::VolumeSnapshotList(listing) => snapshot_list(&lab, &listing)?,
        Subcommands::VolumeSnapshotDelete { snapshot } => snapshots::delete(&lab, &snapshot)?,
        Subcommands::VolumeDelete { volume } => volumes::delete(&lab, &volume)?,
        Subcommands::Boot {
            image,
            flavor,
            init,
            nics,
            no_public,
            no_service_net,
            no_limits,
            files,
            name,
        } => {
            let nics = NicOptions { nics: &nics, no_public, no_service_net };
            let init = init.unwrap_or_else(default_init);
            let args = BootRequest {
                image: &image,
                flavor: &flavor,
                init,
                nics,
                no_limits,
                files: &files,
                name: &name,
            };
            let server = servers::boot(&lab, &args)?;
            show(&lab, &server, &Listing { json: false })?;
        }
        Subcommands::List(listing) => server_list(&lab, &listing)?,
        Subcommands::Show { server, listing } => {
            let records = Records::load(&lab)?;
            show(&lab, records.server("show", &server)?, &listing)?;
        }
        Subcommands::Delete { servers } => {
            servers.iter().try_for_each(|server| servers::delete(&lab, server))?
        }
        Subcommands::Start { server } => servers::start(&lab, "start", &server)?,
        Subcommands::Reboot { hard, server } => servers::reboot(&lab, &server, hard)?,
        Subcommands::Ssh { server, words } => {
            let records = Records::load(&lab)?;
            let status = ssh::run(&lab, records.server("ssh", &server)?, &words)?;
            return Ok(ExitCode::from(status));
        }
        Subcommands::ImageList(listing) => image_list(&listing),
        Subcommands::FlavorList(listing) => flavor_list(&listing),
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the default init: systemd if the host has it, else the minimal init, with a warning.
fn default_init() -> Init {
    match systemd::available() {
        Ok(()) => Init::Systemd,
        Err(why) => {
            eprintln!("nova boot: {why}; this server boots with --init tiny");
            Init::Tiny
        }
    }
}

/// Writes to stdout, ignoring a closed pipe.
fn print(text: &str) {
    let _ = std::io::stdout().write_all(text.as_bytes());
}

/// Prints `things` as JSON if `--json` was given, else `rows` as a table.
fn print_listing<T: Serialize>(listing: &Listing, items: &T, header: &[&str], rows: &[Vec<String>]) {
    if listing.json {
        let text = serde_json::to_string_pretty(items).unwrap_or_default();
        print(&format!("{text}\n"));
    } else {
        print(&render(header, rows));
    }
}

fn network_list(lab: &Lab, listing: &Listing) -> Result<()> {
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

fn volume_properties(volume: &Volume) -> String {
    properties(&[
        ("attachments", "[]".to_owned()),
        ("display_name", volume.name.clone()),
        ("id", volume.id.to_string()),
        ("size", volume.size_gib.to_string()),
        ("status", volume_status(volume).to_owned()),
        ("volume_type", volume.kind.as_str().to_owned()),
    ])
}

fn volume_list(lab: &Lab, listing: &Listing) -> Result<()> {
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

fn snapshot_list(lab: &Lab, listing: &Listing) -> Result<()> {
    let snapshots = Records::load(lab)?.snapshots;
    let row = |snapshot: &Snapshot| {
        let (id, volume, name) =
            (snapshot.id.to_string(), snapshot.volume.to_string(), snapshot.name.clone());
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

fn server_list(lab: &Lab, listing: &Listing) -> Result<()> {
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

fn show(lab: &Lab, server: &Server, listing: &Listing) -> Result<()> {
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

fn image_list(listing: &Listing) {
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

fn flavor_list(listing: &Listing) {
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

//! The command line of `nova`: the subset of python-novaclient that the tutorial needs.

mod output;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::error::Result;
use crate::interfaces::NicOptions;
use crate::layout::Lab;
use crate::servers::{self, BootRequest};
use crate::state::{Init, Records, VolumeKind};
use crate::table::properties;
use crate::{networks, snapshots, ssh, systemd, volumes};
use output::{
    Listing, flavor_list, image_list, network_list, print, server_list, show, snapshot_list, volume_list,
    volume_properties,
};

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

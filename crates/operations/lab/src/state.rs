//! A lab's persistent records (lab.json): its networks, volumes and servers, whether or not they are running.

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::{Uuid, uuid};

use crate::error::{Error, Result};
use crate::fault::record::Faults;
use crate::layout::{Lab, LabLock, read_json, write_json};
use crate::volume_fault::{self, VolumeFault};

const MAGIC: &str = "lockstep-lab";
const VERSION: u32 = 2;

/// The id of the network `public`, as in the tutorial's cloud.
pub const PUBLIC: Uuid = Uuid::nil();

/// The id of the network `private`, the "service net" of the tutorial's cloud.
pub const SERVICE: Uuid = uuid!("11111111-1111-1111-1111-111111111111");

/// Whether a network of the test lab is one of the two built-in ones or was created by the user.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NetworkKind {
    /// The built-in network `public`, on eth0 by default.
    Public,
    /// The built-in network `private`, on eth1 by default.
    Service,
    /// A network created with `nova network-create`.
    Tenant,
}

impl NetworkKind {
    /// Returns which of the test lab's two built-in networks has this id, or `Tenant` if neither does.
    pub fn of(id: Uuid) -> Self {
        match id {
            PUBLIC => Self::Public,
            SERVICE => Self::Service,
            _ => Self::Tenant,
        }
    }
}

/// A lab network: a layer-2 segment that servers attach to.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Network {
    pub id: Uuid,
    /// The name by which commands refer to the network.
    pub label: String,
    /// The IPv4 range from which servers get addresses.
    pub cidr: Ipv4Net,
    /// The IPv6 prefix, if the network has one.
    pub cidr_v6: Option<Ipv6Net>,
}

/// How a volume is stored, and what a power cut does to it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum VolumeKind {
    /// A disk served through FUSE on which completed writes survive a simulated power cut.
    #[value(name = "SATA", alias = "sata")]
    Sata,
    /// An alias of SATA that the tutorial uses.
    #[value(name = "SSD", alias = "ssd")]
    Ssd,
    /// A plain loop device on the volume's backing file, which is faster than FUSE.
    Raw,
    /// Served by the lab's volume daemon with a simulated write cache: a power cut loses a seeded random
    /// subset of the unflushed writes.
    Volatile,
}

impl VolumeKind {
    /// Returns the volume type as `nova` accepts and prints it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sata => "SATA",
            Self::Ssd => "SSD",
            Self::Raw => "raw",
            Self::Volatile => "volatile",
        }
    }
}

/// The server and device to which a volume is attached.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Attachment {
    pub server: Uuid,
    /// The device's name below /dev, such as `xvdb`.
    pub device: String,
}

/// A block device that can be attached to one server at a time.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Volume {
    pub id: Uuid,
    /// The display name, which may be empty.
    pub name: String,
    pub size_gib: u64,
    pub kind: VolumeKind,
    /// The seed that selects which writes a `volatile` volume loses in a power cut.
    pub seed: u64,
    /// Where the volume is attached, or `None` if it is available.
    pub attachment: Option<Attachment>,
    /// The faults injected with `lockstep lab fault volume`.
    pub faults: Vec<VolumeFault>,
    /// The number of forced detaches so far. The lab's volume daemon serves each generation as a separate
    /// file, so that a loop device left over from an earlier one cannot reach the volume.
    #[serde(rename = "plug")]
    pub generation: u32,
}

impl Volume {
    /// Whether the volume has a `hang` fault, which can block requests indefinitely.
    pub fn hangs(&self) -> bool {
        self.faults.iter().any(|fault| fault.kind == volume_fault::FaultKind::Hang)
    }

    /// Returns the volume's name, or its id if the name is empty.
    pub fn display_name(&self) -> String {
        if self.name.is_empty() { self.id.to_string() } else { self.name.clone() }
    }
}

/// A point-in-time copy of a volume.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Snapshot {
    pub id: Uuid,
    /// The display name, which may be empty.
    pub name: String,
    /// The id of the volume that this snapshot was taken of.
    pub volume: Uuid,
    /// The source volume's size when the snapshot was taken.
    pub size_gib: u64,
}

impl Snapshot {
    /// Returns the snapshot's name, or its id if the name is empty.
    pub fn display_name(&self) -> String {
        if self.name.is_empty() { self.id.to_string() } else { self.name.clone() }
    }
}

/// A server's network interface.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Nic {
    /// The id of the network that the interface is attached to.
    pub network: Uuid,
    pub address: Ipv4Addr,
    /// The IPv6 address, if the network has a prefix.
    pub address_v6: Option<Ipv6Addr>,
    /// Whether `lockstep lab fault link-down` has removed the carrier.
    pub unplugged: bool,
}

/// A file from `nova boot --file`. Its contents are kept in the server's directory and copied in on the first
/// boot.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct InjectedFile {
    /// The absolute path inside the server to which `nova boot --file` copies the file.
    pub path: String,
    /// Permission bits.
    pub mode: u32,
}

/// The init program (PID 1) of a server in the test lab.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Init {
    /// Boot the server with the systemd that is installed on the host.
    Systemd,
    /// A minimal init that reaps children and shuts down cleanly, but starts no services.
    Tiny,
}

/// The stored configuration of a server in the test lab, a container that stands in for a cloud VM.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Server {
    pub id: Uuid,
    /// The display name, which is also the host name.
    pub name: String,
    /// Id of an image in [`crate::catalog::IMAGES`].
    pub image: Uuid,
    /// Id of a flavor in [`crate::catalog::FLAVORS`].
    pub flavor: u32,
    pub init: Init,
    /// The interfaces, starting with eth0.
    pub nics: Vec<Nic>,
    /// Whether `nova boot --no-limits` disabled the flavor's bandwidth limit.
    pub no_limits: bool,
    /// The files to write on the first boot. The contents of entry `n` are in `inject/n` in the server's
    /// directory.
    pub inject: Vec<InjectedFile>,
}

impl Server {
    /// Returns the address that the server's own name resolves to in its /etc/hosts. Prefers a tenant
    /// network, because cluster software identifies nodes by name.
    pub fn own_address(&self) -> Option<Ipv4Addr> {
        let tenants = self.nics.iter().find(|nic| NetworkKind::of(nic.network) == NetworkKind::Tenant);
        tenants.or(self.nics.first()).map(|nic| nic.address)
    }
}

/// The complete configuration of a lab, stored in lab.json. Reading needs no lock, because the file is
/// replaced atomically; saving requires the lab's lock.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Records {
    magic: String,
    version: u32,
    /// Networks, oldest first.
    pub networks: Vec<Network>,
    /// Volumes, oldest first.
    pub volumes: Vec<Volume>,
    /// Snapshots of volumes, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The servers (containers) of the test lab, running or not, oldest first.
    pub servers: Vec<Server>,
    /// The injected faults that persist across reboots.
    pub faults: Faults,
}

impl Default for Records {
    fn default() -> Self {
        Self {
            magic: MAGIC.to_owned(),
            version: VERSION,
            networks: Vec::new(),
            volumes: Vec::new(),
            snapshots: Vec::new(),
            servers: Vec::new(),
            faults: Faults::default(),
        }
    }
}

impl Records {
    /// Reads the lab's records, which are empty for a new lab. Fails if they have another format version.
    pub fn load(lab: &Lab) -> Result<Self> {
        let path = lab.state_dir().join("lab.json");
        let Some(bytes) = read_json::<Value>(&path)? else { return Ok(Self::default()) };
        // Check the version first, because another version may have other fields.
        let magic = &bytes["magic"];
        let version = &bytes["version"];
        if magic != MAGIC || version != VERSION {
            return Err(Error::refused(format!(
                "{}: {magic} version {version}, this program reads {MAGIC:?} version {VERSION}; `lockstep lab --lab {} \
                 down` removes the lab",
                path.display(),
                lab.name()
            )));
        }
        let records = serde_json::from_value(bytes)
            .map_err(|error| Error::refused(format!("{}: not a valid lab file: {error}", path.display())))?;
        Ok(records)
    }

    /// Atomically replaces the lab's records.
    pub fn save(&self, lab: &Lab, _lock: &LabLock) -> Result<()> {
        write_json(&lab.state_dir().join("lab.json"), self)
    }

    /// Returns a hint for an error message if `wanted` is the name or id of an object whose kind differs from
    /// the expected kind `not`: `f91f… is the id of server drbd0`.
    fn other_kind(&self, wanted: &str, not: &str) -> Option<String> {
        let things = (self.servers.iter().map(|s| ("server", s.id, s.name.clone())))
            .chain(self.volumes.iter().map(|v| ("volume", v.id, v.display_name())))
            .chain(self.snapshots.iter().map(|s| ("snapshot", s.id, s.display_name())))
            .chain(self.networks.iter().map(|n| ("network", n.id, n.label.clone())));
        things.filter(|(kind, ..)| *kind != not).find_map(|(kind, id, name)| {
            if id.to_string() == wanted {
                Some(format!("{wanted} is the id of {kind} {name}, not of a {not}"))
            } else if name == wanted {
                Some(format!("{wanted} is the name of a {kind}, not of a {not}"))
            } else {
                None
            }
        })
    }

    fn not_found(&self, verb: &str, wanted: &str, kind: &str, known: Vec<String>) -> Error {
        let message = self
            .other_kind(wanted, kind)
            .unwrap_or_else(|| format!("no {kind} has the id or name {wanted:?}"));
        let known = if known.is_empty() {
            format!("there are no {kind}s")
        } else {
            format!("{kind}s: {}", known.join(", "))
        };
        Error::refused(format!("{verb}: {message}; {known}"))
    }

    /// Finds a server by id or name. The error starts with `verb` and lists the existing servers.
    pub fn server(&self, verb: &str, wanted: &str) -> Result<&Server> {
        self.servers.iter().find(|s| s.id.to_string() == wanted || s.name == wanted).ok_or_else(|| {
            let known = self.servers.iter().map(|s| format!("{} ({})", s.id, s.name)).collect();
            self.not_found(verb, wanted, "server", known)
        })
    }

    /// Finds a volume by id or name. The error starts with `verb` and lists the existing volumes.
    pub fn volume(&self, verb: &str, wanted: &str) -> Result<&Volume> {
        let named = |v: &&Volume| v.id.to_string() == wanted || (!v.name.is_empty() && v.name == wanted);
        self.volumes.iter().find(named).ok_or_else(|| {
            let known = self.volumes.iter().map(|v| format!("{} ({})", v.id, v.name)).collect();
            self.not_found(verb, wanted, "volume", known)
        })
    }

    /// Finds a snapshot by id or name. The error starts with `verb` and lists the existing snapshots.
    pub fn snapshot(&self, verb: &str, wanted: &str) -> Result<&Snapshot> {
        let named = |s: &&Snapshot| s.id.to_string() == wanted || (!s.name.is_empty() && s.name == wanted);
        self.snapshots.iter().find(named).ok_or_else(|| {
            let known = self.snapshots.iter().map(|s| format!("{} ({})", s.id, s.name)).collect();
            self.not_found(verb, wanted, "snapshot", known)
        })
    }

    /// Finds a network by id or label. The error starts with `verb` and lists the existing networks.
    pub fn network(&self, verb: &str, wanted: &str) -> Result<&Network> {
        self.networks.iter().find(|n| n.id.to_string() == wanted || n.label == wanted).ok_or_else(|| {
            let known = self.networks.iter().map(|n| format!("{} ({})", n.id, n.label)).collect();
            self.not_found(verb, wanted, "network", known)
        })
    }

    /// Iterates over a server's attached volumes and their device names.
    pub fn volumes_of(&self, server: Uuid) -> impl Iterator<Item = (&Volume, &str)> {
        self.volumes.iter().filter_map(move |volume| {
            let attachment = volume.attachment.as_ref().filter(|a| a.server == server)?;
            Some((volume, attachment.device.as_str()))
        })
    }

    pub fn network_by_id(&self, id: Uuid) -> Option<&Network> {
        self.networks.iter().find(|network| network.id == id)
    }

    pub fn server_mut(&mut self, id: Uuid) -> Option<&mut Server> {
        self.servers.iter_mut().find(|server| server.id == id)
    }

    pub fn server_by_id(&self, id: Uuid) -> Option<&Server> {
        self.servers.iter().find(|server| server.id == id)
    }
}

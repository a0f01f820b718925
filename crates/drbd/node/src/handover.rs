//! State that the supervisor keeps for the next worker: resource configurations and the descriptors of
//! frontends.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use drbd_api::admin::{
    Command, Configuration, ConfiguredConnection, ConfiguredDisk, ConfiguredMinor, ResourceOptions,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use supervisor::{HandoverRecord, Supervisor};

use crate::device_names::{DEV, DeviceNames};
use crate::restart::Policy;

/// Format version of [`ResourceRecord`].
const VERSION: u32 = 2;

/// Stores hand-over records with the supervisor. Without a supervisor, every method does nothing.
#[derive(Debug, Default)]
pub struct HandoverStore {
    supervisor: Mutex<Option<Supervisor>>,
}

/// The hand-over record of a resource: the configuration that the administrator has set.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct ResourceRecord {
    /// Identifies the type of the hand-over record. Always "lockstep drbd resource".
    pub magic: String,
    /// Format version of this record.
    pub version: u32,
    pub name: String,
    #[serde(default)]
    pub options: ResourceOptions,
    /// For each minor, its volume number and the `Attach` command of its disk, if one is attached.
    pub minors: BTreeMap<u32, (u16, Option<Command>)>,
    /// Minors whose volume is defined without a `volume` section. Their by-res symlink is the resource's name
    /// without a volume number.
    #[serde(default)]
    pub implicit: BTreeSet<u32>,
    /// File names from `device /dev/drbd_NAME`, by minor.
    #[serde(default)]
    pub aliases: BTreeMap<u32, String>,
    /// The most recent backing device of each minor. Its by-disk link remains after a detach.
    #[serde(default)]
    pub last_disks: BTreeMap<u32, PathBuf>,
    /// The `Connect` command, if a peer is configured.
    pub connect: Option<Command>,
    /// Minors that are Primary.
    pub primaries: BTreeSet<u32>,
}

/// Why a [`ResourceRecord`] cannot be decoded.
#[derive(Debug, thiserror::Error)]
enum RecordError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("unsupported hand-over record `{magic}` version {version}")]
    Unsupported { magic: String, version: u32 },
}

const MAGIC: &str = "lockstep drbd resource";

impl ResourceRecord {
    /// The record of a resource without minors or a peer.
    pub fn new(name: &str) -> Self {
        Self {
            magic: MAGIC.to_owned(),
            version: VERSION,
            name: name.to_owned(),
            options: ResourceOptions::default(),
            minors: BTreeMap::new(),
            implicit: BTreeSet::new(),
            aliases: BTreeMap::new(),
            last_disks: BTreeMap::new(),
            connect: None,
            primaries: BTreeSet::new(),
        }
    }

    /// Converts the saved configuration of a DRBD resource to the form that the daemon sends to `drbdsetup
    /// show`.
    pub fn configuration(&self) -> Configuration {
        let disk = |attach: &Command| match attach {
            Command::Attach { disk, meta_disk, meta_index, options, .. } => Some(ConfiguredDisk {
                disk: disk.clone(),
                meta_disk: meta_disk.clone(),
                meta_index: *meta_index,
                options: options.clone(),
            }),
            _ => None,
        };
        let minors = self.minors.iter().map(|(&minor, (volume, attach))| ConfiguredMinor {
            minor,
            volume: *volume,
            disk: attach.as_ref().and_then(disk),
        });
        let connection = match &self.connect {
            Some(Command::Connect { local, peer, options, .. }) => {
                Some(ConfiguredConnection { local: *local, peer: *peer, options: options.clone() })
            }
            _ => None,
        };
        Configuration {
            name: self.name.clone(),
            options: self.options.clone(),
            minors: minors.collect(),
            connection,
        }
    }

    pub fn policy(&self) -> Policy {
        let fences = |(_, attach): &(u16, Option<Command>)| matches!(attach, Some(Command::Attach { options, .. }) if options.fencing != 0);
        Policy {
            fences: self.minors.values().any(fences),
            allows_two_primaries: matches!(&self.connect, Some(Command::Connect { options, .. }) if options.allow_two_primaries),
        }
    }

    /// Whether a backing device is another resource's DRBD device.
    pub fn is_stacked(&self) -> bool {
        self.last_disks.values().any(|disk| disk.to_string_lossy().starts_with("/dev/drbd"))
    }

    /// The device node and symlinks of a minor under /dev.
    pub fn names(&self, minor: u32) -> DeviceNames {
        let volume = self.minors.get(&minor).map(|&(volume, _)| volume);
        DeviceNames::new(Path::new(DEV), minor)
            .by_resource(&self.name, volume.filter(|_| !self.implicit.contains(&minor)))
            .by_disk(self.last_disks.get(&minor).map(PathBuf::as_path))
            .by_alias(self.aliases.get(&minor).map(String::as_str))
    }

    pub fn remove_minor(&mut self, minor: u32) {
        self.minors.remove(&minor);
        self.implicit.remove(&minor);
        self.aliases.remove(&minor);
        self.last_disks.remove(&minor);
    }

    fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let record: Self = serde_json::from_slice(bytes)?;
        if record.magic != MAGIC || record.version != VERSION {
            return Err(RecordError::Unsupported { magic: record.magic, version: record.version });
        }
        Ok(record)
    }
}

/// A descriptor that the previous worker stored, with its hand-over record.
#[derive(Debug)]
pub struct InheritedFd {
    pub record: Vec<u8>,
    pub fd: OwnedFd,
}

/// The descriptors of a FUSE file that the previous worker stored, with its hand-over record.
#[derive(Debug)]
pub struct InheritedFuse {
    pub record: Vec<u8>,
    pub fds: Vec<OwnedFd>,
}

/// A minor's block device, as the previous worker left it.
#[derive(Debug)]
pub enum InheritedDevice {
    Loop { fuse: InheritedFuse, device: InheritedFd },
    Ublk(ublk::Device),
}

/// A minor's frontends, as the previous worker left them.
#[derive(Debug)]
pub struct InheritedFrontends {
    pub device: InheritedDevice,
    /// The minor's listening NBD socket, if it has one.
    pub nbd: Option<InheritedFd>,
}

impl InheritedFrontends {
    /// Closes the inherited descriptors of a minor's frontends instead of resuming them. The callback
    /// `forget` must make the supervisor close its copies. It runs before the loop device is closed, because
    /// the FUSE session has to end first.
    pub fn abandon(self, forget: impl FnOnce()) {
        if let InheritedDevice::Loop { fuse, .. } = self.device {
            drop(fuse);
        }
        forget();
    }
}

/// Everything that the previous worker stored with the supervisor.
#[derive(Debug, Default)]
pub struct InheritedState {
    pub resources: Vec<ResourceRecord>,
    /// The frontends of each Primary minor.
    pub frontends: BTreeMap<u32, InheritedFrontends>,
    /// The ublk device of each Secondary minor that has one.
    pub standby: BTreeMap<u32, ublk::Device>,
    /// Names of the resources that may write only while they hold the cluster's write lease.
    pub leased_resources: BTreeSet<String>,
    /// The listening control socket.
    pub control: Option<OwnedFd>,
}

impl HandoverStore {
    pub fn new(supervisor: Option<Supervisor>) -> Self {
        Self { supervisor: Mutex::new(supervisor) }
    }

    fn with_supervisor(&self, act: impl FnOnce(&mut Supervisor) -> std::io::Result<()>) {
        let mut supervisor = self.supervisor.lock();
        if let Some(supervisor) = supervisor.as_mut()
            && let Err(error) = act(supervisor)
        {
            tracing::error!(%error, "cannot exchange hand-over state with the supervisor; a restarted worker will lack this state");
        }
    }

    /// Stores data and descriptors with the supervisor under `name`, for the next worker. Replaces any
    /// earlier record of that name.
    pub fn store(&self, name: &str, data: &[u8], fds: &[BorrowedFd<'_>]) {
        self.with_supervisor(|supervisor| supervisor.store(name, data, fds));
    }

    /// Removes the record `name` and closes the supervisor's copies of its descriptors.
    pub fn remove(&self, name: &str) {
        self.with_supervisor(|supervisor| supervisor.remove(name));
    }

    /// Notifies the supervisor that the worker keeps running despite a stop request.
    pub fn cancel_stop(&self) {
        self.with_supervisor(Supervisor::cancel_stop);
    }

    /// Saves a DRBD resource's configuration in the supervisor process, so that the next worker process can
    /// restore it after a crash or an upgrade.
    pub fn store_resource(&self, resource: &ResourceRecord) {
        match serde_json::to_vec(resource) {
            Ok(bytes) => self.store(&format!("resource/{}", resource.name), &bytes, &[]),
            Err(error) => {
                tracing::error!(%error, "cannot serialize a resource's configuration for the next worker")
            }
        }
    }

    /// Records whether a resource's writes depend on the cluster's write lease.
    pub fn store_lease_required(&self, resource: &str, is_limited: bool) {
        let name = format!("permit/{resource}");
        if is_limited { self.store(&name, &[], &[]) } else { self.remove(&name) }
    }

    /// Records the volumes whose peer has continued without their disk. The resource's thread does that at once, while
    /// the resource's own record changes only with a command, and so still names a disk that has failed.
    pub fn store_left_behind(&self, resource: &str, volumes: &BTreeSet<u16>) {
        let name = format!("left-behind/{resource}");
        let data: Vec<u8> = volumes.iter().flat_map(|volume| volume.to_le_bytes()).collect();
        if data.is_empty() { self.remove(&name) } else { self.store(&name, &data, &[]) }
    }

    /// Removes the disks of [`Self::store_left_behind`] from a resource's record. Attached again, they would pass for
    /// UpToDate.
    fn forget_left_behind(&self, resource: &mut ResourceRecord, data: &[u8]) {
        for (volume, attach) in resource.minors.values_mut() {
            if data.chunks(2).any(|stored| stored == volume.to_le_bytes()) {
                *attach = None;
            }
        }
        self.store_resource(resource);
        self.store_left_behind(&resource.name, &BTreeSet::new());
    }

    /// Fetches and decodes the records that the previous worker stored. Unreadable records are logged and
    /// skipped.
    pub fn inherit(&self) -> InheritedState {
        let mut all = Vec::new();
        self.with_supervisor(|supervisor| {
            all = supervisor.restore()?;
            Ok(())
        });
        let mut inherited = InheritedState::default();
        let mut parts: BTreeMap<u32, BTreeMap<String, InheritedFd>> = BTreeMap::new();
        let mut files: BTreeMap<u32, InheritedFuse> = BTreeMap::new();
        let mut left_behind: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        for HandoverRecord { name, data, mut fds } in all {
            match name.split_once('/') {
                Some(("resource", _)) => match ResourceRecord::decode(&data) {
                    Ok(resource) => inherited.resources.push(resource),
                    Err(why) => tracing::error!(
                        name,
                        why = why.to_string(),
                        "cannot decode a resource's configuration from the previous worker; bring the resource up again"
                    ),
                },
                Some(("permit", resource)) => drop(inherited.leased_resources.insert(resource.to_owned())),
                Some(("left-behind", resource)) => drop(left_behind.insert(resource.to_owned(), data)),
                Some(("ublk", minor)) => {
                    if let (Ok(minor), Some(device)) = (minor.parse(), ublk::Device::from_record(&data)) {
                        inherited.frontends.insert(
                            minor,
                            InheritedFrontends { device: InheritedDevice::Ublk(device), nbd: None },
                        );
                    }
                }
                Some(("standby", minor)) => {
                    inherited.standby.extend(minor.parse().ok().zip(ublk::Device::from_record(&data)));
                }
                Some(("fuse", minor)) => {
                    files
                        .extend(minor.parse().ok().map(|minor| (minor, InheritedFuse { record: data, fds })));
                }
                Some((kind, minor)) => {
                    if let (Ok(minor), Some(fd)) = (minor.parse(), fds.pop()) {
                        parts
                            .entry(minor)
                            .or_default()
                            .insert(kind.to_owned(), InheritedFd { record: data, fd });
                    }
                }
                None if name == "control" => inherited.control = fds.pop(),
                None => {}
            }
        }
        for resource in &mut inherited.resources {
            if let Some(data) = left_behind.get(&resource.name) {
                self.forget_left_behind(resource, data);
            }
        }
        for (minor, mut kinds) in parts {
            if let (Some(fuse), Some(device)) = (files.remove(&minor), kinds.remove("loop")) {
                inherited.frontends.insert(
                    minor,
                    InheritedFrontends { device: InheritedDevice::Loop { fuse, device }, nbd: None },
                );
            }
            if let Some(frontends) = inherited.frontends.get_mut(&minor) {
                frontends.nbd = kinds.remove("nbd");
            }
        }
        // The previous worker ended in the middle of a promotion.
        for minor in inherited.frontends.keys() {
            if inherited.standby.remove(minor).is_some() {
                self.remove(&format!("standby/{minor}"));
            }
        }
        inherited
    }
}

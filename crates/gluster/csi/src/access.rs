//! How a claim is to be mounted: its capability, its mount options and its volume attributes.

use gluster_mount_options::{Setting, TABLE};
use mount_options::Effect;
use rustix::mount::MountFlags;
use tonic::Status;

use crate::errors::missing;
use crate::messages::{Map, VolumeCapability, mode};

/// The volume attribute that lets `fsGroup` change a directory's files. The driver sets it on the claims that it creates.
pub const APPLY_FS_GROUP: &str = "applyFsGroup";

/// The volume attribute for a node that the bricks admit only to the claim's directory.
const MOUNT_DIRECTORY: &str = "mountDirectory";

/// Which pods an access mode lets write at the same time.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Writers {
    None,
    OnePod,
    OneNode,
    Any,
}

/// A valid `VolumeCapability`.
#[derive(Debug)]
pub struct Access {
    mode: i32,
    options: Vec<String>,
    group: Option<u32>,
}

impl Access {
    /// Fails if a required field is missing. The inner error says what the driver does not support.
    pub fn read(capability: &VolumeCapability) -> Result<Result<Self, String>, Status> {
        let mode = capability.access_mode.as_ref().ok_or_else(|| missing("access mode"))?.value;
        let mount = match (&capability.block, &capability.mount) {
            (Some(_), _) => {
                return Ok(Err("a claim is a directory: set `volumeMode: Filesystem`".to_owned()));
            }
            (None, mount) => mount.as_ref().ok_or_else(|| missing("access type"))?,
        };
        let check = || {
            if !(mode::SINGLE_NODE_WRITER..=mode::SINGLE_NODE_MULTI_WRITER).contains(&mode) {
                return Err(format!("the access mode {mode} is unknown"));
            }
            if !["", "glusterfs"].contains(&mount.fs_type.as_str()) {
                return Err(format!(
                    "fsType `{}` is not available: leave it out, or use glusterfs",
                    mount.fs_type
                ));
            }
            mount.mount_flags.iter().try_for_each(|options| check_options(options))?;
            let group = Some(&mount.volume_mount_group).filter(|group| !group.is_empty()).map(|group| {
                let number = group.parse().ok().filter(|number| *number != u32::MAX);
                number.ok_or(format!("fsGroup `{group}` is not the number of a group"))
            });
            Ok(Self { mode, options: mount.mount_flags.clone(), group: group.transpose()? })
        };
        Ok(check())
    }

    /// Like [`Self::read`], for a call that cannot go on without the capability.
    pub fn demand(capability: &VolumeCapability) -> Result<Self, Status> {
        Self::read(capability)?.map_err(Status::invalid_argument)
    }

    pub fn with_mode(self, mode: i32) -> Self {
        Self { mode, ..self }
    }

    pub fn writers(&self) -> Writers {
        match self.mode {
            mode::SINGLE_NODE_READER_ONLY | mode::MULTI_NODE_READER_ONLY => Writers::None,
            mode::SINGLE_NODE_SINGLE_WRITER => Writers::OnePod,
            mode::MULTI_NODE_MULTI_WRITER => Writers::Any,
            _ => Writers::OneNode,
        }
    }

    /// Whether the mount must keep out the writers of other nodes. One that only reads neither does nor is kept out.
    pub fn excludes_other_nodes(&self, is_read_only: bool) -> bool {
        let options = self.options(is_read_only);
        let read_only = TABLE.read(&options).filter_map(|effect| match effect {
            Ok(Effect::Flag(flag, is_set)) if flag == MountFlags::RDONLY => Some(is_set),
            _ => None,
        });
        self.writers() < Writers::Any && read_only.last() != Some(true)
    }

    /// The options for `mount.glusterfs`.
    pub fn options(&self, is_read_only: bool) -> String {
        let is_reader = self.writers() == Writers::None;
        let given = self.options.iter().map(String::as_str);
        Vec::from_iter(given.chain((is_read_only || is_reader).then_some("ro"))).join(",")
    }

    pub const fn group(&self) -> Option<u32> {
        self.group
    }
}

/// The mode of a claim that permits most, unless its first one permits as much.
pub fn widest_mode(accesses: &[Access]) -> Option<i32> {
    let first = accesses.first()?.writers();
    accesses.iter().filter(|it| it.writers() > first).max_by_key(|it| it.writers()).map(|it| it.mode)
}

fn check_options(options: &str) -> Result<(), String> {
    for effect in TABLE.read(options) {
        let (name, reason) = match effect.map_err(|mistake| format!("mountOptions: {mistake}"))? {
            Effect::Own(Setting::Exclusive(_)) => ("exclusive", "use the access mode ReadWriteOnce"),
            Effect::Own(Setting::LogFile(_)) => ("log-file", "the log is in /var/log/glusterfs on the node"),
            Effect::Own(Setting::Subdirectory(_)) => ("subdir-mount", "put the directory into volumeHandle"),
            _ => continue,
        };
        return Err(format!("mountOptions: `{name}` is not available for a claim: {reason}"));
    }
    Ok(())
}

/// A PersistentVolume's `volumeAttributes`.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct Attributes {
    pub applies_fs_group: bool,
    pub mounts_directory: bool,
}

impl Attributes {
    pub fn read(context: &Map) -> Result<Self, String> {
        let mut attributes = Self::default();
        for (key, value) in own_entries(context) {
            let field = match key {
                APPLY_FS_GROUP => &mut attributes.applies_fs_group,
                MOUNT_DIRECTORY => &mut attributes.mounts_directory,
                _ => {
                    return Err(format!(
                        "volumeAttributes: `{key}` is unknown; there are {APPLY_FS_GROUP} and {MOUNT_DIRECTORY}"
                    ));
                }
            };
            *field = value
                .parse()
                .map_err(|_| format!("volumeAttributes: {key} is `{value}`, not true or false"))?;
        }
        Ok(attributes)
    }
}

/// The parameters or attributes without those that Kubernetes adds.
pub fn own_entries(map: &Map) -> impl Iterator<Item = (&str, &str)> {
    let is_added =
        |key: &str| key.starts_with("csi.storage.k8s.io/") || key.starts_with("storage.kubernetes.io/");
    map.iter().map(|(key, value)| (key.as_str(), value.as_str())).filter(move |(key, _)| !is_added(key))
}

/// A mount is shared and outlives its claims, so it cannot use the certificate of one of them.
pub fn refuse_secrets(secrets: &Map) -> Result<(), Status> {
    match secrets.keys().next() {
        None => Ok(()),
        Some(key) => Err(Status::invalid_argument(format!(
            "a claim takes no Secret, and this one has `{key}`: name a TLS Secret in the chart's `tls.secretName`"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::{Enumerated, MountVolume};

    fn read(mode: i32, flags: &[&str], group: &str) -> Result<Access, String> {
        let mount_flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let mount =
            Some(MountVolume { mount_flags, volume_mount_group: group.into(), fs_type: String::new() });
        Access::read(&VolumeCapability { block: None, mount, access_mode: Some(Enumerated { value: mode }) })
            .unwrap()
    }

    #[test]
    fn read_only_wins_over_the_mount_options() {
        let options = |mode, is_read_only| read(mode, &["rw", "acl"], "").unwrap().options(is_read_only);
        assert_eq!(options(mode::MULTI_NODE_MULTI_WRITER, false), "rw,acl");
        assert_eq!(options(mode::MULTI_NODE_MULTI_WRITER, true), "rw,acl,ro");
        assert_eq!(options(mode::MULTI_NODE_READER_ONLY, false), "rw,acl,ro");
    }

    #[test]
    fn only_the_writer_of_a_single_node_mode_excludes_other_nodes() {
        let excludes = |mode, flags: &[&str], is_read_only| {
            read(mode, flags, "").unwrap().excludes_other_nodes(is_read_only)
        };
        assert_eq!(Vec::from_iter((1..=7).filter(|mode| excludes(*mode, &[], false))), [1, 4, 6, 7]);
        assert!(!excludes(7, &[], true) && !excludes(7, &["ro"], false) && excludes(7, &["ro", "rw"], false));
    }

    #[test]
    fn the_order_of_access_modes_does_not_matter() {
        let widest = |modes: &[i32]| {
            widest_mode(&Vec::from_iter(modes.iter().map(|mode| read(*mode, &[], "").unwrap())))
        };
        assert_eq!([widest(&[3, 7]), widest(&[3, 5, 7]), widest(&[7, 5])], [Some(7), Some(5), Some(5)]);
        assert_eq!([widest(&[3]), widest(&[7, 3]), widest(&[5, 3, 7])], [None; 3]);
    }

    #[test]
    fn what_cannot_be_served_is_refused_by_name() {
        for (mode, flag, group, named) in [
            (5, "acl,nfsvers=4", "", "nfsvers"),
            (5, "exclusive", "", "ReadWriteOnce"),
            (5, "log-file=/x", "", "log-file"),
            (5, "subdir-mount=/x", "", "subdir-mount"),
            (5, "acl", "staff", "staff"),
            (5, "acl", "4294967295", "4294967295"),
            (0, "acl", "", "access mode 0"),
        ] {
            assert!(read(mode, &[flag], group).unwrap_err().contains(named), "{named}");
        }
    }

    #[test]
    fn attributes_are_known_or_added_by_kubernetes() {
        let read = |key: &str, value: &str| Attributes::read(&[(key.into(), value.into())].into());
        assert!(read("applyFsGroup", "true").unwrap().applies_fs_group);
        assert_eq!(read("storage.kubernetes.io/csiProvisionerIdentity", "1"), Ok(Attributes::default()));
        assert!(read("applyFsGroup", "yes").is_err() && read("server", "a").is_err());
    }
}

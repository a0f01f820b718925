//! File systems of fstab and of the cluster manager.

use mount_options::{Mistake, gfs2};

use super::cib::{Cib, Primitive};
use super::is_within_limit;
use crate::input::{Location, Root};
use crate::{Code, Report};

pub struct Mount {
    pub at: Location,
    pub device: String,
    /// The mount point, without a trailing slash.
    pub directory: String,
    pub kind: String,
    options: String,
    pub owner: Owner,
}

/// What mounts a file system: fstab, or a cluster resource.
pub enum Owner {
    Fstab,
    Cluster { id: String, is_cloned: bool },
}

impl Mount {
    fn new(at: Location, fields: [&str; 4], owner: Owner) -> Self {
        let [device, directory, kind, options] = fields.map(str::to_owned);
        Self { at, device, directory: directory.trim_end_matches('/').into(), kind, options, owner }
    }

    /// An option's value, which is empty for a flag.
    pub fn option(&self, name: &str) -> Option<&str> {
        let mut options =
            self.options.split(',').map(|option| option.split_once('=').unwrap_or((option, "")));
        options.find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    pub fn has_any(&self, options: &[&str]) -> bool {
        options.iter().any(|name| self.option(name).is_some())
    }

    pub fn is_mounted_at_boot(&self) -> bool {
        matches!(self.owner, Owner::Fstab) && !self.has_any(&["noauto", "x-systemd.automount"])
    }

    /// Whether this is a shared-disk file system that coordinates with other nodes.
    pub fn has_cluster_locks(&self) -> bool {
        ["gfs", "gfs2", "ocfs2"].contains(&self.kind.trim_start_matches("fuse.")) && !self.is_local()
    }

    pub fn needs_dlm(&self) -> bool {
        self.kind.ends_with("gfs2") && self.has_cluster_locks()
    }

    /// Whether the mount is known to be safe on only one node at a time: a local file system such as ext4 or
    /// XFS, or one with `lockproto=lock_nolock`.
    pub fn is_local(&self) -> bool {
        ["ext2", "ext3", "ext4", "xfs", "btrfs", "jfs", "reiserfs", "f2fs", "vfat", "ntfs"]
            .contains(&&*self.kind)
            || self.option("lockproto") == Some("lock_nolock")
    }

    /// Servers and volume of a GlusterFS mount.
    pub fn gluster_source(&self) -> Option<gluster_mount_options::Source<'_>> {
        gluster_mount_options::Source::parse(&self.device).filter(|_| self.kind.ends_with("glusterfs"))
    }

    /// The options that Lockstep's mount helper would refuse.
    pub fn refused_options(&self) -> Vec<Mistake> {
        match self.kind.rsplit('.').next() {
            // mount(8) calls no helper for these.
            _ if self.has_any(&["bind", "rbind"]) => Vec::new(),
            Some("glusterfs") => {
                gluster_mount_options::TABLE.read(&self.options).filter_map(Result::err).collect()
            }
            Some("gfs2") => gfs2::TABLE.read(&self.options).filter_map(Result::err).collect(),
            _ => Vec::new(),
        }
    }
}

pub fn read(root: &Root, cib: Option<&Cib>, report: &mut Report) -> Vec<Mount> {
    let mut mounts = Vec::new();
    if let Some(fstab) = root.document("/etc/fstab")
        && is_within_limit(fstab.records().count(), "entries", &fstab.at(0), report)
    {
        for (at, words) in fstab.records() {
            if words.len() < 3 || words.iter().skip(4).take(2).any(|word| word.parse::<i32>().is_err()) {
                let mend = "write DEVICE DIRECTORY TYPE OPTIONS 0 0, with no spaces among the options";
                report.add(Code::Invalid, &at, "mount cannot parse this line and ignores it").mend(mend);
                continue;
            }
            let fields = std::array::from_fn(|index| words.get(index).copied().unwrap_or_default());
            mounts.push(Mount::new(at, fields, Owner::Fstab));
        }
    }
    if let Some(cib) = cib {
        mounts.extend(cib.of_agent("Filesystem").map(|primitive| managed(cib, primitive)));
    }
    mounts
}

fn managed(cib: &Cib, primitive: &Primitive) -> Mount {
    let fields =
        ["device", "directory", "fstype", "options"].map(|name| primitive.parameter(name).unwrap_or(""));
    let clone = cib.clone_of(&primitive.id);
    let is_cloned = clone.is_some_and(|clone| clone.meta.get("clone-max").is_none_or(|max| max.text != "1"));
    Mount::new(primitive.at.clone(), fields, Owner::Cluster { id: primitive.id.clone(), is_cloned })
}

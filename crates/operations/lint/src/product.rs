//! The products that are taken over one by one.

use std::fmt;

use serde::Serialize;

/// A group of original software that Lockstep takes over as a unit. The names are those of `lockstep links`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Product {
    /// DRBD and its resources, as software that Lockstep can replace on a host.
    Drbd,
    /// GFS2 mounts.
    Gfs2,
    /// GlusterFS, both servers and mounts, as software that Lockstep can replace on a host.
    Gluster,
    /// The cluster stack (Corosync, cman and Pacemaker), as software that Lockstep can replace on a host.
    Cluster,
    /// The lock manager alone, beside the original Corosync and Pacemaker.
    Dlm,
}

impl Product {
    /// All the software that Lockstep can replace, in the order in which `lockstep lint --takeover` prints
    /// its verdicts.
    pub const ALL: [Self; 5] = [Self::Drbd, Self::Gfs2, Self::Gluster, Self::Cluster, Self::Dlm];

    /// Returns the product whose display name is `name`.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|product| product.to_string() == name)
    }

    /// Returns GFS2 or GlusterFS if the file system type `kind`, with or without the prefix `fuse.`, is one
    /// of these.
    pub(crate) fn of_file_system(kind: &str) -> Option<Self> {
        match kind.trim_start_matches("fuse.") {
            "gfs2" => Some(Self::Gfs2),
            "glusterfs" => Some(Self::Gluster),
            _ => None,
        }
    }

    /// Returns the software to which the configuration file at `path`
    /// belongs.
    pub(crate) fn of_path(path: &str) -> Option<Self> {
        let owners: [(&[&str], Self); 5] = [
            (&["/etc/drbd"], Self::Drbd),
            (&["/etc/gluster", "/var/lib/gluster"], Self::Gluster),
            (&["/etc/corosync", "/etc/cluster", "/var/lib/pacemaker", "/var/lib/heartbeat"], Self::Cluster),
            (&["/etc/default/sbd", "/etc/sysconfig/sbd"], Self::Cluster),
            (&["/etc/dlm", "/etc/default/dlm", "/etc/sysconfig/dlm"], Self::Dlm),
        ];
        let owner =
            owners.iter().find(|(prefixes, _)| prefixes.iter().any(|prefix| path.starts_with(prefix)));
        owner.map(|(_, product)| *product)
    }
}

impl fmt::Display for Product {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Drbd => "drbd",
            Self::Gfs2 => "gfs2",
            Self::Gluster => "gluster",
            Self::Cluster => "cluster",
            Self::Dlm => "dlm",
        })
    }
}

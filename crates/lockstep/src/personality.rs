//! The one table of names.

use std::ffi::OsString;
use std::process::ExitCode;

/// One of the programs that this binary is.
pub struct Personality {
    /// As typed: the first word, or the link's name.
    pub name: &'static str,
    /// Runs it with the arguments after the name.
    pub entry: fn(Vec<OsString>) -> ExitCode,
    /// One line for `--help`.
    pub description: &'static str,
    /// Directory below the prefix in which installations and lab servers have a link of this name; none if it is
    /// only ever the first word.
    pub link: Option<&'static str>,
}

/// Every personality, in the order of `--help`.
pub const PERSONALITIES: &[Personality] = &[
    Personality {
        name: "drbdadm",
        entry: drbd_tools::drbdadm,
        description: "Administer replicated block devices by drbd.conf",
        link: Some("sbin"),
    },
    Personality {
        name: "drbdsetup",
        entry: drbd_tools::drbdsetup,
        description: "Give the DRBD daemon one order, without a configuration",
        link: Some("sbin"),
    },
    Personality {
        name: "drbdmeta",
        entry: drbd_tools::drbdmeta,
        description: "Meta-data of a device that is not in use",
        link: Some("sbin"),
    },
    Personality {
        name: "drbd",
        entry: drbd_node::daemon,
        description: "The DRBD daemon of this server: `drbd daemon|upgrade|stop`",
        link: None,
    },
    Personality {
        name: "proc",
        entry: drbd_tools::proc_drbd,
        description: "Print what the kernel's module would have in /proc: `proc drbd`",
        link: None,
    },
    Personality {
        name: "mount.gfs2",
        entry: gfs2_mount::mount,
        description: "Mount a GFS2 file system, for mount(8)",
        link: Some("sbin"),
    },
    Personality {
        name: "mount.fuse.gfs2",
        entry: gfs2_mount::mount,
        description: "The same as `mount -t fuse.gfs2`, for who asks first whether the kernel knows a type",
        link: Some("sbin"),
    },
    Personality {
        name: "mount.fuseblk.gfs2",
        entry: gfs2_mount::mount,
        description: "The same, for mount(8) that remounts what mount tables show as this",
        link: Some("sbin"),
    },
    Personality {
        name: "mount.glusterfs",
        entry: gluster_mount::mount,
        description: "Mount a GlusterFS volume, for mount(8)",
        link: Some("sbin"),
    },
    Personality {
        name: "mkfs.gfs2",
        entry: gfs2_tools::mkfs_gfs2,
        description: "Make a GFS2 file system",
        link: Some("sbin"),
    },
    Personality {
        name: "tunegfs2",
        entry: gfs2_tools::tunegfs2,
        description: "Look at the superblock of a GFS2 file system and change it",
        link: Some("sbin"),
    },
    Personality {
        name: "gfs2_grow",
        entry: gfs2_tools::gfs2_grow,
        description: "Use what a GFS2 file system's device has grown by",
        link: Some("sbin"),
    },
    Personality {
        name: "gfs2_jadd",
        entry: gfs2_tools::gfs2_jadd,
        description: "Let more nodes mount a GFS2 file system",
        link: Some("sbin"),
    },
    Personality {
        name: "gfs2",
        entry: gfs2_tools::gfs2,
        description: "GFS2 file systems: `gfs2 show|quota|freeze|thaw`",
        link: None,
    },
    Personality {
        name: "cluster",
        entry: cluster_node::cluster,
        description: "Who is in the cluster, and who may write: `cluster daemon|keygen`",
        link: None,
    },
    Personality {
        name: "witness",
        entry: cluster_node::witness,
        description: "Break ties in a cluster of which this machine is no node",
        link: None,
    },
    Personality {
        name: "corosync-quorumtool",
        entry: cluster_tools::corosync_quorumtool,
        description: "Show who is in the cluster, and whether it has a majority",
        link: Some("sbin"),
    },
    Personality {
        name: "corosync-cfgtool",
        entry: cluster_tools::corosync_cfgtool,
        description: "Show which nodes are heard",
        link: Some("sbin"),
    },
    Personality {
        name: "cman_tool",
        entry: cluster_tools::cman_tool,
        description: "The same in the words of older clusters: `cman_tool status|nodes`",
        link: Some("sbin"),
    },
    Personality {
        name: "dlm_tool",
        entry: cluster_tools::dlm_tool,
        description: "Show what is locked in the cluster, and by whom",
        link: Some("sbin"),
    },
    Personality {
        name: "crm",
        entry: cluster_tools::crm,
        description: "Say what is to run where in the cluster",
        link: Some("sbin"),
    },
    Personality {
        name: "crm_mon",
        entry: cluster_tools::crm_mon,
        description: "Show what runs where",
        link: Some("sbin"),
    },
    Personality {
        name: "cibadmin",
        entry: cluster_tools::cibadmin,
        description: "The same configuration as XML",
        link: Some("sbin"),
    },
    Personality {
        name: "crm_attribute",
        entry: cluster_tools::crm_attribute,
        description: "For agents: tell how much a resource is to be promoted here",
        link: Some("sbin"),
    },
    Personality {
        name: "crm_master",
        entry: cluster_tools::crm_attribute,
        description: "The same",
        link: Some("sbin"),
    },
    Personality {
        name: "fence_openstack",
        entry: cluster_tools::fence_openstack,
        description: "Turn off a server of an OpenStack cloud, or of a lab",
        link: Some("sbin"),
    },
    Personality {
        name: "ocf",
        entry: crate::agents::ocf,
        description: "Resource agents for a cluster manager: `ocf AGENT ACTION`",
        link: None,
    },
    Personality {
        name: "gluster",
        entry: gluster_tools::gluster,
        description: "Servers and volumes of a GlusterFS pool",
        link: Some("sbin"),
    },
    Personality {
        name: "glusterd",
        entry: gluster_node::glusterd,
        description: "Manage the GlusterFS volumes of a pool of servers",
        link: Some("sbin"),
    },
    Personality {
        name: "glusterfsd",
        entry: gluster_node::glusterfsd,
        description: "Serve bricks of GlusterFS volumes",
        link: Some("sbin"),
    },
    Personality {
        name: "glfsheal",
        entry: gluster_mount::glfsheal,
        description: "List pending heals of a GlusterFS volume and resolve split brains, for gluster",
        link: None,
    },
    Personality {
        name: "gluster-rebalance",
        entry: gluster_mount::rebalance,
        description: "Move files between the bricks of a GlusterFS volume, for glusterd",
        link: None,
    },
    Personality {
        name: "glustershd",
        entry: gluster_mount::glustershd,
        description: "Bring bricks of a GlusterFS volume what they have missed, for glusterd",
        link: None,
    },
    Personality {
        name: "mount-health",
        entry: gluster_mount::mount_health,
        description: "Tell whether a GlusterFS mount can serve its volume",
        link: None,
    },
    Personality {
        name: "bundle",
        entry: bundle::bundle,
        description: "Write a support archive with secrets removed",
        link: None,
    },
    Personality {
        name: "nova",
        entry: lab::nova,
        description: "Servers, networks and volumes on this machine",
        link: Some("bin"),
    },
    Personality {
        name: "lab",
        entry: lab::lab,
        description: "Labs of such servers: `lab ps|show|fault|play|record|forward|entry|down`",
        link: None,
    },
    Personality {
        name: "bench",
        entry: siege::bench,
        description: "Put load on a web server: `bench siege`",
        link: None,
    },
];

#[cfg(test)]
mod tests {
    use super::PERSONALITIES;

    #[test]
    fn names_are_unique_and_described() {
        for (index, personality) in PERSONALITIES.iter().enumerate() {
            assert!(!personality.description.is_empty(), "{} has no description", personality.name);
            assert!(
                PERSONALITIES[index + 1..].iter().all(|other| other.name != personality.name),
                "{} twice",
                personality.name
            );
        }
    }
}

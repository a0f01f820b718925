//! The suites: the one table.

mod cluster;
mod drbd;
mod drbdmeta;
mod gfs2;
mod gfs2_kernels;
pub mod gfs2_shared;
mod gfs2_tools;
mod gluster_client;
pub mod gluster_servers;
mod gluster_tests;
mod locks;
mod nbd;
pub mod release;

use crate::scenario::Selection;

/// Scenarios against one original.
pub struct Suite {
    /// As typed.
    pub name: &'static str,
    /// The judge.
    pub against: &'static str,
    /// Runs the selection; true if nothing failed.
    pub run: fn(&Selection) -> anyhow::Result<bool>,
}

/// Every suite.
pub const SUITES: &[Suite] = &[
    Suite { name: "drbdmeta", against: "drbdmeta of drbd-utils: the same meta-data", run: drbdmeta::run },
    Suite {
        name: "gfs2-tools",
        against: "mkfs.gfs2, tunegfs2 and fsck.gfs2 of gfs2-utils: the same words, and nothing to repair",
        run: gfs2_tools::run,
    },
    Suite {
        name: "nbd",
        against: "nbdinfo, nbdcopy, fio and qemu-img as clients of the daemon",
        run: nbd::run,
    },
    Suite {
        name: "gluster-servers",
        against: "the GlusterFS client 10.3 above our bricks, its own servers beside them and for comparison",
        run: gluster_servers::run,
    },
    Suite {
        name: "gluster-client",
        against: "the GlusterFS client 10.3 above the same bricks, its servers and ours",
        run: gluster_client::run,
    },
    Suite {
        name: "gluster-tests",
        against: "GlusterFS's own test scripts, on its servers and on ours (`--source DIR`)",
        run: gluster_tests::run,
    },
    Suite {
        name: "gfs2",
        against: "the kernel's GFS2 in User Mode Linux, on the same disks, and fsck.gfs2",
        run: gfs2::run,
    },
    Suite {
        name: "gfs2-shared",
        against: "what several servers have seen of one GFS2: one order for all; and fsck.gfs2",
        run: gfs2_shared::run,
    },
    Suite {
        name: "gfs2-kernels",
        against: "the same of the kernel's GFS2 and lock manager, on two nodes of User Mode Linux: how the original fares",
        run: gfs2_kernels::run,
    },
    Suite {
        name: "locks",
        against: "the kernel's lock manager in User Mode Linux, in one lockspace",
        run: locks::run,
    },
    Suite {
        name: "cluster",
        against: "Debian's resource agents, and whatever can break below a web site on a mirrored disk",
        run: cluster::run,
    },
    Suite { name: "drbd", against: "the kernel's DRBD in User Mode Linux, as peer", run: drbd::run },
    Suite {
        name: "release",
        against: "an earlier release of Lockstep: its stored state, upgrades from it, and its nodes and tools",
        run: release::run,
    },
];

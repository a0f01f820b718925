//! The table of all suites.

mod bad_days;
mod cluster;
mod drbd;
mod drbdmeta;
mod drills;
mod exports;
pub mod fstests;
mod gfs2;
mod gfs2_kernels;
pub mod gfs2_mixed;
pub mod gfs2_repair;
pub mod gfs2_shared;
mod gfs2_tools;
mod gluster_bricks;
mod gluster_client;
mod gluster_disperse;
mod gluster_gfapi;
pub mod gluster_servers;
mod gluster_tests;
mod gluster_tls;
pub mod hosts;
pub mod kubernetes;
mod locks;
mod nbd;
pub mod release;
mod sbd;
mod scheduler;
mod ublk;

use crate::scenario::Selection;

/// A group of scenarios that test against one reference implementation.
pub struct Suite {
    /// The name that selects this test suite on the `interop` command line.
    pub name: &'static str,
    /// Names the reference implementation that the suite tests against, for the list of suites.
    pub against: &'static str,
    /// Runs the selected scenarios and returns whether none failed.
    pub run: fn(&Selection) -> anyhow::Result<bool>,
}

/// All suites, in the order in which they are listed.
pub const SUITES: &[Suite] = &[
    Suite { name: "drbdmeta", against: "drbdmeta of drbd-utils: the same meta-data", run: drbdmeta::run },
    Suite {
        name: "gfs2-tools",
        against: "mkfs.gfs2, tunegfs2 and fsck.gfs2 of gfs2-utils: the same output, and nothing to repair",
        run: gfs2_tools::run,
    },
    Suite {
        name: "gfs2-fsck",
        against: "fsck.gfs2 of gfs2-utils 3.6.1 and the kernel's GFS2, on damaged images",
        run: gfs2_repair::run,
    },
    Suite {
        name: "nbd",
        against: "nbdinfo, nbdcopy, fio and qemu-img as clients of the daemon",
        run: nbd::run,
    },
    Suite {
        name: "gluster-servers",
        against: "the GlusterFS 10.3 client on Lockstep's bricks, alone and mixed with GlusterFS's",
        run: gluster_servers::run,
    },
    Suite {
        name: "gluster-client",
        against: "the GlusterFS 10.3 client, compared with Lockstep's on the servers of both",
        run: gluster_client::run,
    },
    Suite {
        name: "gluster-bricks",
        against: "GlusterFS's glusterd, quotad, client and bricks around Lockstep's brick processes",
        run: gluster_bricks::run,
    },
    Suite {
        name: "gluster-disperse",
        against: "GlusterFS's fragments, client, healer and servers on dispersed volumes",
        run: gluster_disperse::run,
    },
    Suite {
        name: "gluster-gfapi",
        against: "fio, qemu-img and Samba, which use libgfapi, on Lockstep's servers and on GlusterFS's",
        run: gluster_gfapi::run,
    },
    Suite {
        name: "gluster-tls",
        against: "GlusterFS's clients and servers with TLS, and certificates that OpenSSL makes",
        run: gluster_tls::run,
    },
    Suite {
        name: "gluster-tests",
        against: "GlusterFS's own test scripts, on GlusterFS and on Lockstep (`--source DIR`)",
        run: gluster_tests::run,
    },
    Suite {
        name: "kubernetes",
        against: "Kubernetes with two nodes, csi-sanity and the CSI sidecars (`--csi-programs DIR`)",
        run: kubernetes::run,
    },
    Suite {
        name: "gfs2",
        against: "the kernel's GFS2 in User Mode Linux, on the same disks, and fsck.gfs2",
        run: gfs2::run,
    },
    Suite {
        name: "gfs2-shared",
        against: "a linearizability check of several servers on one GFS2, and fsck.gfs2",
        run: gfs2_shared::run,
    },
    Suite {
        name: "gfs2-kernels",
        against: "the checks of gfs2-shared on the kernel's GFS2 and DLM, on two User Mode Linux nodes",
        run: gfs2_kernels::run,
    },
    Suite {
        name: "gfs2-mixed",
        against: "kernel nodes with Corosync and dlm_controld, on one GFS2 together with Lockstep's",
        run: gfs2_mixed::run,
    },
    Suite {
        name: "fstests",
        against: "fstests' generic/quick, on Lockstep, the kernel's GFS2 and GlusterFS (`--built DIR`)",
        run: fstests::run,
    },
    Suite {
        name: "bad-days",
        against: "GlusterFS and the kernel's GFS2 under the same faults: no success is lost only with Lockstep",
        run: bad_days::run,
    },
    Suite {
        name: "drills",
        against: "the disks, after each step of the manual's procedures with faults and mistakes (`--seeds N`)",
        run: drills::run,
    },
    Suite {
        name: "exports",
        against: "the kernel's NFS server and client, NFS-Ganesha, Samba and CTDB, on GFS2 and on volumes",
        run: exports::run,
    },
    Suite {
        name: "locks",
        against: "the kernel's lock manager in User Mode Linux, in one lockspace",
        run: locks::run,
    },
    Suite {
        name: "cluster",
        against: "Debian's resource agents, and failures below a web site on DRBD",
        run: cluster::run,
    },
    Suite {
        name: "scheduler",
        against: "Pacemaker's crm_simulate: the same decisions on generated CIBs (`--seeds N --from SEED`)",
        run: scheduler::run,
    },
    Suite {
        name: "sbd",
        against: "Debian's sbd and fence_sbd on loop devices, and softdog in QEMU",
        run: sbd::run,
    },
    Suite { name: "drbd", against: "the kernel's DRBD in User Mode Linux, as peer", run: drbd::run },
    Suite {
        name: "drbd-ublk",
        against: "the same peer, with Lockstep on ublk in QEMU, and power cuts",
        run: drbd::run_on_ublk,
    },
    Suite {
        name: "ublk",
        against: "the kernel's ublk in QEMU, with the kernel's DRBD as peer",
        run: ublk::run,
    },
    Suite {
        name: "hosts",
        against: "whole Debian 12 and 13 systems in QEMU, with the package installed beside the originals",
        run: hosts::run,
    },
    Suite {
        name: "release",
        against: "an earlier release of Lockstep: its stored state, upgrades from it, and its nodes and tools",
        run: release::run,
    },
];

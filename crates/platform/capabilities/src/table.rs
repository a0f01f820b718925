//! The capabilities that each daemon keeps, and why. docs/capabilities.md is generated from this table.

use rustix::thread::CapabilitySet as Set;

/// One of Lockstep's daemons. Each keeps its own set of Linux capabilities.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Daemon {
    /// The DRBD supervisor and worker.
    Drbd,
    /// The cluster daemon: membership, locks and resources.
    Cluster,
    /// The lock manager as a service of its own, beside Corosync.
    DlmControld,
    /// `sbd watch`, which resets the node.
    Sbd,
    /// The witness daemon, which runs outside a cluster and casts the tie-breaking quorum vote.
    Witness,
    /// The supervisor and worker of a GFS2 mount.
    Gfs2Mount,
    /// The GlusterFS management daemon. It also keeps the Linux capabilities needed by the brick processes
    /// that it starts.
    Glusterd,
    /// A GlusterFS brick.
    Brick,
    /// The supervisor and worker of a GlusterFS mount.
    GlusterMount,
    /// The GlusterFS self-heal and rebalance daemons, which reach bricks over the network only.
    GlusterClient,
    /// The health check of a GlusterFS mount.
    MountHealth,
}

/// A Linux capability, and the reason why a daemon needs it.
type Need = (Set, &'static str);

const FILES: Need = (Set::DAC_OVERRIDE, "files and devices that root does not own");
const MEMORY_PRESSURE: Need = (Set::SYS_RESOURCE, "PR_SET_IO_FLUSHER and oom_score_adj");
const LOW_PORTS: Need = (Set::NET_BIND_SERVICE, "ports below 1024, if configured");

impl Daemon {
    fn needs(self) -> &'static [Need] {
        match self {
            Self::Drbd => &[
                FILES,
                (Set::SYS_ADMIN, "FUSE mounts, loop devices and ublk devices"),
                (Set::MKNOD, "/dev/drbdN"),
                (Set::CHOWN, "giving /dev/drbdN to the group disk"),
                (Set::IPC_LOCK, "mlockall and io_uring"),
                (Set::SYS_NICE, "a higher priority for answers to pings"),
                MEMORY_PRESSURE,
                (Set::NET_ADMIN, "sndbuf-size and rcvbuf-size above the system's limit"),
                LOW_PORTS,
            ],
            Self::Cluster => &[
                FILES,
                (Set::CHOWN, "keeping cib.xml readable for Pacemaker's user"),
                (Set::KILL, "ending timed-out agents that changed their user"),
                (Set::IPC_LOCK, "mlockall"),
                (Set::SYS_NICE, "real-time priority for heartbeats"),
                MEMORY_PRESSURE,
                LOW_PORTS,
            ],
            Self::DlmControld => &[
                FILES,
                (Set::KILL, "ending fence agents that changed their user"),
                (Set::IPC_LOCK, "mlockall"),
                MEMORY_PRESSURE,
                LOW_PORTS,
            ],
            Self::Sbd => &[
                FILES,
                (Set::SYS_BOOT, "resetting the node"),
                (Set::IPC_LOCK, "mlockall"),
                (Set::SYS_NICE, "real-time priority"),
            ],
            Self::Witness => &[LOW_PORTS],
            Self::Gfs2Mount => &[
                FILES,
                (Set::SYS_ADMIN, "mounts, mount namespaces and block device ioctls"),
                (Set::SYS_CHROOT, "entering the caller's mount namespace"),
                (Set::SYS_PTRACE, "/proc/PID/ns of callers"),
            ],
            Self::Glusterd => &[
                (Set::SETPCAP, "letting its children reduce their bounding sets"),
                (Set::SYS_PTRACE, "finding bricks when /proc has hidepid"),
                (Set::IPC_LOCK, "io_uring in GlusterFS's own bricks"),
            ],
            Self::Brick => &[
                FILES,
                (Set::DAC_READ_SEARCH, "linking open files"),
                (Set::CHOWN, "clients' chown"),
                (Set::FOWNER, "modes, times and ACLs of clients' files"),
                (Set::FSETID, "set-ID bits of clients' files"),
                (Set::MKNOD, "clients' device nodes"),
                (Set::SETFCAP, "clients' file capabilities"),
                (Set::SETUID, "acting as the client's user"),
                (Set::SETGID, "acting with the client's groups"),
                (Set::SYS_ADMIN, "trusted.* attributes"),
                (Set::SYS_RESOURCE, "raising the limit of open files"),
                LOW_PORTS,
            ],
            Self::GlusterMount => &[
                FILES,
                (Set::SYS_ADMIN, "the FUSE mount"),
                (Set::SYS_PTRACE, "callers' groups when /proc has hidepid"),
                LOW_PORTS,
            ],
            Self::GlusterClient => &[FILES, LOW_PORTS],
            Self::MountHealth => &[(Set::DAC_READ_SEARCH, "reaching the mount point"), LOW_PORTS],
        }
    }

    /// The capabilities that the daemon keeps, if it was started with them.
    pub fn kept(self) -> Set {
        let for_children = if self == Self::Glusterd {
            Self::Brick.kept() | Self::GlusterClient.kept()
        } else {
            Set::empty()
        };
        self.needs().iter().fold(for_children, |kept, need| kept | need.0)
    }

    /// Whether the daemon runs programs that the administrator configures, such as DRBD handlers or resource
    /// agents. Those may reboot, load modules or run set-user-ID programs, so the capability bounding set is
    /// kept and `no_new_privs` is not set.
    pub fn runs_site_programs(self) -> bool {
        matches!(self, Self::Drbd | Self::Cluster | Self::DlmControld)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Drbd => "lockstep drbd daemon",
            Self::Cluster => "lockstep cluster daemon",
            Self::DlmControld => "dlm_controld",
            Self::Sbd => "sbd watch",
            Self::Witness => "lockstep witness",
            Self::Gfs2Mount => "mount.gfs2",
            Self::Glusterd => "glusterd",
            Self::Brick => "glusterfsd",
            Self::GlusterMount => "mount.glusterfs",
            Self::GlusterClient => "glustershd, gluster-rebalance",
            Self::MountHealth => "lockstep mount-health",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Daemon::*;

    #[test]
    fn the_manual_has_this_table() {
        let mut page = "# Capabilities\n\n<!-- Generated from crates/platform/capabilities/src/table.rs. -->\n\n\
                        Each daemon drops all others before it starts a thread. glusterd also keeps those of glusterfsd, which it starts.\n\
                        All but the first two also reduce their bounding set. They set `no_new_privs`, except glusterd under its AppArmor\n\
                        profile. An upgrade under a mount inherits both,\n\
                        so a release that needs another capability needs a new mount. [Security](security.md#privileges) has the consequences.\n\n\
                        | Daemon | Keeps |\n|---|---|\n"
            .to_owned();
        for daemon in [
            Drbd,
            Cluster,
            DlmControld,
            Sbd,
            Witness,
            Gfs2Mount,
            Glusterd,
            Brick,
            GlusterMount,
            GlusterClient,
            MountHealth,
        ] {
            let needs = daemon
                .needs()
                .iter()
                .flat_map(|(set, why)| set.iter_names().map(move |(name, _)| format!("`{name}`: {why}")));
            page += &format!("| {} | {} |\n", daemon.name(), needs.collect::<Vec<_>>().join("<br>"));
        }
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/capabilities.md");
        if std::env::var_os("UPDATE_GOLDENS").is_some() {
            std::fs::write(path, &page).unwrap();
        }
        let is_current = std::fs::read_to_string(path).is_ok_and(|found| found == page);
        assert!(is_current, "run `UPDATE_GOLDENS=1 cargo test -p capabilities`");
    }
}

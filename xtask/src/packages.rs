//! The Debian packages and Cargo tools that each development task needs.

use crate::tools::{CARGO_DEB, CARGO_DENY, FSX, MDBOOK, NEXTEST, PJDFSTEST, Tool};

/// The prerequisites of one development task, which `cargo xtask setup` installs.
pub struct Need {
    /// The development task's name, as given to `cargo xtask setup`.
    pub what: &'static str,
    /// The Debian and Ubuntu packages that `cargo xtask setup` installs for this development task.
    pub packages: &'static [&'static str],
    /// The other development tasks whose prerequisites this one also needs.
    pub includes: &'static [&'static str],
    /// The tools for this development task that are installed with Cargo, because Debian does not package
    /// them.
    pub crates: &'static [Tool],
}

/// The prerequisites of all development tasks that `cargo xtask setup` knows.
pub const NEEDS: &[Need] = &[
    Need { what: "build", packages: &["gcc", "libc6-dev"], includes: &[], crates: &[] },
    Need {
        what: "lab",
        packages: &[
            "iproute2",
            "iptables",
            "mount",
            "util-linux",
            "fdisk",
            "e2fsprogs",
            "procps",
            "iputils-ping",
            "socat",
            "systemd-sysv",
            "dbus",
            "init-system-helpers",
            "libfaketime",
            "fio",
            "python3",
        ],
        includes: &["build"],
        crates: &[],
    },
    Need {
        what: "originals",
        packages: &["drbd-utils", "glusterfs-server", "glusterfs-client", "gfs2-utils"],
        includes: &["lab"],
        crates: &[],
    },
    Need { what: "fuzz", packages: &["g++"], includes: &["build"], crates: &[] },
    Need { what: "demo", packages: &[], includes: &["lab"], crates: &[] },
    Need { what: "demo-gfs2", packages: &["nginx", "curl", "gfs2-utils"], includes: &["demo"], crates: &[] },
    Need {
        what: "demo-gluster",
        packages: &["nginx", "curl", "haproxy", "siege"],
        includes: &["demo"],
        crates: &[],
    },
    Need {
        what: "interop-drbd",
        packages: &["user-mode-linux", "kmod", "iproute2", "util-linux", "e2fsprogs"],
        includes: &["interop-drbdmeta"],
        crates: &[],
    },
    Need {
        what: "interop-ublk",
        packages: &["debian-archive-keyring", "dmsetup", "fio", "procps", "gfs2-utils", "udev"],
        includes: &["interop-drbd"],
        crates: &[],
    },
    Need { what: "interop-drbdmeta", packages: &["drbd-utils"], includes: &["build"], crates: &[] },
    Need {
        what: "interop-cluster",
        packages: &[
            "resource-agents",
            "nginx",
            "curl",
            "psmisc",
            "corosync",
            "pacemaker",
            "pacemaker-cli-utils",
            "fence-agents",
        ],
        includes: &["lab"],
        crates: &[],
    },
    // The suite unpacks the package sbd itself. Installed, it would enable a service that resets this machine.
    Need {
        what: "interop-sbd",
        packages: &["libaio1", "debian-archive-keyring", "kmod"],
        includes: &["interop-cluster"],
        crates: &[],
    },
    Need {
        what: "interop-locks",
        packages: &["user-mode-linux", "kmod", "iproute2", "util-linux"],
        includes: &["build"],
        crates: &[],
    },
    Need {
        what: "interop-gfs2",
        packages: &[
            "user-mode-linux",
            "kmod",
            "iproute2",
            "util-linux",
            "attr",
            "quota",
            "psmisc",
            "resource-agents",
        ],
        includes: &["interop-gfs2-tools"],
        crates: &[],
    },
    Need {
        what: "interop-gfs2-tools",
        packages: &["gfs2-utils", "mount", "python3", "qemu-utils"],
        includes: &["build"],
        crates: &[],
    },
    Need {
        what: "interop-gfs2-shared",
        packages: &[],
        includes: &["interop-gfs2", "interop-cluster"],
        crates: &[],
    },
    Need { what: "interop-gfs2-fsck", packages: &["python3"], includes: &["interop-gfs2"], crates: &[] },
    Need {
        what: "interop-gfs2-kernels",
        packages: &["corosync", "dlm-controld"],
        includes: &["interop-gfs2"],
        crates: &[],
    },
    Need {
        what: "interop-gfs2-mixed",
        packages: &["procps", "python3", "pacemaker", "pacemaker-cli-utils", "pcs"],
        includes: &["interop-gfs2-kernels"],
        crates: &[],
    },
    Need {
        what: "interop-nbd",
        packages: &["libnbd-bin", "fio", "qemu-utils"],
        includes: &["build"],
        crates: &[],
    },
    Need {
        what: "gluster",
        packages: &[
            "glusterfs-server",
            "glusterfs-client",
            "attr",
            "e2fsprogs",
            "fio",
            "iproute2",
            "openssl",
            "util-linux",
        ],
        includes: &["build"],
        crates: &[],
    },
    Need {
        what: "interop-gluster-servers",
        packages: &[
            "python3",
            "git",
            "acl",
            "xfsprogs",
            "btrfs-progs",
            "strace",
            "user-mode-linux",
            "kmod",
            "fdisk",
            "lvm2",
            "thin-provisioning-tools",
            "openssh-server",
            "rsync",
            "udev",
        ],
        includes: &["gluster"],
        crates: &[PJDFSTEST, FSX],
    },
    Need {
        what: "interop-gluster-tests",
        packages: &[
            "psmisc",
            "procps",
            "xfsprogs",
            "bc",
            "net-tools",
            "uuid-runtime",
            "yajl-tools",
            "openssh-server",
            "rsync",
        ],
        includes: &["gluster"],
        crates: &[],
    },
    // The suite unpacks Kubernetes, etcd and containerd itself. Installed, they would start services on this machine.
    Need {
        what: "interop-kubernetes",
        packages: &["binutils", "curl", "libseccomp2"],
        includes: &["lab", "gluster"],
        crates: &[],
    },
    Need {
        what: "interop-fstests",
        packages: &[
            "acl",
            "bc",
            "debian-archive-keyring",
            "dmsetup",
            "eatmydata",
            "gawk",
            "libcap2-bin",
            "lvm2",
            "perl",
            "procps",
            "xfsprogs",
        ],
        includes: &["gluster", "interop-gfs2-kernels"],
        crates: &[],
    },
    Need {
        what: "interop-bad-days",
        packages: &["python3", "git", "rsync"],
        includes: &["gluster", "interop-gfs2"],
        crates: &[],
    },
    Need {
        what: "interop-drills",
        packages: &["python3", "xfsprogs", "openssh-server"],
        includes: &["lab"],
        crates: &[],
    },
    // The suite downloads the NFS and SMB servers itself. Installed, they would listen on this machine's networks.
    Need {
        what: "interop-exports",
        packages: &["user-mode-linux", "kmod", "resource-agents", "curl", "psmisc", "attr", "acl"],
        includes: &["originals"],
        crates: &[],
    },
    Need {
        what: "interop-release",
        packages: &["git", "python3", "attr", "curl", "gfs2-utils", "socat"],
        includes: &["interop-drills"],
        crates: &[],
    },
    Need {
        what: "interop-hosts",
        packages: &[
            "mmdebstrap",
            "debian-archive-keyring",
            "e2fsprogs",
            "kmod",
            "iproute2",
            "qemu-utils",
            "openssh-client",
            "ansible-core",
        ],
        includes: &["package", "arm64"],
        crates: &[],
    },
    Need {
        what: "bench",
        packages: &[
            "fio",
            "qemu-utils",
            "nbdkit",
            "fuse2fs",
            "linux-perf",
            "xfsprogs",
            "nginx",
            "git",
            "moosefs-master",
            "moosefs-chunkserver",
            "moosefs-client",
            "python3",
        ],
        includes: &["lab", "interop-ublk", "interop-cluster", "gluster"],
        crates: &[],
    },
    Need { what: "book", packages: &[], includes: &["build"], crates: &[MDBOOK] },
    Need {
        what: "package",
        packages: &["dpkg-dev", "binutils", "rpm"],
        includes: &["build"],
        crates: &[CARGO_DEB],
    },
    Need {
        what: "arm64",
        packages: &[
            "gcc-aarch64-linux-gnu",
            "libc6-dev-arm64-cross",
            "qemu-user-static",
            "debian-archive-keyring",
        ],
        includes: &["build"],
        crates: &[],
    },
    Need {
        what: "monitoring",
        packages: &["curl", "logrotate", "prometheus", "tmux"],
        includes: &["originals"],
        crates: &[],
    },
    Need {
        what: "test",
        packages: &[
            "nginx",
            "curl",
            "haproxy",
            "siege",
            "python3",
            "udev",
            "xfsprogs",
            "btrfs-progs",
            "strace",
            "glusterfs-client",
            "rsync",
            "libcap2-bin",
            "groff-base",
            "libxml2-utils",
            "postgresql",
            "zsh",
            "fish",
            "pcs",
            "crmsh",
            "apache2-bin",
            "ansible-core",
            "python3-apt",
            "dnf",
            "patchelf",
            "chromium",
            "fonts-dejavu-core",
        ],
        includes: &[
            "lab",
            "originals",
            "monitoring",
            "interop-drbd",
            "interop-gfs2",
            "interop-gfs2-mixed",
            "interop-nbd",
            "interop-cluster",
            "interop-locks",
            "interop-release",
            "interop-bad-days",
            "gluster",
            "book",
            "package",
            "fuzz",
        ],
        crates: &[NEXTEST, CARGO_DENY],
    },
];

/// Finds the prerequisites of a development task by the name that `cargo xtask setup` takes.
pub fn need(what: &str) -> Option<&'static Need> {
    NEEDS.iter().find(|need| need.what == what)
}

/// Returns the Debian packages and the Cargo tools that the development tasks `what` need, directly or
/// through the tasks that they include, without duplicates.
pub fn wanted(what: &[&'static Need]) -> (Vec<&'static str>, Vec<Tool>) {
    let mut packages = Vec::new();
    let mut crates = Vec::new();
    for row in what {
        let included: Vec<_> = row.includes.iter().filter_map(|name| need(name)).collect();
        let (more_packages, more_crates) = wanted(&included);
        add_new(&mut packages, row.packages.iter().copied().chain(more_packages));
        add_new(&mut crates, row.crates.iter().copied().chain(more_crates));
    }
    (packages, crates)
}

fn add_new<T: PartialEq>(known: &mut Vec<T>, more: impl Iterator<Item = T>) {
    for name in more {
        if !known.contains(&name) {
            known.push(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{NEEDS, need, wanted};

    #[test]
    fn every_inclusion_names_a_row() {
        for row in NEEDS {
            for name in row.includes {
                assert!(need(name).is_some(), "`{}` includes `{name}`, which is no row", row.what);
            }
        }
    }

    #[test]
    fn inclusions_add_up_without_repetition() {
        let (packages, crates) = wanted(&[need("test").expect("a row")]);
        assert_eq!(crates, [super::NEXTEST, super::CARGO_DENY, super::MDBOOK, super::CARGO_DEB]);
        assert!(packages.contains(&"gcc") && packages.contains(&"drbd-utils") && packages.contains(&"fio"));
        let mut unique = packages.clone();
        unique.sort_unstable();
        unique.dedup();
        assert_eq!(unique.len(), packages.len());
    }
}

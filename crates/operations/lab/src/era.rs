//! Stand-ins for the commands and files of Ubuntu 12.04 and CentOS 6.3 that the tutorial uses.
//!
//! A server's root is the host's, and a lab cannot reach a package mirror. Small scripts therefore report
//! what the host has installed, in the output formats of 2013.

use std::path::Path;

use crate::catalog::Image;
use crate::error::Result;

/// The directory in a lab server for the scripts that imitate commands of the tutorial's old distributions.
/// It precedes the host's programs in `PATH`.
const SBIN: &str = "usr/local/sbin";

/// The path and contents of a helper that tells whether a lab server has a package. The imitated package
/// management commands share it.
const PACKAGES: (&str, &str) = ("usr/local/lib/lockstep/package", include_str!("era/package"));

/// The name and contents of each script that imitates a command of the tutorial's old distributions.
const PROGRAMS: &[(&str, &str)] = &[
    ("apt-get", include_str!("era/apt-get")),
    ("yum", include_str!("era/yum")),
    ("rpm", include_str!("era/rpm")),
    ("service", include_str!("era/service")),
    ("sudo", include_str!("era/sudo")),
];

/// The files that make a lab server look like one of the tutorial's distributions instead of Debian.
#[derive(Debug)]
pub struct Distribution {
    /// The path and contents of each file that imitates the distribution in a container of the test lab. They
    /// are written on the container's first boot and can be edited afterwards.
    pub files: &'static [(&'static str, &'static str)],
}

/// The default configuration of drbd8-utils 8.3, which replaces the host's.
const GLOBAL_COMMON: (&str, &str) = ("etc/drbd.d/global_common.conf", include_str!("era/global_common.conf"));

const SSHD_CONFIG: (&str, &str) = ("etc/ssh/sshd_config", include_str!("era/sshd_config"));

/// An empty unit file, which masks the unit (systemd.unit(5)), so that the host's unit cannot stand in for
/// one that Lockstep lacks.
const MASKED_UNIT: &str = "";

/// The files that make a lab server look like Ubuntu 12.04.
pub const UBUNTU: Distribution = Distribution {
    files: &[GLOBAL_COMMON, SSHD_CONFIG, ("etc/systemd/system/pacemaker.service", MASKED_UNIT)],
};

/// The files that make a lab server look like CentOS 6.3, with nginx from EPEL.
pub const CENTOS: Distribution = Distribution {
    files: &[
        SSHD_CONFIG,
        ("etc/nginx/nginx.conf", include_str!("era/nginx.conf")),
        ("etc/nginx/conf.d/default.conf", include_str!("era/nginx-default.conf")),
        ("usr/share/nginx/html/index.html", include_str!("era/nginx-index.html")),
        ("etc/sysconfig/iptables", include_str!("era/iptables")),
    ],
};

/// Installs the scripts that imitate the commands of the image's distribution. Calls `script` with each one's
/// path, relative to the server's root, and its contents.
pub fn install_scripts(image: &Image, mut script: impl FnMut(&Path, &str) -> Result<()>) -> Result<()> {
    if image.distribution.is_none() {
        return Ok(());
    }
    script(Path::new(PACKAGES.0), PACKAGES.1)?;
    PROGRAMS.iter().try_for_each(|(name, text)| script(&Path::new(SBIN).join(name), text))
}

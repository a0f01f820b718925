//! Removing the package from a server that has firewalld and a security policy.

use super::machine::Name;
use super::site::Site;

/// Prints how many of the package's profiles or modules are loaded.
const POLICIES: &str =
    "if selinuxenabled; then semodule --list-modules; else cat /sys/kernel/security/apparmor/profiles; fi |
    awk '/^lockstep/ { count++ } END { print count + 0 }'";

/// firewalld would start with its stock configuration if a zone named a service that it no longer knows.
pub fn leaves_the_host_intact(site: &Site) -> anyhow::Result<()> {
    let alpha = site.guest(Name::Alpha);
    alpha.run(&format!(
        "[ $({POLICIES}) != 0 ]; lockstep links enable drbd gluster
        firewall-offline-cmd --add-service=lockstep-drbd"
    ))?;
    alpha.run("NEEDRESTART_SUSPEND=1 apt-get -qy purge lockstep")?;
    alpha.expect(POLICIES, "0")?;
    // Debian 13's SELinux policy denies the unit's own `firewall-cmd --state`, also on a host that never had Lockstep.
    alpha.run(
        r"mkdir /run/systemd/system/firewalld.service.d
        printf '[Service]\nExecStartPost=\n' > /run/systemd/system/firewalld.service.d/start.conf; systemctl daemon-reload",
    )?;
    alpha.wait("systemctl start firewalld; nft list ruleset | grep 'dport 7788-7799.*accept'")?;
    alpha.run(
        "dpkg --verify drbd-utils glusterfs-server glusterfs-cli glusterfs-client | awk '!/locale/ { print; exit 1 }'",
    )?;
    alpha.expect("dpkg-divert --list | awk '/lockstep/'", "")
}

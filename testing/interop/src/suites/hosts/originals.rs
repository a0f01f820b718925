//! Life beside the originals' packages, which are installed but not in use.

use anyhow::ensure;

use super::guest::Guest;
use super::machine::Name;
use super::products::{self, IDENTITY};
use super::site::Site;

const PACKAGES: &str = "$(awk '$1 == \"Package:\" { print $2 }' /srv/updates/Packages)";

/// Runs `action` on alpha, and checks that no daemon was stopped or started, and no unit enabled or disabled.
fn changes_nothing(site: &Site, action: impl FnOnce(&Guest) -> anyhow::Result<String>) -> anyhow::Result<()> {
    let state = format!(
        "{IDENTITY}; pgrep -l 'pacemaker|corosync|dlm_controld' || true; systemctl is-enabled drbd corosync glusterd; lockstep links"
    );
    let alpha = site.guest(Name::Alpha);
    let before = alpha.run(&state)?;
    let output = action(alpha)?;
    let after = alpha.run(&state)?;
    ensure!(after == before, "daemons or units have changed from\n{before}\nto\n{after}\n{output}");
    products::verify(site)
}

/// Checks that the configuration is whole, which only a start of all daemons shows.
fn starts_again(site: &Site) -> anyhow::Result<()> {
    site.all("sync -f /")?;
    site.each(Guest::cut_power)?;
    site.each(Guest::power_on)?;
    site.wait_until_healthy()?;
    products::verify(site)
}

pub fn unattended_upgrade(site: &Site) -> anyhow::Result<()> {
    // Under emulation the upgrade takes longer than one command may, so each step has its own wait.
    changes_nothing(site, |alpha| {
        alpha.run(
            r#"echo 'Unattended-Upgrade::Origins-Pattern { "site=*"; }; Unattended-Upgrade::MinimalSteps "false";
            Dpkg::Options { "--force-confold"; };' > /etc/apt/apt.conf.d/99updates
            apt-get -q update; systemd-run --unit=upgrade --remain-after-exit -E NEEDRESTART_SUSPEND=1 unattended-upgrade"#,
        )?;
        for step in ["unpacked", "installed"] {
            for package in ["corosync", "drbd-utils", "glusterfs-server"] {
                alpha.wait(&format!("grep 'status {step} {package}:.*+update' /var/log/dpkg.log"))?;
            }
        }
        alpha.wait("systemctl show -P SubState upgrade | grep -x exited")
    })
}

/// An update of the C library outdates every process.
pub fn needrestart(site: &Site) -> anyhow::Result<()> {
    changes_nothing(site, |alpha| {
        alpha.run(
        "library=$(realpath /lib/x86_64-linux-gnu/libc.so.6); cp -p $library $library.new; mv $library.new $library
        systemd-run -q --wait --pipe needrestart -l -r a 2>&1 | grep cron.service",
    )
    })
}

pub fn purge(site: &Site) -> anyhow::Result<()> {
    let purge = format!("DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 apt-get -qy purge {PACKAGES}");
    changes_nothing(site, |alpha| alpha.run(&purge))?;
    // Otherwise bravo could hand alpha what it has lost.
    site.guest(Name::Bravo).run(&purge)?;
    starts_again(site)
}

/// bravo loses all its configuration and state, and rejoins from its backup.
pub fn backup(site: &Site) -> anyhow::Result<()> {
    let bravo = site.guest(Name::Bravo);
    bravo.run(
        "lockstep backup create /root/bravo.tar.gz
        lockstep stop mounts; systemctl stop corosync drbd glusterd; lockstep stop bricks
        rm -r /etc/corosync /etc/drbd.* /var/lib/{corosync,glusterd,pacemaker}
        lockstep backup restore /root/bravo.tar.gz",
    )?;
    bravo.reboot()?;
    products::verify(site)
}

/// A backup and a purge are refused on a full disk, and so is the purge of a mount point. None changes the configuration.
pub fn refusals(site: &Site) -> anyhow::Result<()> {
    const FILES: &str =
        "find /etc/{drbd*,glusterfs} /var/lib/{glusterd,lockstep} /root -printf '%p %y %s\\n' | sort";
    const PURGE: &str = "dpkg --purge --force-depends glusterfs-common";
    let alpha = site.guest(Name::Alpha);
    alpha.run("lockstep links enable drbd gluster; systemctl start glusterd; gluster volume create data alpha:/brick force")?;
    let before = alpha.run(FILES)?;
    let refuse = |command: &str, reason: &str| {
        let finished = alpha.attempt(command)?;
        ensure!(
            finished.status != Some(0) && finished.stderr.contains(reason),
            "`{command}`: {}",
            finished.stderr
        );
        alpha.wait("[ ! -e /var/lib/lockstep/guard ]")?;
        alpha.expect(FILES, &before)
    };
    refuse("sync -f /; fallocate -l 8G /srv/filler || cat /dev/zero > /srv/rest", "No space left")?;
    refuse("lockstep backup create /root/alpha.tar.gz", "No space left")?;
    // With a few free blocks, the guard fails halfway.
    for _ in 0..4 {
        refuse(PURGE, "cannot protect the configuration")?;
        alpha.run("truncate -s -12K /srv/filler; sync -f /")?;
    }
    alpha.run("rm /srv/filler; mount --bind /var/lib/glusterd /var/lib/glusterd")?;
    refuse(PURGE, "would empty the mount point")?;
    alpha.run("echo glusterfs-common purge | dpkg --set-selections")?;
    for pending in ["--purge --pending", "-Pa"] {
        refuse(&format!("dpkg --force-depends {pending}"), "would empty the mount point")?;
    }
    alpha.run("umount --lazy /var/lib/glusterd")?;
    alpha.run(PURGE)?;
    alpha.run("systemctl restart glusterd; gluster volume start data").map(drop)
}

pub fn absolute_paths(site: &Site) -> anyhow::Result<()> {
    let alpha = site.guest(Name::Alpha);
    alpha.run(
        "echo '* * * * * root (/sbin/drbdadm role r1; /usr/sbin/gluster volume list; /usr/sbin/crm_node -n) > /run/seen 2>&1' > /etc/cron.d/probe
        /etc/ha.d/resource.d/drbddisk r1 status | grep ^running
        /usr/sbin/corosync-quorumtool -s | grep 'Quorate: *Yes'",
    )?;
    alpha.wait("grep -x alpha /run/seen")?;
    alpha.expect("cat /run/seen", "Primary/Secondary\ndata\nalpha")?;
    alpha.run("systemctl stop load-drbd; umount /srv/mirror; /sbin/drbdadm secondary r1")?;
    alpha.expect("lockstep drbdadm role r1", "Secondary/Secondary")
}

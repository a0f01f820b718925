//! Booting after a power failure, with and without the peers.

use super::guest::Guest;
use super::machine::Name;
use super::mirror;
use super::products;
use super::site::Site;

/// What the console shows while drbd.service waits.
const PROMPT: &str = "enter 'yes'";

/// Cuts all power, and boots alpha alone.
fn boot_alone(site: &Site) -> anyhow::Result<&Guest> {
    site.each(Guest::cut_power)?;
    let alpha = site.guest(Name::Alpha);
    alpha.power_on()?;
    alpha.wait("true")?;
    Ok(alpha)
}

fn log_in_at_the_console(guest: &Guest) -> anyhow::Result<()> {
    guest.wait("systemctl is-active serial-getty@ttyS0")?;
    guest.type_line("", "login:")?;
    guest.type_line("admin", "Password:")?;
    guest.type_line("admin", "admin@alpha:~$")
}

/// drbd.service waits for the peer without a limit, and a line of fstab without `nofail` for the device.
pub fn mirror_without_its_peer(site: &Site) -> anyhow::Result<()> {
    site.all("lockstep links enable drbd")?;
    mirror::create(site, 0, "/dev/vdb", "startup { become-primary-on alpha; }")?;
    site.guest(Name::Alpha).run(
        "mkfs.ext4 -q /dev/drbd0 100M; mkdir /srv/mirror; systemctl enable drbd
        echo '/dev/drbd0 /srv/mirror ext4 _netdev,x-systemd.device-timeout=0 0 0' >> /etc/fstab
        mount /srv/mirror; echo hello > /srv/mirror/greeting; sync",
    )?;
    let alpha = boot_alone(site)?;
    alpha.wait_for_console(PROMPT)?;
    alpha.expect("systemctl show --value -p ActiveState drbd", "activating")?;
    alpha.type_line("yes", "login:")?;
    log_in_at_the_console(alpha)?;
    alpha.wait("grep hello /srv/mirror/greeting").map(drop)
}

/// The cluster waits for the peer too, and the administrator declares it dead.
pub fn gfs2_without_its_peer(site: &Site) -> anyhow::Result<()> {
    let alpha = boot_alone(site)?;
    alpha.wait_for_console(PROMPT)?;
    alpha.type_line("", "login:")?;
    log_in_at_the_console(alpha)?;
    alpha.wait("lockstep cluster confirm-off bravo")?;
    alpha.run("systemctl kill drbd")?;
    alpha.wait("grep hello /srv/shared/greeting; echo again >> /srv/shared/greeting").map(drop)
}

/// One server of three has no quorum. Its line of fstab must not keep the administrator out.
pub fn volume_without_its_peers(site: &Site) -> anyhow::Result<()> {
    let alpha = boot_alone(site)?;
    log_in_at_the_console(alpha)?;
    site.each(Guest::power_on)?;
    // The mount may have given up, and the status is critical without it.
    alpha.wait("systemctl start /srv/data; grep hello /srv/data/greeting")?;
    site.wait_until_healthy()
}

/// A mount waits for its only server for longer than the suite does. Logins go ahead, and cron does not.
pub fn client_without_its_server(site: &Site) -> anyhow::Result<()> {
    site.all(
        "lockstep links enable gluster; systemctl start glusterd
        gluster volume create data alpha:/brick force; gluster volume start data; systemctl disable glusterd
        echo 'alpha:/data /srv glusterfs _netdev,connect-timeout=3600,x-systemd.mount-timeout=0 0 0' >> /etc/fstab; sync",
    )?;
    let alpha = boot_alone(site)?;
    log_in_at_the_console(alpha)?;
    alpha.expect(
        "for unit in srv.mount cron; do systemctl show -P ActiveState $unit; done",
        "activating\ninactive",
    )?;
    alpha.run("systemctl start glusterd")?;
    alpha.wait("systemctl is-active cron; mountpoint /srv; echo hello > /srv/greeting").map(drop)
}

/// A brick's file system is `_netdev`, as on iSCSI, and so is mounted only after `glusterd` has started.
pub fn late_brick(site: &Site) -> anyhow::Result<()> {
    let alpha = site.guest(Name::Alpha);
    alpha.run(
        "lockstep links enable gluster; systemctl enable --now glusterd
        mkfs.xfs -q /dev/vdb; mkdir /bricks; echo '/dev/vdb /bricks xfs _netdev,noauto 0 0' >> /etc/fstab; mount /bricks
        gluster volume create data alpha:/bricks/data; gluster volume start data",
    )?;
    alpha.reboot()?;
    alpha.wait("gluster volume status data | grep -E '^Brick .* N +N/A'")?;
    alpha.run("mount /bricks")?;
    alpha.wait("gluster volume status data | grep -E '^Brick .* Y +[0-9]+'").map(drop)
}

/// A brick's disk stalls for longer than `glusterd` waits for a start.
pub fn slow_brick(site: &Site) -> anyhow::Result<()> {
    let alpha = site.guest(Name::Alpha);
    alpha.run(
        "lockstep links enable gluster; systemctl start glusterd; mkfs.xfs -q /dev/vdb; mount /dev/vdb /srv
        gluster volume create data alpha:/srv/data; gluster volume start data
        systemctl stop glusterd; lockstep stop bricks; fsfreeze --freeze /srv; systemctl start --no-block glusterd",
    )?;
    alpha.wait("grep -r 'did not start listening' /var/log/glusterfs")?;
    alpha.run("fsfreeze --unfreeze /srv")?;
    alpha.wait("gluster volume status data | grep -E '^Brick .* Y +[0-9]+'")?;
    alpha.expect("pgrep -cf ^glusterfsd", "1")
}

pub fn all_at_once(site: &Site) -> anyhow::Result<()> {
    products::ON_GFS2.progresses(site)?;
    site.each(Guest::cut_power)?;
    site.each(Guest::power_on)?;
    site.wait_until_healthy()?;
    products::verify(site)
}

pub fn reboot_all_at_once(site: &Site) -> anyhow::Result<()> {
    site.each(Guest::reboot)?;
    site.each(Guest::expect_orderly_shutdown)?;
    products::verify(site)
}

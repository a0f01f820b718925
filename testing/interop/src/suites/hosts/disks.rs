//! Disks with 4096-byte sectors, and disks that fail or hang. The guests' own kernel modules are the judges.

use super::load::Load;
use super::machine::Name;
use super::mirror;
use super::site::Site;

const LOAD: Load = Load::of_file("load", "/srv/load");

/// Makes /dev/mapper/disk, whose behaviour [`FAIL`] and [`HANG`] change.
const MAP: &str = r#"dmsetup create disk --table "0 2097152 linear /dev/vdb 0""#;
pub const FAIL: &str = "dmsetup wipe_table --nolockfs disk";
pub const HANG: &str = "dmsetup suspend --nolockfs disk";

/// alpha runs Lockstep, and bravo the kernel's DRBD, which takes over and later resyncs alpha.
pub fn mirror_on_large_sectors(site: &Site) -> anyhow::Result<()> {
    let [alpha, bravo] = site.pair();
    alpha.run("lockstep links enable drbd")?;
    mirror::create(site, 0, "/dev/vdd", "disk { resync-rate 20M; }")?;
    alpha.expect(
        "blockdev --getss /dev/drbd0; mkfs.xfs -q -K -d size=400m /dev/drbd0; mount /dev/drbd0 /srv",
        "4096",
    )?;
    LOAD.install(alpha, None)?;
    LOAD.install(bravo, None)?;
    alpha.run("systemctl start load; sync -f /")?;
    LOAD.progresses(site)?;
    alpha.cut_power()?;
    bravo.wait("grep cs:WFConnection /proc/drbd")?;
    bravo.run("drbdadm primary r0; mount /dev/drbd0 /srv; systemctl start load")?;
    LOAD.verify(site, bravo)?;
    alpha.power_on()?;
    alpha.wait("drbdadm adjust r0; drbdadm dstate r0 | grep -x UpToDate/UpToDate")?;
    bravo.run("systemctl stop load; umount /srv; drbdadm secondary r0")?;
    alpha.run("drbdadm primary r0; mount /dev/drbd0 /srv; systemctl start load")?;
    LOAD.verify(site, alpha)
}

/// Lockstep and the kernel's GFS2 take turns, each after a power cut of the other.
pub fn gfs2_on_large_sectors(site: &Site) -> anyhow::Result<()> {
    let alpha = site.guest(Name::Alpha);
    alpha.run("lockstep mkfs.gfs2 -O -p lock_nolock -J 16 /dev/vdd 200000")?;
    LOAD.install(alpha, None)?;
    for mount in ["lockstep mount.gfs2", "mount -t gfs2", "lockstep mount.gfs2"] {
        alpha.run("sync -f /")?;
        alpha.cut_power()?;
        alpha.power_on()?;
        alpha.wait("true")?;
        alpha.run(&format!("{mount} /dev/vdd /srv; systemctl start load"))?;
        LOAD.verify(site, alpha)?;
    }
    alpha
        .run("systemctl stop load; umount /srv; $(dpkg-divert --truename /usr/sbin/fsck.gfs2) -n /dev/vdd")
        .map(drop)
}

/// The Primary's disk suffers `fault`. It is detached, and the load goes on with the peer's.
pub fn mirror(site: &Site, fault: &str) -> anyhow::Result<()> {
    let alpha = site.guest(Name::Alpha);
    site.all(&format!("lockstep links enable drbd; {MAP}"))?;
    mirror::create(site, 0, "/dev/mapper/disk", "disk { on-io-error detach; disk-timeout 100; }")?;
    alpha.run("mkfs.ext4 -q /dev/drbd0 100M; mount /dev/drbd0 /srv")?;
    LOAD.enable(alpha)?;
    LOAD.progresses(site)?;
    alpha.run(fault)?;
    alpha.wait("drbdadm dstate r0 | grep -E '^(Diskless|Failed)/UpToDate'")?;
    alpha.run("echo 3 > /proc/sys/vm/drop_caches")?;
    LOAD.verify(site, alpha)
}

/// The disk of one of three bricks suffers `fault`. The load goes on with the other two.
pub fn brick(site: &Site, fault: &str) -> anyhow::Result<()> {
    let [alpha, bravo] = site.pair();
    site.all(&format!(
        "{MAP}; mkfs.xfs -q /dev/mapper/disk; mkdir /bricks; mount /dev/mapper/disk /bricks
        lockstep links enable gluster; systemctl start glusterd"
    ))?;
    alpha.run(
        "gluster peer probe bravo; gluster peer probe charlie
        gluster volume create data replica 3 {alpha,bravo,charlie}:/bricks/data; gluster volume start data
        mount -t glusterfs alpha:/data /srv",
    )?;
    LOAD.enable(alpha)?;
    LOAD.progresses(site)?;
    bravo.run(fault)?;
    LOAD.verify(site, alpha)?;
    alpha.wait("gluster volume status data | grep -E '^Brick bravo.* N +N/A'")?;
    LOAD.verify(site, alpha)
}
